/* The messages of Admin.Compact; proto/shardkv.proto describes the fields. Any thread; no state. */
#ifndef PROTO_MESSAGES_COMPACT_H
#define PROTO_MESSAGES_COMPACT_H

#include "proto/messages/messages.h"

struct msg_compact_request {
    uint64_t cluster_id;
    uint64_t ticket;
};

struct msg_compact_response {
    struct msg_response_header header;
    uint64_t ticket;
    uint64_t bytes_before, bytes_after;
    bool done;
    bool pinned;
};

void msg_compact_request_encode(const struct msg_compact_request *message, struct buf *out);
int msg_compact_request_decode(struct bytes bytes, struct msg_compact_request *out) MUST_USE;
void msg_compact_response_encode(const struct msg_compact_response *message, struct buf *out);
int msg_compact_response_decode(struct bytes bytes, struct msg_compact_response *out) MUST_USE;

#endif
