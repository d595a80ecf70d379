/* For an event loop that starts many commands in one iteration, such as the Redis gateway's. */
#ifndef CLIENT_BATCHING_H
#define CLIENT_BATCHING_H

#include "client/embedded.h"
#include "client/router/read_span.h"
#include "proto/ranges/shard_map.h"

/* As skv_start for the first *started of the commands, but they may stay queued until client_flush.
 * A transaction may run as a group transaction, so its key and value must stay valid until `done`.
 * `manner` is 0 or CLIENT_SHORT_WAIT. Returns SKV_OK, or why the first command cannot start. */
int client_start_deferred(struct skv_client *client, const struct skv_command *commands,
                          uint32_t count, uint32_t manner, skv_done_fn done, void *const *contexts,
                          uint32_t *started);
struct txn_step;
/* As skv_start for a large transaction, but it borrows the steps and their bytes until `done`. They
 * must be within the limits. At a full quota or disk, it does not try the overdraft. */
int client_start_large_txn(struct skv_client *client, const struct txn_step *steps, uint32_t count,
                           uint32_t timeout_ms, uint32_t manner, skv_done_fn done, void *context);

/* In the callback of a get that is done: when its result was current. */
struct read_span client_read_span(void);

uint32_t client_shard_count(struct skv_client *client);
/* gives a reference to the newest known map. */
const struct shard_map *client_shard_map(struct skv_client *client);
/* The ID of the group that serves each of the first `count` shards, as far as is known; 0: none. */
void client_shard_groups(struct skv_client *client, uint64_t *group_ids, uint32_t count);
/* How often a rate limit has delayed a command of this client. */
uint64_t client_throttled_count(struct skv_client *client);
/* How often a full disk or quota has delayed or failed one. */
uint64_t client_no_space_count(struct skv_client *client);

#endif
