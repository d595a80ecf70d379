/* JsonRequest and JsonResponse of shardkv.proto. The rules of messages.h apply. The JSON text is
 * not parsed here. */
#ifndef PROTO_MESSAGES_JSON_H
#define PROTO_MESSAGES_JSON_H

#include "proto/messages/messages.h"

enum { JSON_REQUEST_BYTES_MAX = 64 * 1024, JSON_MAC_BYTES_MAX = 64 };

struct msg_json_request {
    struct msg_request_header header;
    struct bytes json;
    struct bytes mac;
};
struct msg_json_response {
    struct msg_response_header header;
    struct bytes json;
    struct bytes mac;
};

void msg_json_request_encode(const struct msg_json_request *message, struct buf *out);
int msg_json_request_decode(struct bytes bytes, struct msg_json_request *out) MUST_USE;
int msg_json_request_decode_up_to(struct bytes bytes, size_t json_bytes_max,
                                  struct msg_json_request *out) MUST_USE;
void msg_json_response_encode(const struct msg_json_response *message, struct buf *out);
int msg_json_response_decode(struct bytes bytes, struct msg_json_response *out) MUST_USE;

#endif
