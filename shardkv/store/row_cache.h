/* Rows of the store below a write buffer, in memory: found by their keys alone, where a search in
 * RocksDB's tables takes 10 µs and more. It holds rows that were read, and rows that were written
 * while it has room.
 *
 * It never answers with an older row than the store below has, as long as its owner
 *   - calls row_cache_written for rows that were written to that store before they disappear from
 *     the write buffer above it, and
 *   - gives row_cache_add the epoch that it asked for before it searched the store.
 *
 * Threads: any, at once. */
#ifndef SHARDKV_STORE_ROW_CACHE_H
#define SHARDKV_STORE_ROW_CACHE_H

#include "shardkv/store/store.h"

struct row_cache;

/* `bytes_max` bounds all of it; memory is taken as rows come. gives */
struct row_cache *row_cache_create(uint64_t bytes_max);
void row_cache_destroy(struct row_cache *cache); /* NULL is fine */

/* false: not here. gives *value: a copy, free() its data. */
bool row_cache_get(struct row_cache *cache, struct bytes key, struct bytes *value);

/* Up to STORE_EXPECTED_MAX keys that will be asked for next: fetches their rows into the
 * processor's cache. */
void row_cache_expect(struct row_cache *cache, const struct bytes *keys, size_t count);

/* Changes whenever rows were written to the store below. */
uint64_t row_cache_epoch(const struct row_cache *cache);
/* Adds a row that was found in the store below after `epoch` was asked for; copies both. Does
 * nothing if rows were written there since, because this one may be out of date. */
void row_cache_add(struct row_cache *cache, uint64_t epoch, struct bytes key, struct bytes value);
enum row_cache_offer {
    ROW_CACHE_ADDED,
    ROW_CACHE_SKIPPED, /* cached already, or too large */
    ROW_CACHE_STALE,   /* the epoch has changed */
    ROW_CACHE_FULL,
};
/* Like row_cache_add, but uses only free space. */
enum row_cache_offer row_cache_offer(struct row_cache *cache, uint64_t epoch, struct bytes key,
                                     struct bytes value);
/* These rows have just been written to the store below. */
void row_cache_written(struct row_cache *cache, const struct store_row *const *rows, size_t count);
/* The store below was replaced. */
void row_cache_clear(struct row_cache *cache);

/* Raises `bytes_max`, if this one is larger. Copies the rows, and blocks one partition at a time. */
void row_cache_reserve(struct row_cache *cache, uint64_t bytes_max);
/* Changes the bound, up to `bytes_max`. Drops rows if needed, and returns unused memory. */
void row_cache_set_limit(struct row_cache *cache, uint64_t bytes);

struct row_cache_stats {
    uint64_t bytes, limit_bytes;
    uint64_t row_count, hit_count, miss_count;
};
struct row_cache_stats row_cache_stats(struct row_cache *cache);

#endif
