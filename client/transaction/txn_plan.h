/* Divides a large transaction into the chunks that its shards prepare (proto/transaction.h). Pure.
 *
 * Ranks (txn_keys.h) descend, and the keys of a shard's chunks ascend. All clients lock in this order. Within a
 * chunk, steps keep the caller's order. The steps on one key share a chunk if they fit. Otherwise
 * they get chunks of their own, with the writes first, so that no read lock has to be upgraded. */
#ifndef CLIENT_TRANSACTION_TXN_PLAN_H
#define CLIENT_TRANSACTION_TXN_PLAN_H

#include "base/containers/array.h"
#include "proto/ranges/shard_map.h"
#include "proto/transaction.h"

enum { TXN_PLAN_CHUNK_BYTES = 512 * 1024 }; /* a larger step is a chunk by itself */

struct txn_plan_chunk {
    uint32_t first; /* in txn_plan.order */
    uint32_t count;
    size_t bytes;
};

struct txn_plan_shard {
    uint32_t shard;
    uint32_t first_chunk;
    uint32_t chunk_count;
    struct bytes key; /* one of the transaction's */
};

struct txn_plan {
    const struct txn_step *steps;
    const struct shard_map *map;
    uint32_t *order;                     /* indexes of `steps`, chunk by chunk */
    ARRAY(struct txn_plan_chunk) chunks; /* shard by shard */
    ARRAY(struct txn_plan_shard) shards; /* by falling rank */
    const struct txn_step *last_write;   /* not counting deletes; NULL: none */
    uint32_t last_write_chunk;           /* UINT32_MAX: none */
};

/* Borrows `steps` and `map` until txn_plan_deinit. `count` is not 0. */
void txn_plan_init(struct txn_plan *plan, const struct txn_step *steps, uint32_t count,
                   const struct shard_map *map);
void txn_plan_deinit(struct txn_plan *plan);
/* Appends the packed steps of a chunk. */
void txn_plan_put_steps(const struct txn_plan *plan, uint32_t chunk, struct buf *out);
/* Appends the keys of DECIDE, and returns their number. A hash shard gets an address key
 * (shard_map.h), because the transaction's own keys could total 64 MiB. */
uint32_t txn_plan_put_shard_keys(const struct txn_plan *plan, struct bytes home, struct buf *out);

#endif
