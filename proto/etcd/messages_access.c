/* See messages_access.h. */
#include "proto/etcd/messages_access.h"

#include "proto/etcd/rows.h"
#include "proto/messages/messages_parts.h"

void msg_etcd_access_request_encode(const struct msg_etcd_access_request *message, struct buf *out)
{
    shardkv_v1_EtcdAccessRequest pb = shardkv_v1_EtcdAccessRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_bytes(&pb.default_keyspace, &message->default_keyspace);
    wire_put_bytes(&pb.clients, &message->clients);
    wire_encode(shardkv_v1_EtcdAccessRequest_fields, &pb, out);
}

int msg_etcd_access_request_decode(struct bytes bytes, struct msg_etcd_access_request *out)
{
    shardkv_v1_EtcdAccessRequest pb = shardkv_v1_EtcdAccessRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes keyspace;
    struct wire_bytes clients;
    *out = (struct msg_etcd_access_request){0};
    wire_bind_bytes(&pb.default_keyspace, &keyspace, &decoder, ETCD_NAME_BYTES_MAX);
    wire_bind_bytes(&pb.clients, &clients, &decoder, ETCD_ACCESS_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_EtcdAccessRequest_fields, &pb);
    if (error == 0) {
        msg__load_request_header(&pb.header, &out->header);
        out->default_keyspace = keyspace.view;
        out->clients = clients.view;
    }
    return error;
}

void msg_etcd_access_response_encode(const struct msg_etcd_access_response *message,
                                     struct buf *out)
{
    shardkv_v1_EtcdAccessResponse pb = shardkv_v1_EtcdAccessResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    wire_put_bytes(&pb.verdicts, &message->verdicts);
    wire_encode(shardkv_v1_EtcdAccessResponse_fields, &pb, out);
}

int msg_etcd_access_response_decode(struct bytes bytes, struct msg_etcd_access_response *out)
{
    shardkv_v1_EtcdAccessResponse pb = shardkv_v1_EtcdAccessResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_bytes verdicts;
    *out = (struct msg_etcd_access_response){0};
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_bytes(&pb.verdicts, &verdicts, &decoder, ETCD_ACCESS_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_EtcdAccessResponse_fields, &pb);
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->verdicts = verdicts.view;
    }
    return error;
}
