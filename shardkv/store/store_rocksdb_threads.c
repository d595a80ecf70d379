/* Sizes RocksDB's two thread pools, which all stores of the process share. Flushes have a pool of
 * their own, so no compaction delays them. Each pool gets the sum of what the busy stores want,
 * but no more threads than there are cores. It always has enough for any single store. A store is
 * **busy** from the time it gets work until it has had none for BUSY_NS.
 *
 * The C API cannot limit the concurrent compactions of one open store. So while any store lacks the
 * disk space for several, the whole process runs one at a time. */
#include "base/clock.h"
#include "base/min_max.h"
#include "base/threads/cpu_count.h"
#include "shardkv/store/store_rocksdb_internal.h"

#define BUSY_NS (5 * NS_PER_S)

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* taken last */
static struct store_rocksdb *stores;
static uint32_t core_count;

/* With the mutex held. It always sets the sizes, because opening a database can raise them. */
static void resize(void)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    uint32_t busy_count = 0;
    uint32_t wanted = 0;
    uint64_t least = 1;
    bool is_short_of_space = false;
    for (const struct store_rocksdb *db = stores; db != NULL; db = db->threads.next) {
        if (now_ns < db->threads.busy_until_ns) {
            busy_count++;
            wanted += db->compaction_threads;
        }
        least = max_of(least, db->compaction_threads);
        is_short_of_space |= db->threads.is_short_of_space;
    }
    if (stores == NULL) {
        return;
    }
    uint64_t compactions = is_short_of_space ? 1 : max_of(least, min_of(wanted, core_count));
    uint64_t flushes = max_of(1, min_of(busy_count, core_count));
    rocksdb_env_t *env = rocksdb_create_default_env();
    rocksdb_env_set_background_threads(env, (int)compactions);
    rocksdb_env_set_high_priority_background_threads(env, (int)flushes);
    rocksdb_env_destroy(env);
}

void store__join_pools(struct store_rocksdb *db)
{
    pthread_mutex_lock(&mutex);
    core_count = cpu_count();
    db->threads.next = stores;
    stores = db;
    pthread_mutex_unlock(&mutex);
}

void store__leave_pools(struct store_rocksdb *db)
{
    pthread_mutex_lock(&mutex);
    struct store_rocksdb **link = &stores;
    while (*link != db) {
        link = &(*link)->threads.next;
    }
    *link = db->threads.next;
    resize();
    pthread_mutex_unlock(&mutex);
}

void store__expect_work(struct store_rocksdb *db)
{
    pthread_mutex_lock(&mutex);
    db->threads.busy_until_ns = clock_now_ns(clock_system()) + BUSY_NS;
    resize();
    pthread_mutex_unlock(&mutex);
}

static bool has_work(struct store_rocksdb *db)
{
    return store__property(db, "rocksdb.num-immutable-mem-table") > 0 ||
           store__property(db, "rocksdb.compaction-pending") > 0 ||
           store__property(db, "rocksdb.num-running-compactions") > 0;
}

void store__update_pools(struct store_rocksdb *db, bool is_short_of_space, bool is_behind)
{
    if (has_work(db)) {
        store__expect_work(db);
    }
    pthread_mutex_lock(&mutex);
    db->threads.is_short_of_space = is_short_of_space;
    db->threads.is_behind = is_behind;
    resize();
    pthread_mutex_unlock(&mutex);
}

bool store__others_are_behind(const struct store_rocksdb *db)
{
    bool found = false;
    pthread_mutex_lock(&mutex);
    for (const struct store_rocksdb *other = stores; other != NULL; other = other->threads.next) {
        found |= other != db && other->threads.is_behind;
    }
    pthread_mutex_unlock(&mutex);
    return found;
}
