/* See messages_compact.h. */
#include "proto/messages/messages_compact.h"

#include "proto/messages/messages_parts.h"

void msg_compact_request_encode(const struct msg_compact_request *message, struct buf *out)
{
    shardkv_v1_CompactRequest pb = {.cluster_id = message->cluster_id, .ticket = message->ticket};
    wire_encode(shardkv_v1_CompactRequest_fields, &pb, out);
}

int msg_compact_request_decode(struct bytes bytes, struct msg_compact_request *out)
{
    shardkv_v1_CompactRequest pb = shardkv_v1_CompactRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    int error = wire_decode(&decoder, shardkv_v1_CompactRequest_fields, &pb);
    *out = (struct msg_compact_request){.cluster_id = pb.cluster_id, .ticket = pb.ticket};
    return error;
}

void msg_compact_response_encode(const struct msg_compact_response *message, struct buf *out)
{
    shardkv_v1_CompactResponse pb = shardkv_v1_CompactResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    pb.ticket = message->ticket;
    pb.done = message->done;
    pb.bytes_before = message->bytes_before;
    pb.bytes_after = message->bytes_after;
    pb.pinned = message->pinned;
    wire_encode(shardkv_v1_CompactResponse_fields, &pb, out);
}

int msg_compact_response_decode(struct bytes bytes, struct msg_compact_response *out)
{
    shardkv_v1_CompactResponse pb = shardkv_v1_CompactResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    int error = wire_decode(&decoder, shardkv_v1_CompactResponse_fields, &pb);
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->ticket = pb.ticket;
        out->done = pb.done;
        out->bytes_before = pb.bytes_before;
        out->bytes_after = pb.bytes_after;
        out->pinned = pb.pinned;
    }
    return error;
}
