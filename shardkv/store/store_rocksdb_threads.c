/* Sizes RocksDB's two thread pools, which all stores of the process share. Flushes have a pool of
 * their own, so no compaction delays them. Each pool gets the sum of what the stores want, but no
 * more threads than there are cores, unless a single store wants more.
 *
 * The C API cannot limit the concurrent compactions of one open store. So while any store lacks the
 * disk space for several, the whole process runs one at a time. */
#include "base/min_max.h"
#include "base/threads/cpu_count.h"
#include "shardkv/store/store_rocksdb_internal.h"

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* taken last */
static struct store_rocksdb *stores;
static uint32_t core_count;

/* With the mutex held. It always sets the sizes, because opening a database can raise them. */
static void resize(void)
{
    uint32_t store_count = 0;
    uint32_t wanted = 0;
    uint32_t limit = core_count;
    bool is_short_of_space = false;
    for (const struct store_rocksdb *db = stores; db != NULL; db = db->threads.next) {
        store_count++;
        wanted += db->compaction_threads;
        limit = (uint32_t)max_of(limit, db->compaction_threads);
        is_short_of_space |= db->threads.is_short_of_space;
    }
    if (store_count == 0) {
        return;
    }
    rocksdb_env_t *env = rocksdb_create_default_env();
    rocksdb_env_set_background_threads(env, is_short_of_space ? 1 : (int)min_of(wanted, limit));
    rocksdb_env_set_high_priority_background_threads(env, (int)min_of(store_count, core_count));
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

void store__update_pools(struct store_rocksdb *db, bool is_short_of_space, bool is_behind)
{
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
