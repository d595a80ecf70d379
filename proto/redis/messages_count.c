/* See messages_count.h. */
#include "proto/redis/messages_count.h"

#include "proto/messages/messages_parts.h"

void msg_count_request_encode(const struct msg_count_request *message, struct buf *out)
{
    shardkv_v1_CountRedisKeysRequest pb = shardkv_v1_CountRedisKeysRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_bytes(&pb.prefix, &message->query.prefix);
    wire_put_bytes(&pb.excluded, &message->query.excluded);
    wire_put_bytes(&pb.shards, &message->shards);
    pb.databases = message->query.databases;
    pb.unix_ms = message->query.unix_ms;
    pb.positions_only = message->query.positions_only;
    pb.shard = message->shard;
    pb.started_ms = message->started_ms;
    wire_encode(shardkv_v1_CountRedisKeysRequest_fields, &pb, out);
}

int msg_count_request_decode(struct bytes bytes, struct msg_count_request *out)
{
    shardkv_v1_CountRedisKeysRequest pb = shardkv_v1_CountRedisKeysRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes prefix;
    struct wire_bytes excluded;
    struct wire_bytes shards;
    *out = (struct msg_count_request){0};
    wire_bind_bytes(&pb.prefix, &prefix, &decoder, REDIS_PREFIX_BYTES_MAX);
    wire_bind_bytes(&pb.excluded, &excluded, &decoder, KEY_COUNT_EXCLUDED_BYTES_MAX);
    wire_bind_bytes(&pb.shards, &shards, &decoder, SHARD_COUNT_MAX / 8);
    int error = wire_decode(&decoder, shardkv_v1_CountRedisKeysRequest_fields, &pb);
    if (error == 0) {
        msg__load_request_header(&pb.header, &out->header);
        out->query = (struct key_count_query){.prefix = prefix.view,
                                              .databases = pb.databases,
                                              .unix_ms = pb.unix_ms,
                                              .excluded = excluded.view,
                                              .positions_only = pb.positions_only};
        out->shard = pb.shard;
        out->shards = shards.view;
        out->started_ms = pb.started_ms;
    }
    return error;
}

static bool put_count(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                      uint32_t db)
{
    const struct key_counts *counts = context;
    const struct key_count *count = &counts->databases[db];
    const shardkv_v1_RedisKeyCount pb = {.database = db,
                                         .keys = count->keys,
                                         .expiring = count->expiring,
                                         .overdue = count->overdue,
                                         .ttl_sum_ms = count->ttl_sum_ms,
                                         .position = count->position,
                                         .approximate = count->is_approximate};
    return (counts->known >> db & 1) == 0 ||
           wire_put_message(stream, field, shardkv_v1_RedisKeyCount_fields, &pb);
}

void msg_count_response_encode(const struct msg_count_response *message, struct buf *out)
{
    shardkv_v1_CountRedisKeysResponse pb = shardkv_v1_CountRedisKeysResponse_init_zero;
    struct msg__response_out header;
    struct wire_parts counts;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    wire_put_parts(&pb.counts, &counts, REDIS_DATABASES, put_count, &message->counts);
    wire_put_bytes(&pb.shards, &message->shards);
    pb.readable = message->counts.readable;
    pb.started_ms = message->started_ms;
    pb.building = message->is_building;
    wire_encode(shardkv_v1_CountRedisKeysResponse_fields, &pb, out);
}

static int take_count(void *context, struct bytes element)
{
    struct key_counts *counts = context;
    shardkv_v1_RedisKeyCount pb = shardkv_v1_RedisKeyCount_init_zero;
    struct wire_decoder decoder = {.input = element};
    if (wire_decode(&decoder, shardkv_v1_RedisKeyCount_fields, &pb) != 0 ||
        pb.database >= REDIS_DATABASES) {
        return ERR_PROTOCOL;
    }
    counts->known |= 1U << pb.database;
    counts->databases[pb.database] = (struct key_count){.keys = pb.keys,
                                                        .expiring = pb.expiring,
                                                        .overdue = pb.overdue,
                                                        .ttl_sum_ms = pb.ttl_sum_ms,
                                                        .position = pb.position,
                                                        .is_approximate = pb.approximate};
    return 0;
}

int msg_count_response_decode(struct bytes bytes, struct msg_count_response *out)
{
    shardkv_v1_CountRedisKeysResponse pb = shardkv_v1_CountRedisKeysResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_list counts;
    struct wire_bytes shards;
    *out = (struct msg_count_response){0};
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_list(&pb.counts, &counts, &decoder, take_count, &out->counts);
    wire_bind_bytes(&pb.shards, &shards, &decoder, SHARD_COUNT_MAX / 8);
    int error = wire_decode(&decoder, shardkv_v1_CountRedisKeysResponse_fields, &pb);
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->counts.readable = pb.readable;
        out->shards = shards.view;
        out->started_ms = pb.started_ms;
        out->is_building = pb.building;
    }
    return error;
}
