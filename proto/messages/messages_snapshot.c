/* See messages_snapshot.h. */
#include "proto/messages/messages_snapshot.h"

#include "base/assert.h"
#include "proto/messages/messages_parts.h"

#include <stdlib.h>

/* ---- lists ---- */

void msg_numbers_add(struct msg_numbers *list, uint64_t number)
{
    int error = wire_array_grow((void **)&list->items, &list->capacity, list->count, UINT32_MAX / 2,
                                sizeof(*list->items));
    ASSERT(error == 0);
    list->items[list->count++] = number;
}

void msg_views_add(struct msg_views *list, struct bytes view)
{
    int error = wire_array_grow((void **)&list->items, &list->capacity, list->count, UINT32_MAX / 2,
                                sizeof(*list->items));
    ASSERT(error == 0);
    list->items[list->count++] = view;
}

void msg_views_place(struct msg_views *list, const struct buf *bytes)
{
    size_t offset = 0;
    for (uint32_t i = 0; i < list->count && bytes->size > 0; i++) {
        list->items[i].data = bytes->data + offset;
        offset += list->items[i].size;
    }
}

static void put_numbers(pb_callback_t *field, struct wire_numbers_out *out,
                        const struct msg_numbers *list)
{
    wire_put_numbers(field, out, list->count, list->items);
}

static struct msg_numbers take_numbers(const struct wire_numbers *numbers)
{
    return (struct msg_numbers){numbers->items, numbers->count, numbers->capacity};
}

static bool put_view(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                     uint32_t index)
{
    const struct msg_views *list = context;
    return wire_put_element(stream, field, list->items[index]);
}

static int take_value(void *context, struct bytes value)
{
    struct msg_views *list = context;
    if (list->count == SNAPSHOT_REQUEST_KEYS_MAX || value.size > VALUE_BYTES_MAX) {
        return ERR_TOO_LARGE;
    }
    msg_views_add(list, value);
    return 0;
}

static int take_key(void *context, struct bytes key)
{
    if (key.size > KEY_BYTES_MAX) {
        return ERR_TOO_LARGE;
    }
    return key.size == 0 ? ERR_INVALID : take_value(context, key);
}

/* ---- the request ---- */

void msg_snapshot_request_encode(const struct msg_snapshot_request *message, struct buf *out)
{
    shardkv_v1_SnapshotRequest pb = shardkv_v1_SnapshotRequest_init_zero;
    struct wire_numbers_out numbers[3];
    struct wire_parts keys;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.step = (shardkv_v1_SnapshotStep)message->step;
    pb.id = message->id;
    pb.pause_ms = message->pause_ms;
    pb.observation = message->observation;
    pb.pin = message->pin;
    pb.linearizable = message->linearizable;
    pb.defer_ms = message->defer_ms;
    pb.key_count = message->key_count;
    pb.key_offset = message->key_offset;
    pb.keep = message->keep;
    pb.ranges_checksum = message->ranges_checksum;
    pb.moment = message->moment;
    put_numbers(&pb.shards, &numbers[0], &message->shards);
    put_numbers(&pb.coordinators, &numbers[1], &message->coordinators);
    put_numbers(&pb.known_versions, &numbers[2], &message->known_versions);
    wire_put_parts(&pb.keys, &keys, message->keys.count, put_view, &message->keys);
    wire_put_bytes(&pb.prefix, &message->prefix);
    wire_put_bytes(&pb.after_key, &message->after_key);
    wire_put_bytes(&pb.before_key, &message->before_key);
    wire_encode(shardkv_v1_SnapshotRequest_fields, &pb, out);
}

