/* Kv.Watch's messages: see messages.h.
 *
 * Thread: any; no state. Keys and values of a decoded response are views into its bytes; its arrays are its own. */
#include "proto/messages/messages_parts.h"

#include "base/assert.h"
#include "proto/keys/redis_event_keys.h"
#include "proto/ranges/change_marker.h"
#include <stdlib.h>

static_assert((int)WATCH_KEY == (int)shardkv_v1_WatchKeysRequest_What_KEY &&
                  (int)WATCH_PREFIX == (int)shardkv_v1_WatchKeysRequest_What_PREFIX &&
                  (int)WATCH_TAG == (int)shardkv_v1_WatchKeysRequest_What_TAG,
              "the same numbers");
static_assert((int)KEY_PUT == (int)shardkv_v1_KeyChange_Kind_PUT &&
                  (int)KEY_DELETE == (int)shardkv_v1_KeyChange_Kind_DELETE &&
                  (int)KEY_EXPIRED == (int)shardkv_v1_KeyChange_Kind_EXPIRED &&
                  (int)KEY_MARKER == (int)shardkv_v1_KeyChange_Kind_MARKER,
              "the same numbers");

enum { PROGRESS_BYTES_MAX = SHARD_COUNT_MAX * (3 + 10) }; /* two varints for each shard */

void msg_watch_keys_request_encode(const struct msg_watch_keys_request *message, struct buf *out)
{
    shardkv_v1_WatchKeysRequest pb = shardkv_v1_WatchKeysRequest_init_zero;
    pb.cluster_id = message->cluster_id;
    pb.instance_id = message->instance_id;
    pb.watch_id = message->watch_id;
    pb.shard = message->shard;
    pb.what = (shardkv_v1_WatchKeysRequest_What)message->what;
    wire_put_bytes(&pb.name, &message->name);
    pb.resume = message->resume;
    pb.after = message->after;
    pb.cancel = message->cancel;
    pb.positions = message->positions;
    wire_put_bytes(&pb.progress, &message->progress);
    pb.follows_ranges = message->follows_ranges;
    pb.reader_id = message->reader_id;
    pb.filter = (shardkv_v1_WatchKeysRequest_Filter)message->filter;
    wire_encode(shardkv_v1_WatchKeysRequest_fields, &pb, out);
}

