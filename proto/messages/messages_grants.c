/* See messages_grants.h. */
#include "proto/messages/messages_grants.h"

#include "proto/messages/messages_parts.h"

#include <assert.h>
#include <string.h>

void msg_grant_request_encode(const struct msg_grant_request *message, struct buf *out)
{
    shardkv_v1_GrantRequest pb = {.names_count = (pb_size_t)message->name_count};
    static_assert(sizeof(pb.names) == sizeof(message->names), "see shardkv.options");
    memcpy(pb.names, message->names, sizeof(pb.names));
    wire_put_bytes(&pb.note, &message->note);
    wire_encode(shardkv_v1_GrantRequest_fields, &pb, out);
}

int msg_grant_request_decode(struct bytes bytes, struct msg_grant_request *out)
{
    shardkv_v1_GrantRequest pb = shardkv_v1_GrantRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes note;
    wire_bind_bytes(&pb.note, &note, &decoder, GRANT_NOTE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_GrantRequest_fields, &pb);
    out->note = note.view;
    out->name_count = error == 0 ? pb.names_count : 0;
    memcpy(out->names, pb.names, sizeof(pb.names));
    return error;
}

void msg_grant_response_encode(const struct msg_grant_response *message, struct buf *out)
{
    shardkv_v1_GrantResponse pb = {.waited = message->waited};
    wire_put_bytes(&pb.note, &message->note);
    wire_encode(shardkv_v1_GrantResponse_fields, &pb, out);
}

int msg_grant_response_decode(struct bytes bytes, struct msg_grant_response *out)
{
    shardkv_v1_GrantResponse pb = shardkv_v1_GrantResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes note;
    wire_bind_bytes(&pb.note, &note, &decoder, GRANT_NOTE_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_GrantResponse_fields, &pb);
    out->note = note.view;
    out->waited = pb.waited;
    return error;
}
