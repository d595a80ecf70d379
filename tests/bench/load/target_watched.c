/* A target whose writes end once they are acknowledged and their change has reached a watcher of all keys, in the same
 * process. So operations a second are changes that reach it, and the latency is how long after the beginning of a put
 * its change is there.
 *
 * A write and its change find each other by key and version, whichever comes first. Others must not write meanwhile:
 * their changes would be kept until the end. */
#include "bench/load/target.h"

#include "base/clock.h"
#include "proto/limits.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <time.h>
#include <xxhash.h>

enum { BUCKETS = 65536 }; /* a power of two */

struct watched;

/* A write under way; then what is known of it, or of a change whose answer has not come yet. */
struct half {
    struct half *next;
    struct watched *watched;
    uint64_t key_hash;
    target_done_fn done; /* NULL: the change came first */
    void *context;
    struct target_answer answer;
    uint64_t deadline_ns;
};

struct watched {
    struct target target;
    struct target *inner;
    pthread_t sweeper;
    atomic_bool closing;
    pthread_mutex_t mutex; /* guards: */
    struct half *buckets[BUCKETS];
    bool lost; /* some change did not come: nothing can be measured any more */
};

/* ---- the two halves ---- */

/* Mutex held. The other half, taken out; NULL: it has not come. */
static struct half *take_other(struct watched *watched, const struct half *half)
{
    struct half **at = &watched->buckets[(half->key_hash ^ half->answer.version) % BUCKETS];
    while (*at != NULL &&
           ((*at)->key_hash != half->key_hash || (*at)->answer.version != half->answer.version ||
            ((*at)->done == NULL) == (half->done == NULL))) {
        at = &(*at)->next;
    }
    struct half *other = *at;
    if (other != NULL) {
        *at = other->next;
    }
    return other;
}

static void end(struct half *half, int error)
{
    half->answer.error = error;
    half->done(half->context, &half->answer);
    free(half);
}

/* takes it; ends the write if it was the second half */
static void meet(struct watched *watched, struct half *half)
{
    pthread_mutex_lock(&watched->mutex);
    bool lost = watched->lost;
    struct half *other = take_other(watched, half);
    if (other == NULL && !lost) {
        struct half **bucket = &watched->buckets[(half->key_hash ^ half->answer.version) % BUCKETS];
        half->next = *bucket;
        *bucket = half;
    }
    pthread_mutex_unlock(&watched->mutex);
    if (other != NULL) {
        struct half *write = half->done != NULL ? half : other;
        free(write == half ? other : half);
        end(write, 0);
    } else if (lost && half->done != NULL) {
        end(half, ERR_UNAVAILABLE);
    } else if (lost) {
        free(half);
    }
}

static void changed(void *context, struct bytes key, uint64_t version)
{
    struct watched *watched = context;
    if (key.size == 0) {
        pthread_mutex_lock(&watched->mutex);
        watched->lost = true;
        pthread_mutex_unlock(&watched->mutex);
        return;
    }
    struct half *half = mem_alloc(sizeof(*half));
    *half = (struct half){.key_hash = XXH64(key.data, key.size, 0), .answer.version = version};
    meet(watched, half);
}

static void answered(void *context, const struct target_answer *answer)
{
    struct half *half = context;
    half->answer = *answer;
    if (answer->error == 0) {
        meet(half->watched, half);
    } else {
        end(half, answer->error);
    }
}

/* Writes whose change never came, or, when one was lost, all. */
static void *sweep(void *context)
{
    struct watched *watched = context;
    while (!atomic_load(&watched->closing)) {
        struct half *late = NULL;
        nanosleep(&(struct timespec){.tv_nsec = 50 * (long)NS_PER_MS}, NULL);
        uint64_t now_ns = clock_now_ns(clock_system());
        pthread_mutex_lock(&watched->mutex);
        for (uint32_t i = 0; i < BUCKETS; i++) {
            struct half **at = &watched->buckets[i];
            while (*at != NULL) {
                struct half *half = *at;
                if (half->done != NULL && (watched->lost || half->deadline_ns < now_ns)) {
                    *at = half->next;
                    half->next = late;
                    late = half;
                } else {
                    at = &half->next;
                }
            }
        }
        pthread_mutex_unlock(&watched->mutex);
        while (late != NULL) {
            struct half *next = late->next;
            end(late, ERR_TIMEOUT);
            late = next;
        }
    }
    return NULL;
}

/* ---- as a target ---- */

static int watched_start(struct target *target, const struct target_command *command,
                         target_done_fn done, void *context)
{
    struct watched *watched = (struct watched *)target;
    if (bench_kind_reads(command->kind)) {
        return watched->inner->table->start(watched->inner, command, done, context);
    }
    struct half *half = mem_alloc(sizeof(*half));
    *half = (struct half){.watched = watched,
                          .key_hash = XXH64(command->key.data, command->key.size, 0),
                          .done = done,
                          .context = context,
                          .deadline_ns = command->deadline_ns};
    int error = watched->inner->table->start(watched->inner, command, answered, half);
    if (error != 0) {
        free(half);
    }
    return error;
}

static uint64_t watched_retries(struct target *target)
{
    struct target *inner = ((struct watched *)target)->inner;
    return inner->table->retries(inner);
}

static void watched_destroy(struct target *target)
{
    struct watched *watched = (struct watched *)target;
    atomic_store(&watched->closing, true);
    pthread_join(watched->sweeper, NULL);
    watched->inner->table->destroy(watched->inner); /* nobody tells changes any more */
    for (uint32_t i = 0; i < BUCKETS; i++) {
        while (watched->buckets[i] != NULL) {
            struct half *half = watched->buckets[i];
            watched->buckets[i] = half->next;
            free(half);
        }
    }
    pthread_mutex_destroy(&watched->mutex);
    free(watched);
}

static const struct target_table watched_table = {
    .start = watched_start, .retries = watched_retries, .destroy = watched_destroy};

int target_watched_create(struct target *inner, struct target **out, char *why, size_t why_size)
{
    struct watched *watched = mem_calloc(1, sizeof(*watched));
    watched->target.table = &watched_table;
    watched->inner = inner;
    pthread_mutex_init(&watched->mutex, NULL);
    int error = inner->table->watch(inner, changed, watched, why, why_size);
    if (error != 0) {
        inner->table->destroy(inner); /* which may still tell something */
        pthread_mutex_destroy(&watched->mutex);
        free(watched);
        return error;
    }
    pthread_create(&watched->sweeper, NULL, sweep, watched);
    *out = &watched->target;
    return 0;
}
