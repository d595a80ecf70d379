/* The sessions the apply thread works with: a bounded cache over space `s` of the store. What was
 * changed stays here until it is written, with its batch or a later one; what was written may be
 * forgotten, first what was not used for long. Nothing observable depends on what is cached. One
 * thread: apply. */
#ifndef SHARDKV_MACHINE_SESSION_CACHE_H
#define SHARDKV_MACHINE_SESSION_CACHE_H

#include "raft/replica/session.h"
#include "shardkv/store/store.h"

struct session_entry {
    uint32_t shard;
    uint64_t client_id;
    struct session session;
    bool dirty;
    bool used; /* since the last search for something to forget passed it (CLOCK) */
    /* Set by the caller on a dirty entry that no request has asked for. The first trim after its write evicts
     * it, even from a cache that is not full. session_cache_get clears the flag. */
    bool cold;
    uint32_t charged_bytes;
    struct session_entry *hash_next;
    struct session_entry *newer; /* of the list that is searched for it */
    struct session_entry *older;
    struct session_entry *dirty_next;
};

struct session_cache {
    struct session_entry **buckets;
    uint32_t bucket_count; /* a power of two */
    uint32_t count;
    uint64_t bytes;
    uint64_t bytes_max;
    struct session_entry *newest;
    struct session_entry *oldest;
    struct session_entry *dirty;
};

void session_cache_init(struct session_cache *cache, uint64_t bytes_max);
void session_cache_deinit(struct session_cache *cache);
/* From memory or the store. ERR_NOT_FOUND: there is none; ERR_CORRUPT, ERR_IO. *out is good until
 * the entry is dropped. */
int session_cache_get(struct session_cache *cache, const struct store *store, uint32_t shard,
                      uint64_t client_id, struct session_entry **out) MUST_USE;
/* The client's sessions of these shards are about to be asked for: fetches them into the
 * processor's cache, all at once. */
void session_cache_expect(const struct session_cache *cache, const uint32_t *shards, size_t count,
                          uint64_t client_id);
/* A new, empty one; there must be none, here or in the store. */
struct session_entry *session_cache_add(struct session_cache *cache, uint32_t shard,
                                        uint64_t client_id);
void session_cache_mark_dirty(struct session_cache *cache, struct session_entry *entry);
bool session_cache_has_dirty(const struct session_cache *cache);
/* Puts every dirty session into `batch` and calls them clean. `scratch` is cleared and used. */
void session_cache_write(struct session_cache *cache, const struct store *store,
                         struct store_batch *batch, struct buf *scratch);
/* Evicts the clean entries that are cold, and then other clean ones until the bound holds. Invalidates all entry
 * pointers. */
void session_cache_trim(struct session_cache *cache);
/* After a trim: what is dirty must be written before more can be forgotten. */
bool session_cache_is_full(const struct session_cache *cache);
/* Forgets one client's session of a shard, or all of a shard; they must be clean. */
void session_cache_drop(struct session_cache *cache, uint32_t shard, uint64_t client_id);
void session_cache_drop_shard(struct session_cache *cache, uint32_t shard);
void session_cache_clear(struct session_cache *cache); /* all, dirty ones too */

#endif
