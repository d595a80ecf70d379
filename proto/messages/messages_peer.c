/* The messages of peer.proto: see messages.h.
 *
 * Thread: any; no state. Raft messages and rows stay packed: they are views into the bytes. */
#include "proto/messages/messages_parts.h"
#include "proto/peer.pb.h"

#include "base/assert.h"

#include <string.h>

enum { MESSAGE_HEAD_BYTES_MAX = 1 + 10 };

/* ---- frame ---- */

static bool frame_put_message(pb_ostream_t *stream, const pb_field_t *field, const void *context,
                              uint32_t index)
{
    const struct msg_frame *frame = context;
    return wire_put_element(stream, field, frame->messages[index]);
}

void msg_frame_encode(const struct msg_frame *message, struct buf *out)
{
    ASSERT_CMP(message->message_count, <=, FRAME_MESSAGES_MAX);
    shardkv_peer_v1_Frame pb = shardkv_peer_v1_Frame_init_zero;
    struct wire_parts messages;
    pb.version = message->version;
    pb.cluster_id = message->cluster_id;
    pb.group_id = message->group_id;
    pb.from = message->from;
    pb.from_incarnation = message->from_incarnation;
    pb.to = message->to;
    pb.foundation = message->foundation;
    pb.reads = message->reads;
    pb.empty = message->empty;
    pb.to_incarnation = message->to_incarnation;
    pb.members_term = message->members_term;
    pb.members_index = message->members_index;
    pb.keeps_level = message->keeps_level;
    pb.little_room = message->little_room;
    pb.disk_exhausted = message->disk_exhausted;
    pb.apply_slow = message->apply_slow;
    pb.leader_term = message->leader_term;
    pb.log_time_ms = message->log_time_ms;
    pb.uses_tickets = message->uses_tickets;
    pb.ticket = message->ticket;
    pb.echo = message->echo;
    pb.refused_echo = message->refused_echo;
    pb.listen_port = message->listen_port;
    pb.committed_term = message->committed_term;
    pb.committed_index = message->committed_index;
    pb.committed_checksum = message->committed_checksum;
    pb.committed_members_index = message->committed_members_index;
    pb.only_voter = message->only_voter;
    pb.only_voter_since = message->only_voter_since;
    pb.last_term = message->last_term;
    pb.last_index = message->last_index;
    pb.last_checksum = message->last_checksum;
    pb.to_stored_term = message->to_stored_term;
    pb.to_stored_index = message->to_stored_index;
    pb.loss_id = message->loss_id;
    struct bytes address = wire_text_view(message->address, sizeof(message->address));
    wire_put_bytes(&pb.address, &address);
    wire_put_parts(&pb.messages, &messages, message->message_count, frame_put_message, message);
    wire_encode(shardkv_peer_v1_Frame_fields, &pb, out);
}

/* Tag and size of an element of Frame.messages. */
static size_t put_message_head(uint8_t head[MESSAGE_HEAD_BYTES_MAX], size_t size)
{
    pb_ostream_t stream = pb_ostream_from_buffer(head, MESSAGE_HEAD_BYTES_MAX);
    bool fits = pb_encode_tag(&stream, PB_WT_STRING, shardkv_peer_v1_Frame_messages_tag) &&
                pb_encode_varint(&stream, size);
    ASSERT(fits);
    return stream.bytes_written;
}

struct msg_frame_place msg_frame_begin_message(struct buf *out, size_t size_max)
{
    uint8_t head[MESSAGE_HEAD_BYTES_MAX];
    size_t head_size = put_message_head(head, size_max);
    (void)buf_reserve(out, head_size + size_max);
    struct msg_frame_place place = {.at = out->size, .head_size = head_size};
    out->size += head_size;
    return place;
}

void msg_frame_end_message(struct buf *out, struct msg_frame_place place)
{
    uint8_t head[MESSAGE_HEAD_BYTES_MAX];
    uint8_t *message = out->data + place.at + place.head_size;
    size_t size = out->size - place.at - place.head_size;
    size_t head_size = put_message_head(head, size);
    ASSERT_CMP(head_size, <=, place.head_size);
    if (head_size < place.head_size) { /* much smaller than it might have been */
        memmove(out->data + place.at + head_size, message, size);
        out->size -= place.head_size - head_size;
    }
    memcpy(out->data + place.at, head, head_size);
}