int msg_watch_keys_request_decode(struct bytes bytes, struct msg_watch_keys_request *out)
{
    shardkv_v1_WatchKeysRequest pb = shardkv_v1_WatchKeysRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes name;
    struct wire_bytes progress;
    wire_bind_bytes(&pb.name, &name, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.progress, &progress, &decoder, PROGRESS_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_WatchKeysRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    unsigned what = (unsigned)pb.what;
    bool names = name.view.size > 0 || what == WATCH_PREFIX || pb.cancel || pb.positions;
    if ((pb.watch_id == 0) != pb.positions || what > WATCH_TAG || !names ||
        (unsigned)pb.filter > WATCH_FILTER_REDIS_EVENTS) {
        return ERR_INVALID;
    }
    *out = (struct msg_watch_keys_request){.cluster_id = pb.cluster_id,
                                           .instance_id = pb.instance_id,
                                           .watch_id = pb.watch_id,
                                           .shard = pb.shard,
                                           .what = (enum watch_what)what,
                                           .name = name.view,
                                           .resume = pb.resume,
                                           .after = pb.after,
                                           .cancel = pb.cancel,
                                           .positions = pb.positions,
                                           .progress = progress.view,
                                           .filter = (uint32_t)pb.filter,
                                           .follows_ranges = pb.follows_ranges,
                                           .reader_id = pb.reader_id};
    return 0;
}

/* ---- the response ---- */

static bool write_change(pb_ostream_t *stream, const struct msg_key_change *change)
{
    const struct wire_numbers_out ids = {change->watch_count, change->watch_ids};
    return wire_write_numbers(stream, shardkv_v1_KeyChange_watch_ids_tag, &ids) &&
           wire_write_number(stream, shardkv_v1_KeyChange_kind_tag, change->kind) &&
           wire_write_number(stream, shardkv_v1_KeyChange_number_tag, change->number) &&
           wire_write_bytes(stream, shardkv_v1_KeyChange_key_tag, change->key) &&
           wire_write_bytes(stream, shardkv_v1_KeyChange_value_tag, change->value) &&
           wire_write_number(stream, shardkv_v1_KeyChange_time_ms_tag, change->time_ms) &&
           wire_write_number(stream, shardkv_v1_KeyChange_ttl_ms_tag, change->ttl_ms) &&
           wire_write_number(stream, shardkv_v1_KeyChange_txn_tag, change->txn) &&
           wire_write_number(stream, shardkv_v1_KeyChange_locked_ms_tag, change->locked_ms) &&
           wire_write_number(stream, shardkv_v1_KeyChange_term_tag, change->stamp.term) &&
           wire_write_number(stream, shardkv_v1_KeyChange_log_time_us_tag, change->stamp.time_us);
}

static bool put_change(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                       uint32_t index)
{
    const struct msg_watch_keys_response *message = context;
    const struct msg_key_change *change = &message->changes[index];
    pb_ostream_t sizing = PB_OSTREAM_SIZING;
    return write_change(&sizing, change) && pb_encode_tag_for_field(stream, field) &&
           pb_encode_varint(stream, sizing.bytes_written) && write_change(stream, change);
}

static bool put_told(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                     uint32_t index)
{
    const struct msg_watch_keys_response *message = context;
    shardkv_v1_ShardPosition pb = shardkv_v1_ShardPosition_init_zero;
    pb.shard = message->told[index].shard;
    pb.after = message->told[index].after;
    return wire_put_message(stream, field, shardkv_v1_ShardPosition_fields, &pb);
}

void msg_watch_keys_response_encode(const struct msg_watch_keys_response *message, struct buf *out)
{
    ASSERT_CMP(message->change_count, <=, WATCH_CHANGES_MAX);
    shardkv_v1_WatchKeysResponse pb = shardkv_v1_WatchKeysResponse_init_zero;
    struct msg__response_out header;
    struct wire_parts changes;
    struct wire_parts told;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.watch_id = message->watch_id;
    pb.after = message->after;
    pb.lost = message->lost;
    pb.next_group = message->next_group;
    pb.positions = message->positions;
    pb.time_ms = message->time_ms;
    pb.prepared = message->prepared;
    pb.newest = message->newest;
    wire_put_bytes(&pb.range_start, &message->range.start);
    wire_put_bytes(&pb.range_end, &message->range.end);
    pb.prefix_version = message->prefix_version;
    pb.map_view = message->map_view;
    pb.shard_count = message->shard_count;
    wire_put_parts(&pb.changes, &changes, message->change_count, put_change, message);
    wire_put_parts(&pb.told, &told, message->told_count, put_told, message);
    wire_encode(shardkv_v1_WatchKeysResponse_fields, &pb, out);
}

struct changes_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct msg_key_change */
};

