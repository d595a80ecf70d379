/* Measures and resizes the block cache and the memtable of an open RocksDB store. Any thread. */
#ifndef SHARDKV_STORE_MEMORY_STORE_ROCKSDB_CACHE_H
#define SHARDKV_STORE_MEMORY_STORE_ROCKSDB_CACHE_H

#include "shardkv/store/memory/memory_plan.h"
#include "shardkv/store/store.h"

uint64_t store_rocksdb_cache_bytes(const struct store *store);
void store_rocksdb_cache_set_limit(const struct store *store, uint64_t bytes);
/* RocksDB's own memtable gets this size with the next write to it. Also sets table_bytes_min. */
void store_rocksdb_resize_memtable(const struct store *store, const struct memory_plan *plan);
/* Estimates the size of all indexes and filters. Leaves *bytes unchanged if the store is busy. */
void store_rocksdb_index_bytes(const struct store *store, uint64_t *bytes);

#endif