static void append_number(struct buf *frame, pb_wire_type_t type, uint32_t tag, uint64_t value)
{
    uint8_t field[5 + 10];
    pb_ostream_t stream = pb_ostream_from_buffer(field, sizeof(field));
    bool fits = pb_encode_tag(&stream, type, tag) &&
                (type == PB_WT_VARINT ? pb_encode_varint(&stream, value)
                                      : pb_encode_fixed64(&stream, &value));
    ASSERT(fits);
    buf_append(frame, field, stream.bytes_written);
}

void msg_frame_append_echoes(struct buf *frame, uint64_t echo, uint64_t refused_echo)
{
    append_number(frame, PB_WT_VARINT, shardkv_peer_v1_Frame_uses_tickets_tag, 1);
    append_number(frame, PB_WT_64BIT, shardkv_peer_v1_Frame_echo_tag, echo);
    append_number(frame, PB_WT_64BIT, shardkv_peer_v1_Frame_refused_echo_tag, refused_echo);
}

void msg_frame_append_ticket(struct buf *frame, uint64_t ticket)
{
    append_number(frame, PB_WT_64BIT, shardkv_peer_v1_Frame_ticket_tag, ticket);
}

static int frame_take_message(void *context, struct bytes element)
{
    struct msg_frame *frame = context;
    if (frame->message_count == FRAME_MESSAGES_MAX) {
        return ERR_TOO_LARGE;
    }
    frame->messages[frame->message_count++] = element;
    return 0;
}

int msg_frame_decode(struct bytes bytes, struct msg_frame *out)
{
    shardkv_peer_v1_Frame pb = shardkv_peer_v1_Frame_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_list messages;
    struct wire_text address;
    out->message_count = 0;
    out->address[0] = '\0';
    wire_bind_text(&pb.address, &address, &decoder, WIRE_ADDRESS, out->address,
                   sizeof(out->address));
    wire_bind_list(&pb.messages, &messages, &decoder, frame_take_message, out);
    int error = wire_decode(&decoder, shardkv_peer_v1_Frame_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->version = pb.version;
    out->cluster_id = pb.cluster_id;
    out->group_id = pb.group_id;
    out->from = pb.from;
    out->from_incarnation = pb.from_incarnation;
    out->to = pb.to;
    out->foundation = pb.foundation;
    out->reads = pb.reads;
    out->empty = pb.empty;
    out->to_incarnation = pb.to_incarnation;
    out->members_term = pb.members_term;
    out->members_index = pb.members_index;
    out->keeps_level = pb.keeps_level;
    out->little_room = pb.little_room;
    out->disk_exhausted = pb.disk_exhausted;
    out->apply_slow = pb.apply_slow;
    out->leader_term = pb.leader_term;
    out->log_time_ms = pb.log_time_ms;
    out->uses_tickets = pb.uses_tickets;
    out->ticket = pb.ticket;
    out->echo = pb.echo;
    out->refused_echo = pb.refused_echo;
    out->listen_port = pb.listen_port;
    out->committed_term = pb.committed_term;
    out->committed_index = pb.committed_index;
    out->committed_checksum = pb.committed_checksum;
    out->committed_members_index = pb.committed_members_index;
    out->only_voter = pb.only_voter;
    out->only_voter_since = pb.only_voter_since;
    out->last_term = pb.last_term;
    out->last_index = pb.last_index;
    out->last_checksum = pb.last_checksum;
    out->to_stored_term = pb.to_stored_term;
    out->to_stored_index = pb.to_stored_index;
    out->loss_id = pb.loss_id;
    return 0;
}

/* ---- moves ---- */

static void put_move(shardkv_peer_v1_MoveRequest *pb, const struct msg_peer_move_request *message)
{
    pb->cluster_id = message->cluster_id;
    pb->shard = message->shard;
    pb->config_number = message->config_number;
    pb->from_group = message->from_group;
    pb->to_group = message->to_group;
    pb->mark_index = message->mark_index;
    pb->live = message->live;
    pb->rows_end = message->rows_end;
    pb->parts = message->parts;
    pb->requests = message->requests;
    pb->large_txns = message->large_txns;
    pb->forget = message->forget;
    pb->hurry = message->hurry;
}

static int load_move(const shardkv_peer_v1_MoveRequest *pb, struct msg_peer_move_request *out)
{
    if (pb->shard >= SHARD_COUNT_MAX) {
        return ERR_PROTOCOL;
    }
    out->cluster_id = pb->cluster_id;
    out->shard = pb->shard;
    out->config_number = pb->config_number;
    out->from_group = pb->from_group;
    out->to_group = pb->to_group;
    out->mark_index = pb->mark_index;
    out->live = pb->live;
    out->rows_end = pb->rows_end;
    out->parts = pb->parts;
    out->requests = pb->requests;
    out->large_txns = pb->large_txns;
    out->forget = pb->forget;
    out->hurry = pb->hurry;
    return 0;
}

void msg_peer_move_request_encode(const struct msg_peer_move_request *message, struct buf *out)
{
    shardkv_peer_v1_MoveRequest pb = shardkv_peer_v1_MoveRequest_init_zero;
    put_move(&pb, message);
    wire_encode(shardkv_peer_v1_MoveRequest_fields, &pb, out);
}

int msg_peer_move_request_decode(struct bytes bytes, struct msg_peer_move_request *out)
{
    shardkv_peer_v1_MoveRequest pb = shardkv_peer_v1_MoveRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_peer_v1_MoveRequest_fields, &pb);
    return error == 0 ? load_move(&pb, out) : error;
}

