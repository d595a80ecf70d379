/* What all clients must derive alike from a transaction's keys, even with different shard maps
 * (docs/internals/ordered-prefixes.md). Pure. */
#ifndef CLIENT_TRANSACTION_TXN_KEYS_H
#define CLIENT_TRANSACTION_TXN_KEYS_H

#include "proto/ranges/shard_map.h"
#include "proto/transaction.h"

/* The position of the key's shard in the lock order; clients lock higher ranks first. A hash shard's rank
 * is its number. The range shards follow in key order. */
uint32_t txn_rank(const struct shard_map *map, struct bytes key);
uint32_t txn_shard_of_rank(const struct shard_map *map, uint32_t rank);
/* The key whose shard keeps the record of a request ID: the first with the lowest hash shard, even if it
 * is ordered. `count` is not 0. */
struct bytes txn_request_key(const struct shard_map *map, const struct txn_step *steps,
                             size_t count);
bool txn_key_is_ordered(const struct shard_map *map, struct bytes key);

#endif
