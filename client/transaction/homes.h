/* What a client keeps about coordinator shards between transactions: their epochs, and the decisions
 * that they may remove. Any thread; call these without the client's mutex. */
#ifndef CLIENT_TRANSACTION_HOMES_H
#define CLIENT_TRANSACTION_HOMES_H

#include "client/client_internal.h"
#include "proto/transaction.h"

/* A shard that does not answer a FINISH, CANCEL or FORGET by then is left to the leaders. */
enum { TXN_CLEANUP_MS = 1000 };

/* An epoch that the shard has, or will never get. False: the client should ask the shard first. */
bool homes_epoch(struct skv_client *client, uint32_t shard, uint64_t *epoch);
/* False: the other kind of shard has answered, because a prefix was added. */
bool homes_learn_epoch(struct skv_client *client, uint32_t shard, uint64_t epoch);

/* A FORGET that is sent alone costs a log commit, so it waits briefly for the next DECIDE in its
 * group. Call this from a callback. `key` is a key of `shard`. */
void homes_forget_later(struct skv_client *client, uint32_t shard, struct bytes key,
                        struct txn_id id);
#define HOMES_ALL UINT32_MAX
/* Queues the waiting FORGET commands for the group of `shard`, or HOMES_ALL. The caller pumps. */
void homes_forget_now(struct skv_client *client, uint32_t shard);

#endif