void msg_peer_move_response_encode(const struct msg_peer_move_response *message, struct buf *out)
{
    shardkv_peer_v1_MoveResponse pb = shardkv_peer_v1_MoveResponse_init_zero;
    struct msg__text_out text;
    struct bytes leader_address =
        wire_text_view(message->leader_address, sizeof(message->leader_address));
    pb.code = err_to_wire(message->error);
    msg__put_text(&pb.message, &text, message->message, sizeof(message->message));
    wire_put_bytes(&pb.leader_address, &leader_address);
    pb.rows = message->rows;
    pb.bytes = message->bytes;
    pb.checksum = message->checksum;
    pb.live = message->live;
    pb.after_change = message->after_change;
    pb.waited_ms = message->waited_ms;
    pb.shard_time_ms = message->shard_time_ms;
    pb.has_history = message->has_history;
    pb.sample_state = message->sample.state;
    pb.sample_rows = message->sample.sums.rows;
    pb.sample_checksum = message->sample.sums.checksum;
    wire_encode(shardkv_peer_v1_MoveResponse_fields, &pb, out);
}

int msg_peer_move_response_decode(struct bytes bytes, struct msg_peer_move_response *out)
{
    shardkv_peer_v1_MoveResponse pb = shardkv_peer_v1_MoveResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_text text;
    struct wire_text leader_address;
    wire_bind_text(&pb.message, &text, &decoder, WIRE_TEXT, out->message, sizeof(out->message));
    wire_bind_text(&pb.leader_address, &leader_address, &decoder, WIRE_ADDRESS, out->leader_address,
                   sizeof(out->leader_address));
    int error = wire_decode(&decoder, shardkv_peer_v1_MoveResponse_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->error = err_from_wire(pb.code);
    out->rows = pb.rows;
    out->bytes = pb.bytes;
    out->checksum = pb.checksum;
    out->live = pb.live;
    out->after_change = pb.after_change;
    out->waited_ms = pb.waited_ms;
    out->shard_time_ms = pb.shard_time_ms;
    out->has_history = pb.has_history;
    out->sample = (struct key_sample){0};
    if (pb.sample_state == KEY_SAMPLE_TRACKED || pb.sample_state == KEY_SAMPLE_MISMATCH) {
        out->sample.state = (enum key_sample_state)pb.sample_state;
        out->sample.sums = (struct sample_sums){pb.sample_rows, pb.sample_checksum};
    }
    return 0;
}

void msg_peer_read_request_encode(const struct msg_peer_read_request *message, struct buf *out)
{
    shardkv_peer_v1_MoveReadRequest pb = shardkv_peer_v1_MoveReadRequest_init_zero;
    pb.has_move = true;
    put_move(&pb.move, &message->move);
    wire_put_bytes(&pb.after_row, &message->after_row);
    pb.bytes_max = message->bytes_max;
    pb.after_change = message->after_change;
    pb.brakes = message->brakes;
    wire_encode(shardkv_peer_v1_MoveReadRequest_fields, &pb, out);
}

int msg_peer_read_request_decode(struct bytes bytes, struct msg_peer_read_request *out)
{
    shardkv_peer_v1_MoveReadRequest pb = shardkv_peer_v1_MoveReadRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes after_row;
    wire_bind_bytes(&pb.after_row, &after_row, &decoder, MOVE_ROW_KEY_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_peer_v1_MoveReadRequest_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->after_row = after_row.view;
    out->bytes_max = pb.bytes_max;
    out->after_change = pb.after_change;
    out->brakes = pb.brakes;
    return load_move(&pb.move, &out->move);
}

void msg_peer_read_response_encode(const struct msg_peer_read_response *message, struct buf *out)
{
    ASSERT_CMP(message->rows.size, <=, MOVE_ROWS_BYTES_MAX);
    ASSERT_CMP(message->last_row.size, <=, MOVE_ROW_KEY_BYTES_MAX);
    shardkv_peer_v1_MoveReadResponse pb = shardkv_peer_v1_MoveReadResponse_init_zero;
    struct msg__text_out text;
    struct bytes leader_address =
        wire_text_view(message->leader_address, sizeof(message->leader_address));
    pb.code = err_to_wire(message->error);
    msg__put_text(&pb.message, &text, message->message, sizeof(message->message));
    wire_put_bytes(&pb.leader_address, &leader_address);
    wire_put_bytes(&pb.rows, &message->rows);
    pb.rows_crc32c = message->rows_crc32c;
    wire_put_bytes(&pb.last_row, &message->last_row);
    pb.end = message->end;
    pb.to_change = message->to_change;
    pb.frozen = message->frozen;
    pb.strained = message->strained;
    pb.write_bytes_per_s = message->write_bytes_per_s;
    pb.has_history = message->has_history;
    wire_encode(shardkv_peer_v1_MoveReadResponse_fields, &pb, out);
}

int msg_peer_read_response_decode(struct bytes bytes, struct msg_peer_read_response *out)
{
    shardkv_peer_v1_MoveReadResponse pb = shardkv_peer_v1_MoveReadResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_text text;
    struct wire_text leader_address;
    struct wire_bytes rows;
    struct wire_bytes last_row;
    wire_bind_text(&pb.message, &text, &decoder, WIRE_TEXT, out->message, sizeof(out->message));
    wire_bind_text(&pb.leader_address, &leader_address, &decoder, WIRE_ADDRESS, out->leader_address,
                   sizeof(out->leader_address));
    wire_bind_bytes(&pb.rows, &rows, &decoder, MOVE_ROWS_BYTES_MAX);
    wire_bind_bytes(&pb.last_row, &last_row, &decoder, MOVE_ROW_KEY_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_peer_v1_MoveReadResponse_fields, &pb);
    if (error != 0) {
        return error;
    }
    out->error = err_from_wire(pb.code);
    out->rows = rows.view;
    out->rows_crc32c = pb.rows_crc32c;
    out->last_row = last_row.view;
    out->end = pb.end;
    out->to_change = pb.to_change;
    out->frozen = pb.frozen;
    out->strained = pb.strained;
    out->write_bytes_per_s = pb.write_bytes_per_s;
    out->has_history = pb.has_history;
    return 0;
}
