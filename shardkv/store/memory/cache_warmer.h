/* Fills the free space of a row cache from the store, so that a replica that becomes leader can
 * serve reads from memory. Writes keep the cache filled, so a pass over the store is needed only
 * when rows arrived another way: at startup, with a Raft snapshot or by SST ingestion.
 *
 * A pass runs on a low-priority thread and evicts nothing. It stops when the cache is full, and at
 * a read error, which it leaves to the scrub or to the read that needs the row.
 *
 * Any thread may call these functions. They do nothing if `warmer` is NULL. */
#ifndef SHARDKV_STORE_MEMORY_CACHE_WARMER_H
#define SHARDKV_STORE_MEMORY_CACHE_WARMER_H

#include "shardkv/store/row_cache.h"

struct cache_warmer;

/* Requests the first pass. Borrows `store` and `cache` until destroyed. gives *out */
int cache_warmer_create(const struct store *store, struct row_cache *cache,
                        struct cache_warmer **out) MUST_USE;
void cache_warmer_destroy(struct cache_warmer *warmer);

/* Requests another pass. Warming waits while requests keep coming, so it slows no bulk load. */
void cache_warmer_request(struct cache_warmer *warmer);
/* Abandons the pass. On return, the store is not used until the next request. */
void cache_warmer_cancel(struct cache_warmer *warmer);
/* Whether a pass is requested or running. */
bool cache_warmer_is_busy(struct cache_warmer *warmer);

#endif
