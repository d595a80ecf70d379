/* Measures and resizes the block cache of an open RocksDB store. Any thread. */
#ifndef SHARDKV_STORE_MEMORY_STORE_ROCKSDB_CACHE_H
#define SHARDKV_STORE_MEMORY_STORE_ROCKSDB_CACHE_H

#include "shardkv/store/store.h"

uint64_t store_rocksdb_cache_bytes(const struct store *store);
void store_rocksdb_cache_set_limit(const struct store *store, uint64_t bytes);
/* Estimates the size of all indexes and filters. Leaves *bytes unchanged if the store is busy. */
void store_rocksdb_index_bytes(const struct store *store, uint64_t *bytes);

#endif