int msg_snapshot_request_decode(struct bytes bytes, struct msg_snapshot_request *out)
{
    shardkv_v1_SnapshotRequest pb = shardkv_v1_SnapshotRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_numbers numbers[3];
    struct wire_list keys;
    struct wire_bytes bounds[3];
    *out = (struct msg_snapshot_request){0};
    wire_bind_numbers(&pb.shards, &numbers[0], &decoder, SHARD_COUNT_MAX);
    wire_bind_numbers(&pb.coordinators, &numbers[1], &decoder, SHARD_COUNT_MAX);
    wire_bind_numbers(&pb.known_versions, &numbers[2], &decoder, SNAPSHOT_REQUEST_KEYS_MAX);
    wire_bind_list(&pb.keys, &keys, &decoder, take_key, &out->keys);
    wire_bind_bytes(&pb.prefix, &bounds[0], &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.after_key, &bounds[1], &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.before_key, &bounds[2], &decoder, KEY_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_SnapshotRequest_fields, &pb);
    out->shards = take_numbers(&numbers[0]);
    out->coordinators = take_numbers(&numbers[1]);
    out->known_versions = take_numbers(&numbers[2]);
    if (error == 0 && ((int)pb.step < SNAPSHOT_OBSERVE || (int)pb.step > SNAPSHOT_READ)) {
        error = ERR_INVALID;
    }
    if (error != 0) {
        msg_snapshot_request_deinit(out);
        return error;
    }
    msg__load_request_header(&pb.header, &out->header);
    out->step = (enum snapshot_step)pb.step;
    out->id = pb.id;
    out->pause_ms = pb.pause_ms;
    out->observation = pb.observation;
    out->pin = pb.pin;
    out->linearizable = pb.linearizable;
    out->defer_ms = pb.defer_ms;
    out->key_count = pb.key_count;
    out->key_offset = pb.key_offset;
    out->keep = pb.keep;
    out->ranges_checksum = pb.ranges_checksum;
    out->moment = pb.moment;
    out->prefix = bounds[0].view;
    out->after_key = bounds[1].view;
    out->before_key = bounds[2].view;
    return 0;
}

void msg_snapshot_request_deinit(struct msg_snapshot_request *message)
{
    free(message->shards.items);
    free(message->coordinators.items);
    free(message->keys.items);
    free(message->known_versions.items);
    *message = (struct msg_snapshot_request){0};
}

/* ---- the response ---- */

void msg_snapshot_response_encode(const struct msg_snapshot_response *message, struct buf *out)
{
    shardkv_v1_SnapshotResponse pb = shardkv_v1_SnapshotResponse_init_zero;
    struct msg__response_out header;
    struct wire_numbers_out numbers[3];
    struct wire_parts values;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.observation = message->observation;
    pb.conflict = message->conflict;
    pb.map_version = message->map_version;
    pb.prefix_version = message->prefix_version;
    pb.moment = message->moment;
    pb.linearizable = message->linearizable;
    put_numbers(&pb.prepared, &numbers[0], &message->prepared);
    put_numbers(&pb.decided, &numbers[1], &message->decided);
    put_numbers(&pb.versions, &numbers[2], &message->versions);
    wire_put_parts(&pb.values, &values, message->values.count, put_view, &message->values);
    wire_encode(shardkv_v1_SnapshotResponse_fields, &pb, out);
}

int msg_snapshot_response_decode(struct bytes bytes, struct msg_snapshot_response *out)
{
    shardkv_v1_SnapshotResponse pb = shardkv_v1_SnapshotResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_numbers numbers[3];
    struct wire_list values;
    *out = (struct msg_snapshot_response){0};
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_numbers(&pb.prepared, &numbers[0], &decoder,
                      SNAPSHOT_TXNS_MAX * SNAPSHOT_PREPARED_WIDTH);
    wire_bind_numbers(&pb.decided, &numbers[1], &decoder,
                      SNAPSHOT_TXNS_MAX * SNAPSHOT_DECIDED_WIDTH);
    wire_bind_numbers(&pb.versions, &numbers[2], &decoder, SHARD_COUNT_MAX);
    wire_bind_list(&pb.values, &values, &decoder, take_value, &out->values);
    int error = wire_decode(&decoder, shardkv_v1_SnapshotResponse_fields, &pb);
    out->prepared = take_numbers(&numbers[0]);
    out->decided = take_numbers(&numbers[1]);
    out->versions = take_numbers(&numbers[2]);
    if (error == 0 && (out->prepared.count % SNAPSHOT_PREPARED_WIDTH != 0 ||
                       out->decided.count % SNAPSHOT_DECIDED_WIDTH != 0)) {
        error = ERR_PROTOCOL;
    }
    if (error != 0) {
        msg_snapshot_response_deinit(out);
        return error;
    }
    msg__load_response_header(&pb.header, &out->header);
    out->observation = pb.observation;
    out->conflict = pb.conflict;
    out->map_version = pb.map_version;
    out->prefix_version = pb.prefix_version;
    out->moment = pb.moment;
    out->linearizable = pb.linearizable;
    return 0;
}

void msg_snapshot_response_deinit(struct msg_snapshot_response *message)
{
    free(message->prepared.items);
    free(message->decided.items);
    free(message->versions.items);
    free(message->values.items);
    *message = (struct msg_snapshot_response){0};
}
