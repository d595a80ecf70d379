/* See row_readers.h. `next` gives lookups out; the mutex guards who is at it. Each reader is a
 * routine, so it has a thread only while runs keep coming. */
#include "shardkv/machine/read/row_readers.h"

#include "base/assert.h"
#include "base/threads/cpu_count.h"
#include "base/threads/routine.h"
#include "shardkv/machine/keys.h"

#include <pthread.h>
#include <stdlib.h>
#include <sys/resource.h>

enum {
    LOOKUPS_A_THREAD = 16,     /* fewer are not worth waking one... */
    DISK_LOOKUPS_A_THREAD = 2, /* ...unless it would wait for the disk */
    DISK_BYTES_A_LOOKUP = 512, /* read by each on the average: many of them do */
    SLOW_NS = 5000,            /* a lookup that needed more than memory */
    /* How many are slow, of ALL, smoothed over SMOOTHING. Not their mean time: a thread that loses
     * its core for a moment would make it large on a busy machine, where to wake more threads is
     * the last thing to do. */
    ALL = 1024,
    SMOOTHING = 32,
    WANTED_FROM = ALL / 8,
    WANTED_DOWN_TO = ALL / 16,
};

struct row_reader {
    struct row_readers *readers;
    struct routine *routine;
    bool invited;
};

struct row_readers {
    struct store store;
    uint32_t core_count;
    const struct clock *clock;

    /* the caller's */
    int32_t slow; /* of ALL */
    bool wanted;
    bool from_disk; /* the last run read much from it */

    /* of the run under way */
    struct row_lookup *lookups;
    size_t count;
    atomic_size_t next;
    atomic_size_t value_bytes;
    atomic_size_t disk_bytes;

    pthread_mutex_t mutex; /* guards what is below, and `invited` */
    pthread_cond_t idle;   /* `busy` is 0 */
    uint32_t busy;
    uint32_t thread_count;
    struct row_reader threads[ROW_READERS_MAX];
};

/* ---- looking up ---- */

static void look_up(struct row_readers *readers, struct row_lookup *lookup)
{
    struct store_key key;
    key_of_data(lookup->shard, lookup->key, &key);
    lookup->error =
        readers->store.ops->get(readers->store.store, NULL, store_key_view(&key), &lookup->value);
    lookup->done = true;
}

/* By this thread, past the page cache; 0 on a kernel that does not count it. */
static size_t disk_bytes_so_far(void)
{
    struct rusage usage;
    getrusage(RUSAGE_THREAD, &usage);
    return (size_t)usage.ru_inblock * 512;
}

/* Until there are no more to take. How many it took. */
static size_t take_part(struct row_readers *readers)
{
    size_t disk_bytes = disk_bytes_so_far();
    size_t taken = 0;
    size_t at;
    while (atomic_load(&readers->value_bytes) < ROW_LOOKUP_BYTES_MAX &&
           (at = atomic_fetch_add(&readers->next, 1)) < readers->count) {
        look_up(readers, &readers->lookups[at]);
        atomic_fetch_add(&readers->value_bytes, readers->lookups[at].value.bytes.size);
        taken++;
    }
    atomic_fetch_add(&readers->disk_bytes, disk_bytes_so_far() - disk_bytes);
    return taken;
}

/* routine_fn */
static uint64_t accept_invitation(void *context)
{
    struct row_reader *reader = context;
    struct row_readers *readers = reader->readers;
    pthread_mutex_lock(&readers->mutex);
    if (reader->invited) {
        reader->invited = false;
        readers->busy++;
        pthread_mutex_unlock(&readers->mutex);
        (void)take_part(readers);
        pthread_mutex_lock(&readers->mutex);
        readers->busy--;
        if (readers->busy == 0) {
            pthread_cond_signal(&readers->idle);
        }
    }
    pthread_mutex_unlock(&readers->mutex);
    return ROUTINE_WHEN_WOKEN;
}

