/* See store_rocksdb_cache.h. */
#include "shardkv/store/memory/store_rocksdb_cache.h"

#include "shardkv/store/store_rocksdb_internal.h"

enum { FILTER_BYTES_PER_KEY = 2, SST_BYTES_PER_INDEX_BYTE = 64 }; /* both err on the high side */

uint64_t store_rocksdb_cache_bytes(const struct store *store)
{
    const struct store_rocksdb *db = store->store;
    return rocksdb_cache_get_usage(db->blocks);
}

void store_rocksdb_cache_set_limit(const struct store *store, uint64_t bytes)
{
    const struct store_rocksdb *db = store->store;
    rocksdb_cache_set_capacity(db->blocks, bytes);
}

void store_rocksdb_resize_memtable(const struct store *store, const struct memory_plan *plan)
{
    struct store_rocksdb *db = store->store;
    atomic_store(&db->table_bytes_min, plan->table_bytes_min);
    pthread_mutex_lock(&db->space.tuning_mutex);
    db->space.resized_memtable_bytes = plan->sizes.memtable_bytes;
    pthread_mutex_unlock(&db->space.tuning_mutex);
}

void store_rocksdb_index_bytes(const struct store *store, uint64_t *bytes)
{
    struct store_rocksdb *db = store->store;
    /* Not open_lock: a scrape omits metrics if it finds that one taken. `replace` holds both. */
    if (pthread_mutex_trylock(&db->space.mutex) != 0) {
        return;
    }
    if (db->db != NULL) {
        *bytes = store__property(db, "rocksdb.estimate-num-keys") * FILTER_BYTES_PER_KEY +
                 store__property(db, "rocksdb.live-sst-files-size") / SST_BYTES_PER_INDEX_BYTE;
    }
    pthread_mutex_unlock(&db->space.mutex);
}
