/* See cache_warmer.h. Each step has its own iterator, so a pass does not pin obsolete SST files. */
#include "shardkv/store/memory/cache_warmer.h"

#include "base/clock.h"
#include "base/threads/routine.h"
#include "base/threads/thread.h"

#include <stdlib.h>

#define QUIET_NS    (500 * NS_PER_MS) /* after a request */
#define REST_NS_MAX (100 * NS_PER_MS)

enum {
    STEP_BYTES = 1024 * 1024,
    IDLE_REST_FACTOR = 3, /* times the length of a step that added no row */
};

struct pass {
    struct buf next_key;
    uint64_t read_bytes;
    uint64_t step_added_count;
};

struct cache_warmer {
    struct store store;
    struct row_cache *cache;
    struct routine *routine;
    struct pass pass; /* the routine's own */
    pthread_cond_t step_ended;
    pthread_mutex_t mutex; /* guards the rest */
    uint64_t resume_ns;
    bool requested, in_pass, in_step;
};

/* Returns whether the pass continues. */
static bool run_step(const struct cache_warmer *warmer, struct pass *pass)
{
    const struct store_ops *ops = warmer->store.ops;
    uint64_t epoch = row_cache_epoch(warmer->cache);
    struct store_iterator *rows =
        ops->iterator_create(warmer->store.store, NULL, buf_view(&pass->next_key), BYTES_EMPTY);
    uint64_t until_bytes = pass->read_bytes + STEP_BYTES;
    enum row_cache_offer result = ROW_CACHE_SKIPPED;
    pass->step_added_count = 0;
    for (; ops->iterator_valid(rows) && pass->read_bytes < until_bytes; ops->iterator_next(rows)) {
        struct bytes key = ops->iterator_key(rows);
        struct bytes value = ops->iterator_value(rows);
        result = row_cache_offer(warmer->cache, epoch, key, value);
        if (result == ROW_CACHE_STALE || result == ROW_CACHE_FULL) {
            break;
        }
        pass->step_added_count += result == ROW_CACHE_ADDED;
        pass->read_bytes += key.size + value.size;
    }
    /* The last condition ends a pass over rows that are too large to cache. */
    bool more = ops->iterator_valid(rows) && result != ROW_CACHE_FULL &&
                pass->read_bytes < row_cache_stats(warmer->cache).limit_bytes;
    struct buf next_key = {0};
    if (more) {
        buf_append_bytes(&next_key, ops->iterator_key(rows));
    }
    ops->iterator_destroy(rows);
    buf_deinit(&pass->next_key);
    pass->next_key = next_key;
    return more;
}

/* Releases the mutex while it reads. */
static void advance(struct cache_warmer *warmer, struct pass *pass)
{
    if (!warmer->in_pass) {
        warmer->requested = false;
        warmer->in_pass = true;
        buf_clear(&pass->next_key);
        pass->read_bytes = 0;
    }
    warmer->in_step = true;
    pthread_mutex_unlock(&warmer->mutex);
    uint64_t start_ns = clock_now_ns(clock_system());
    bool more = run_step(warmer, pass);
    uint64_t took_ns = clock_now_ns(clock_system()) - start_ns;
    if (more) {
        thread_rest(pass->step_added_count > 0 ? took_ns / 4 : took_ns * IDLE_REST_FACTOR,
                    REST_NS_MAX);
    }
    pthread_mutex_lock(&warmer->mutex);
    warmer->in_step = false;
    warmer->in_pass = warmer->in_pass && more;
    pthread_cond_broadcast(&warmer->step_ended);
}

/* routine_fn */
static uint64_t run(void *context)
{
    struct cache_warmer *warmer = context;
    pthread_mutex_lock(&warmer->mutex);
    if ((warmer->requested || warmer->in_pass) &&
        clock_now_ns(clock_system()) >= warmer->resume_ns) {
        advance(warmer, &warmer->pass);
    }
    uint64_t next_ns =
        warmer->requested || warmer->in_pass ? warmer->resume_ns : ROUTINE_WHEN_WOKEN;
    pthread_mutex_unlock(&warmer->mutex);
    return next_ns;
}

int cache_warmer_create(const struct store *store, struct row_cache *cache,
                        struct cache_warmer **out)
{
    struct cache_warmer *warmer = mem_alloc(sizeof(*warmer));
    *warmer = (struct cache_warmer){.store = *store, .cache = cache, .requested = true};
    pthread_cond_init(&warmer->step_ended, NULL);
    pthread_mutex_init(&warmer->mutex, NULL);
    const struct routine_options options = {
        .name = "cache-warmer", .run = run, .context = warmer, .gives_way = true};
    int error = routine_create(&options, &warmer->routine);
    if (error != 0) {
        cache_warmer_destroy(warmer);
        return error;
    }
    routine_wake(warmer->routine);
    *out = warmer;
    return 0;
}

void cache_warmer_destroy(struct cache_warmer *warmer)
{
    if (warmer == NULL) {
        return;
    }
    routine_destroy(warmer->routine);
    buf_deinit(&warmer->pass.next_key);
    pthread_cond_destroy(&warmer->step_ended);
    pthread_mutex_destroy(&warmer->mutex);
    free(warmer);
}

void cache_warmer_request(struct cache_warmer *warmer)
{
    if (warmer == NULL) {
        return;
    }
    pthread_mutex_lock(&warmer->mutex);
    warmer->requested = true;
    warmer->resume_ns = clock_now_ns(clock_system()) + QUIET_NS;
    routine_wake(warmer->routine);
    pthread_mutex_unlock(&warmer->mutex);
}

void cache_warmer_cancel(struct cache_warmer *warmer)
{
    if (warmer == NULL) {
        return;
    }
    pthread_mutex_lock(&warmer->mutex);
    warmer->requested = false;
    warmer->in_pass = false;
    while (warmer->in_step) {
        pthread_cond_wait(&warmer->step_ended, &warmer->mutex);
    }
    pthread_mutex_unlock(&warmer->mutex);
}

bool cache_warmer_is_busy(struct cache_warmer *warmer)
{
    if (warmer == NULL) {
        return false;
    }
    pthread_mutex_lock(&warmer->mutex);
    bool busy = warmer->requested || warmer->in_pass;
    pthread_mutex_unlock(&warmer->mutex);
    return busy;
}