/* Threads beside the caller: one for each other core, or all when lookups wait for the disk. */
static uint32_t threads_for(const struct row_readers *readers, size_t count)
{
    size_t useful = count / (readers->from_disk ? DISK_LOOKUPS_A_THREAD : LOOKUPS_A_THREAD);
    uint32_t most = readers->from_disk ? readers->thread_count : readers->core_count - 1;
    most = most < readers->thread_count ? most : readers->thread_count;
    return useful < most ? (uint32_t)useful : most;
}

void row_readers_run(struct row_readers *readers, struct row_lookup *lookups, size_t count)
{
    ASSERT_CMP(count, <=, ROW_LOOKUPS_MAX);
    readers->lookups = lookups;
    readers->count = count;
    atomic_store(&readers->next, 0);
    atomic_store(&readers->value_bytes, 0);
    atomic_store(&readers->disk_bytes, 0);
    uint32_t invited = threads_for(readers, count);
    pthread_mutex_lock(&readers->mutex);
    for (uint32_t i = 0; i < invited; i++) {
        readers->threads[i].invited = true;
        routine_wake(readers->threads[i].routine);
    }
    pthread_mutex_unlock(&readers->mutex);

    uint64_t begun_ns = row_readers_now_ns(readers);
    size_t taken = take_part(readers);
    uint64_t took_ns = row_readers_now_ns(readers) - begun_ns;

    pthread_mutex_lock(&readers->mutex);
    for (uint32_t i = 0; i < invited; i++) {
        readers->threads[i].invited = false; /* not awake by now: nothing is left to do */
    }
    while (readers->busy > 0) {
        pthread_cond_wait(&readers->idle, &readers->mutex);
    }
    pthread_mutex_unlock(&readers->mutex);
    readers->from_disk = atomic_load(&readers->disk_bytes) > count * DISK_BYTES_A_LOOKUP;
    if (taken > 1) {
        row_readers_note(readers, took_ns / taken);
    }
}

/* ---- whether it is worth it ---- */

uint64_t row_readers_now_ns(const struct row_readers *readers)
{
    return clock_now_ns(readers->clock);
}

void row_readers_note(struct row_readers *readers, uint64_t took_ns)
{
    readers->slow += ((took_ns > SLOW_NS ? ALL : 0) - readers->slow) / SMOOTHING;
    readers->wanted = readers->slow >= (readers->wanted ? WANTED_DOWN_TO : WANTED_FROM);
}

bool row_readers_wanted(const struct row_readers *readers)
{
    return readers->wanted;
}

/* ---- opening and closing ---- */

int row_readers_create(const struct store *store, const struct row_readers_options *options,
                       struct row_readers **out)
{
    uint32_t core_count = options != NULL ? options->core_count : 0;
    struct row_readers *readers = mem_calloc(1, sizeof(*readers));
    readers->store = *store;
    readers->clock = options != NULL && options->clock != NULL ? options->clock : clock_system();
    readers->core_count = core_count > 0 ? core_count : cpu_count();
    pthread_mutex_init(&readers->mutex, NULL);
    pthread_cond_init(&readers->idle, NULL);
    int error = 0;
    while (error == 0 && readers->thread_count < ROW_READERS_MAX) {
        struct row_reader *reader = &readers->threads[readers->thread_count];
        reader->readers = readers;
        const struct routine_options routine = {
            .name = "row-reader", .run = accept_invitation, .context = reader};
        error = routine_create(&routine, &reader->routine);
        readers->thread_count += error == 0;
    }
    if (error != 0) {
        row_readers_destroy(readers);
        return error;
    }
    *out = readers;
    return 0;
}

void row_readers_destroy(struct row_readers *readers)
{
    if (readers == NULL) {
        return;
    }
    for (uint32_t i = 0; i < readers->thread_count; i++) {
        routine_destroy(readers->threads[i].routine);
    }
    pthread_cond_destroy(&readers->idle);
    pthread_mutex_destroy(&readers->mutex);
    free(readers);
}
