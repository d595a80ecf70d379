/* Decides when a deletion uses a range tombstone, and tracks that protocol for one shard at a time
 * (docs/internals/ordered-prefixes.md). It does no I/O. One thread at a time. */
#ifndef CLIENT_RANGE_SHARD_DELETION_H
#define CLIENT_RANGE_SHARD_DELETION_H

#include "client/shardkv.h"
#include "proto/ranges/shard_map.h"

enum shard_deletion_phase {
    SHARD_DELETION_IDLE,
    SHARD_DELETION_INTENT,    /* the caller sends shard_deletion_command */
    SHARD_DELETION_COUNT,     /* it counts the keys, and sets the next phase */
    SHARD_DELETION_TOMBSTONE, /* it sends shard_deletion_command */
    SHARD_DELETION_DONE,      /* it resumes after the keys, and sets IDLE */
    SHARD_DELETION_DECLINED,  /* it resumes at their start, and sets IDLE */
};

struct shard_deletion { /* zeroed: idle */
    enum shard_deletion_phase phase;
    uint32_t shard;
    uint64_t seen_keys;    /* of that shard */
    uint64_t next_attempt; /* after so many */
    struct buf start, end;
    struct buf part;
    uint64_t token;
    uint64_t count;
    uint64_t counted_from_ns; /* no counted key was read earlier */
    uint64_t shortest_ttl_ms; /* of those keys; 0: none expires */
    bool skips_count;
    bool is_uncertain; /* an earlier attempt may have written the tombstone */
};

/* For each key of the scan; `rest` starts with it. True: the protocol has begun, and covers the key.
 * It never covers one of `kept`. */
bool shard_deletion_offer(struct shard_deletion *self, const struct shard_map *map,
                          struct key_interval rest, struct key_interval kept);
struct key_interval shard_deletion_keys(const struct shard_deletion *self);
void shard_deletion_count(struct shard_deletion *self, uint64_t ttl_ms);
/* Declines if a counted key can expire by then, because the count would be wrong. */
void shard_deletion_check_expiry(struct shard_deletion *self, uint64_t deadline_ns,
                                 struct skv_deletion_progress *progress);
/* It borrows from `self`. */
struct skv_command shard_deletion_command(struct shard_deletion *self, uint32_t timeout_ms);
/* What to add to the progress's `unknown` at present. */
uint64_t shard_deletion_unknown(const struct shard_deletion *self, bool is_in_flight);
/* Returns SKV_OK, or a failure after which the command can be sent again. */
int shard_deletion_reply(struct shard_deletion *self, const struct skv_result *result,
                         struct skv_deletion_progress *progress);
void shard_deletion_deinit(struct shard_deletion *self);

#endif
