/* See messages_api_streams.h. */
#include "proto/messages/messages_api_streams.h"

#include "base/assert.h"
#include "proto/messages/wire.h"
#include "proto/shardkv_api.pb.h"

static_assert(shardkv_api_v1_ScanResponse_entries_tag == 1, "one encoder serves these responses");
static_assert(shardkv_api_v1_SnapshotReadResponse_entries_tag == 1, "as above");
static_assert(shardkv_api_v1_InteractResponse_entries_tag == 1, "as above");

static int take_view(void *context, struct bytes element)
{
    *(struct bytes *)context = element;
    return 0;
}

int msg_api_scan_decode(struct bytes input, struct msg_api_scan *out)
{
    shardkv_api_v1_ScanRequest pb = shardkv_api_v1_ScanRequest_init_zero;
    struct wire_decoder decoder = {.input = input};
    struct wire_list views[5];
    *out = (struct msg_api_scan){0};
    wire_bind_list(&pb.prefix, &views[0], &decoder, take_view, &out->prefix);
    wire_bind_list(&pb.start, &views[1], &decoder, take_view, &out->start);
    wire_bind_list(&pb.end, &views[2], &decoder, take_view, &out->end);
    wire_bind_list(&pb.tag, &views[3], &decoder, take_view, &out->tag);
    wire_bind_list(&pb.cursor, &views[4], &decoder, take_view, &out->cursor);
    int error = wire_decode(&decoder, shardkv_api_v1_ScanRequest_fields, &pb);
    out->limit = pb.limit;
    out->keys_only = pb.keys_only;
    out->reverse = pb.reverse;
    out->consistent = pb.consistent;
    return error;
}

int msg_api_watch_decode(struct bytes input, struct msg_api_watch *out)
{
    shardkv_api_v1_WatchRequest pb = shardkv_api_v1_WatchRequest_init_zero;
    struct wire_decoder decoder = {.input = input};
    struct wire_list views[4];
    *out = (struct msg_api_watch){0};
    wire_bind_list(&pb.key, &views[0], &decoder, take_view, &out->key);
    wire_bind_list(&pb.prefix, &views[1], &decoder, take_view, &out->prefix);
    wire_bind_list(&pb.tag, &views[2], &decoder, take_view, &out->tag);
    wire_bind_list(&pb.resume_token, &views[3], &decoder, take_view, &out->resume_token);
    return wire_decode(&decoder, shardkv_api_v1_WatchRequest_fields, &pb);
}

int msg_api_delete_range_decode(struct bytes input, struct msg_api_delete_range *out)
{
    shardkv_api_v1_DeleteRangeRequest pb = shardkv_api_v1_DeleteRangeRequest_init_zero;
    struct wire_decoder decoder = {.input = input};
    struct wire_list views[3];
    *out = (struct msg_api_delete_range){0};
    wire_bind_list(&pb.prefix, &views[0], &decoder, take_view, &out->prefix);
    wire_bind_list(&pb.start, &views[1], &decoder, take_view, &out->start);
    wire_bind_list(&pb.end, &views[2], &decoder, take_view, &out->end);
    int error = wire_decode(&decoder, shardkv_api_v1_DeleteRangeRequest_fields, &pb);
    out->all = pb.all;
    out->skip_count = pb.skip_count;
    return error;
}

int msg_api_snapshot_decode(struct bytes input, int (*take)(void *context, struct bytes key),
                            void *context)
{
    shardkv_api_v1_SnapshotReadRequest pb = shardkv_api_v1_SnapshotReadRequest_init_zero;
    struct wire_decoder decoder = {.input = input};
    struct wire_list keys;
    wire_bind_list(&pb.keys, &keys, &decoder, take, context);
    return wire_decode(&decoder, shardkv_api_v1_SnapshotReadRequest_fields, &pb);
}

static bool put_entry(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                      uint32_t index)
{
    const struct msg_api_entry *entry = (const struct msg_api_entry *)context + index;
    shardkv_api_v1_Entry pb = {.version = entry->version, .ttl_ms = entry->ttl_ms};
    wire_put_bytes(&pb.key, &entry->key);
    wire_put_bytes(&pb.value, &entry->value);
    return wire_put_message(stream, field, shardkv_api_v1_Entry_fields, &pb);
}

void msg_api_add_entry(const struct msg_api_entry *entry, struct buf *out)
{
    shardkv_api_v1_ScanResponse pb = shardkv_api_v1_ScanResponse_init_zero;
    struct wire_parts entries;
    wire_put_parts(&pb.entries, &entries, 1, put_entry, entry);
    wire_encode(shardkv_api_v1_ScanResponse_fields, &pb, out);
}

void msg_api_scan_finish(struct bytes cursor, bool unchanged, struct buf *out)
{
    shardkv_api_v1_ScanResponse pb = {.unchanged = unchanged};
    wire_put_bytes(&pb.cursor, &cursor);
    wire_encode(shardkv_api_v1_ScanResponse_fields, &pb, out);
}

void msg_api_add_ticket(struct bytes ticket, struct buf *out)
{
    shardkv_api_v1_InteractResponse pb = shardkv_api_v1_InteractResponse_init_zero;
    wire_put_bytes(&pb.ticket, &ticket);
    wire_encode(shardkv_api_v1_InteractResponse_fields, &pb, out);
}

void msg_api_interact_finish(enum msg_api_tx_state state, bool more, struct buf *out)
{
    const shardkv_api_v1_InteractResponse pb = {
        .state = (shardkv_api_v1_InteractResponse_State)state, .more = more};
    wire_encode(shardkv_api_v1_InteractResponse_fields, &pb, out);
}

static bool put_event(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                      uint32_t index)
{
    const struct msg_api_event *event = (const struct msg_api_event *)context + index;
    shardkv_api_v1_Event pb = {.type = (shardkv_api_v1_Event_Type)event->type,
                               .version = event->entry.version,
                               .ttl_ms = event->entry.ttl_ms,
                               .time_ms = event->time_ms};
    wire_put_bytes(&pb.key, &event->entry.key);
    wire_put_bytes(&pb.value, &event->entry.value);
    return wire_put_message(stream, field, shardkv_api_v1_Event_fields, &pb);
}

void msg_api_add_event(const struct msg_api_event *event, struct buf *out)
{
    shardkv_api_v1_WatchResponse pb = shardkv_api_v1_WatchResponse_init_zero;
    struct wire_parts events;
    wire_put_parts(&pb.events, &events, 1, put_event, event);
    wire_encode(shardkv_api_v1_WatchResponse_fields, &pb, out);
}

void msg_api_watch_finish(enum msg_api_watch_type type, struct bytes resume_token,
                          const char *message, struct buf *out)
{
    shardkv_api_v1_WatchResponse pb = {.type = (shardkv_api_v1_WatchResponse_Type)type};
    const struct bytes text = bytes_of_string(message);
    wire_put_bytes(&pb.resume_token, &resume_token);
    wire_put_bytes(&pb.message, &text);
    wire_encode(shardkv_api_v1_WatchResponse_fields, &pb, out);
}

void msg_api_progress_encode(uint64_t deleted, bool done, struct buf *out)
{
    const shardkv_api_v1_DeleteRangeResponse pb = {.deleted = deleted, .done = done};
    wire_encode(shardkv_api_v1_DeleteRangeResponse_fields, &pb, out);
}
