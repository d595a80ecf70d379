/* The messages of Kv.CountRedisKeys; proto/shardkv.proto describes the fields. The conventions are
 * those of messages.h. Any thread; no state. */
#ifndef PROTO_REDIS_MESSAGES_COUNT_H
#define PROTO_REDIS_MESSAGES_COUNT_H

#include "proto/keys/key_counts.h"
#include "proto/messages/messages.h"
#include "proto/redis/head_row.h"

struct msg_count_request {
    struct msg_request_header header;
    struct key_count_query query;
    uint32_t shard;
    struct bytes shards;
    uint64_t started_ms;
};
void msg_count_request_encode(const struct msg_count_request *message, struct buf *out);
int msg_count_request_decode(struct bytes bytes, struct msg_count_request *out) MUST_USE;

struct msg_count_response {
    struct msg_response_header header;
    struct key_counts counts;
    struct bytes shards;
    uint64_t started_ms;
    bool is_building;
};
void msg_count_response_encode(const struct msg_count_response *message, struct buf *out);
int msg_count_response_decode(struct bytes bytes, struct msg_count_response *out) MUST_USE;

#endif
