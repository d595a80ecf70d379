/* Kv.Fill's messages: see messages.h. Thread: any; no state. */
#include "proto/messages/messages_parts.h"

void msg_fill_request_encode(const struct msg_fill_request *message, struct buf *out)
{
    shardkv_v1_FillRequest pb = shardkv_v1_FillRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    pb.shard = message->shard;
    pb.version_floor = message->version_floor;
    pb.version_below = message->version_below;
    pb.writer = message->writer;
    pb.rows_crc32c = message->rows_crc32c;
    wire_put_bytes(&pb.prefix, &message->prefix);
    wire_put_bytes(&pb.rows, &message->rows);
    wire_encode(shardkv_v1_FillRequest_fields, &pb, out);
}

int msg_fill_request_decode(struct bytes bytes, struct msg_fill_request *out)
{
    shardkv_v1_FillRequest pb = shardkv_v1_FillRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes prefix;
    struct wire_bytes rows;
    wire_bind_bytes(&pb.prefix, &prefix, &decoder, KEY_BYTES_MAX);
    wire_bind_bytes(&pb.rows, &rows, &decoder, MESSAGE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_FillRequest_fields, &pb);
    if (error == 0) {
        msg__load_request_header(&pb.header, &out->header);
        out->shard = pb.shard;
        out->version_floor = pb.version_floor;
        out->version_below = pb.version_below;
        out->writer = writer_from_wire(pb.writer);
        out->prefix = prefix.view;
        out->rows = rows.view;
        out->rows_crc32c = pb.rows_crc32c;
    }
    return error;
}

void msg_fill_response_encode(const struct msg_fill_response *message, struct buf *out)
{
    shardkv_v1_FillResponse pb = shardkv_v1_FillResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.same = message->same;
    pb.shard_version = message->shard_version;
    pb.version_below = message->version_below;
    wire_encode(shardkv_v1_FillResponse_fields, &pb, out);
}

int msg_fill_response_decode(struct bytes bytes, struct msg_fill_response *out)
{
    shardkv_v1_FillResponse pb = shardkv_v1_FillResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    int error = wire_decode(&decoder, shardkv_v1_FillResponse_fields, &pb);
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->same = pb.same;
        out->shard_version = pb.shard_version;
        out->version_below = pb.version_below;
    }
    return error;
}