static int take_change(void *context, struct bytes element)
{
    struct changes_in *in = context;
    int error = wire_array_grow(&in->items, &in->capacity, in->count, WATCH_CHANGES_MAX,
                                sizeof(struct msg_key_change));
    if (error != 0) {
        return error;
    }
    shardkv_v1_KeyChange pb = shardkv_v1_KeyChange_init_zero;
    struct wire_decoder decoder = {.input = element};
    struct wire_numbers ids;
    struct wire_bytes key;
    struct wire_bytes value;
    wire_bind_numbers(&pb.watch_ids, &ids, &decoder, WATCHES_MAX);
    wire_bind_bytes(&pb.key, &key, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.value, &value, &decoder, VALUE_BYTES_MAX);
    error = wire_decode(&decoder, shardkv_v1_KeyChange_fields, &pb);
    unsigned kind = (unsigned)pb.kind;
    struct change_marker marker;
    bool is_known = kind == KEY_MARKER
                        ? change_marker_decode(pb.number, key.view, value.view, &marker)
                        : kind >= KEY_PUT && kind <= KEY_EXPIRED;
    if (error == 0 && (key.view.size == 0 || !is_known)) {
        error = ERR_INVALID;
    }
    if (error != 0) {
        free(ids.items);
        return error;
    }
    struct msg_key_change *changes = in->items;
    changes[in->count++] = (struct msg_key_change){.watch_count = ids.count,
                                                   .watch_ids = ids.items,
                                                   .kind = (enum key_change_kind)kind,
                                                   .number = pb.number,
                                                   .key = key.view,
                                                   .value = value.view,
                                                   .txn = pb.txn,
                                                   .stamp = {pb.term, pb.log_time_us},
                                                   .locked_ms = pb.locked_ms,
                                                   .time_ms = pb.time_ms,
                                                   .ttl_ms = pb.ttl_ms};
    return 0;
}

struct told_in {
    uint32_t count;
    uint32_t capacity;
    void *items; /* struct msg_shard_position */
};

static int take_told(void *context, struct bytes element)
{
    struct told_in *in = context;
    int error = wire_array_grow(&in->items, &in->capacity, in->count, SHARD_COUNT_MAX,
                                sizeof(struct msg_shard_position));
    if (error != 0) {
        return error;
    }
    shardkv_v1_ShardPosition pb = shardkv_v1_ShardPosition_init_zero;
    struct wire_decoder decoder = {.input = element};
    error = wire_decode(&decoder, shardkv_v1_ShardPosition_fields, &pb);
    if (error == 0) {
        struct msg_shard_position *told = in->items;
        told[in->count++] = (struct msg_shard_position){.shard = pb.shard, .after = pb.after};
    }
    return error;
}

int msg_watch_keys_response_decode(struct bytes bytes, struct msg_watch_keys_response *out)
{
    shardkv_v1_WatchKeysResponse pb = shardkv_v1_WatchKeysResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct changes_in changes_in = {0};
    struct told_in told_in = {0};
    struct wire_list changes;
    struct wire_list told;
    struct wire_bytes start;
    struct wire_bytes end;
    wire_bind_bytes(&pb.range_start, &start, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.range_end, &end, &decoder, KEY_BYTES_MAX);
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_list(&pb.changes, &changes, &decoder, take_change, &changes_in);
    wire_bind_list(&pb.told, &told, &decoder, take_told, &told_in);
    int error = wire_decode(&decoder, shardkv_v1_WatchKeysResponse_fields, &pb);
    msg__load_response_header(&pb.header, &out->header);
    out->watch_id = pb.watch_id;
    out->after = pb.after;
    out->lost = pb.lost;
    out->next_group = pb.next_group;
    out->positions = pb.positions;
    out->time_ms = pb.time_ms;
    out->prepared = pb.prepared;
    out->newest = pb.newest;
    out->range = (struct key_interval){start.view, end.view};
    out->prefix_version = pb.prefix_version;
    out->map_view = pb.map_view;
    out->shard_count = pb.shard_count;
    error = error == 0 && pb.shard_count > SHARD_COUNT_MAX ? ERR_INVALID : error;
    out->change_count = changes_in.count;
    out->changes = changes_in.items;
    out->told_count = told_in.count;
    out->told = told_in.items;
    if (error != 0) {
        msg_watch_keys_response_deinit(out);
    }
    return error;
}

void msg_watch_keys_response_deinit(struct msg_watch_keys_response *message)
{
    for (uint32_t i = 0; i < message->change_count; i++) {
        free(message->changes[i].watch_ids);
    }
    free(message->changes);
    free(message->told);
    message->changes = NULL;
    message->told = NULL;
    message->change_count = 0;
    message->told_count = 0;
}
