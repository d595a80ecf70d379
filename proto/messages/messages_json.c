/* See messages_json.h. */
#include "proto/messages/messages_json.h"

#include "proto/messages/messages_parts.h"

void msg_json_request_encode(const struct msg_json_request *message, struct buf *out)
{
    shardkv_v1_JsonRequest pb = shardkv_v1_JsonRequest_init_zero;
    msg__put_request_header(&pb.has_header, &pb.header, &message->header);
    wire_put_bytes(&pb.json, &message->json);
    wire_put_bytes(&pb.mac, &message->mac);
    wire_encode(shardkv_v1_JsonRequest_fields, &pb, out);
}

int msg_json_request_decode(struct bytes bytes, struct msg_json_request *out)
{
    return msg_json_request_decode_up_to(bytes, JSON_REQUEST_BYTES_MAX, out);
}

int msg_json_request_decode_up_to(struct bytes bytes, size_t json_bytes_max,
                                  struct msg_json_request *out)
{
    shardkv_v1_JsonRequest pb = shardkv_v1_JsonRequest_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct wire_bytes json;
    struct wire_bytes mac;
    wire_bind_bytes(&pb.json, &json, &decoder, json_bytes_max);
    wire_bind_bytes(&pb.mac, &mac, &decoder, JSON_MAC_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_JsonRequest_fields, &pb);
    *out = (struct msg_json_request){0};
    if (error == 0) {
        msg__load_request_header(&pb.header, &out->header);
        out->json = json.view;
        out->mac = mac.view;
    }
    return error;
}

void msg_json_response_encode(const struct msg_json_response *message, struct buf *out)
{
    shardkv_v1_JsonResponse pb = shardkv_v1_JsonResponse_init_zero;
    struct msg__response_out header;
    msg__put_response_header(&pb.has_header, &pb.header, &header, &message->header);
    wire_put_bytes(&pb.json, &message->json);
    wire_put_bytes(&pb.mac, &message->mac);
    wire_encode(shardkv_v1_JsonResponse_fields, &pb, out);
}

int msg_json_response_decode(struct bytes bytes, struct msg_json_response *out)
{
    shardkv_v1_JsonResponse pb = shardkv_v1_JsonResponse_init_zero;
    struct wire_decoder decoder = {.input = bytes};
    struct msg__response_in header;
    struct wire_bytes json;
    struct wire_bytes mac;
    msg__bind_response_header(&pb.header, &header, &decoder, &out->header);
    wire_bind_bytes(&pb.json, &json, &decoder, MESSAGE_BYTES_MAX);
    wire_bind_bytes(&pb.mac, &mac, &decoder, JSON_MAC_BYTES_MAX);
    int error = wire_decode(&decoder, shardkv_v1_JsonResponse_fields, &pb);
    if (error == 0) {
        msg__load_response_header(&pb.header, &out->header);
        out->json = json.view;
        out->mac = mac.view;
    }
    return error;
}
