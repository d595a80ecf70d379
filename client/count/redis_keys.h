/* Counts the Redis gateway's keys in all shards (docs/internals/redis-gateway.md). Any thread. */
#ifndef CLIENT_COUNT_REDIS_KEYS_H
#define CLIENT_COUNT_REDIS_KEYS_H

#include "client/shardkv.h"
#include "proto/keys/key_counts.h"
#include "proto/redis/head_row.h"

/* Blocks. Counts each shard once, at some instant during the call. `out->known` lacks the databases that
 * the user may not read, or that a server cannot count. The timeout restarts while a server builds
 * its index, for up to five minutes. Returns a code of shardkv.h. */
int client_count_redis_keys(struct skv_client *client, const struct key_count_query *query,
                            uint32_t timeout_ms, struct key_counts *out);

#endif
