/* The messages of Kv.Clock; proto/shardkv.proto describes the fields. The conventions are those of
 * messages.h. Any thread; no state. */
#ifndef PROTO_MESSAGES_CLOCK_H
#define PROTO_MESSAGES_CLOCK_H

#include "proto/messages/messages.h"

struct msg_clock_request {
    struct msg_request_header header;
};
void msg_clock_request_encode(const struct msg_clock_request *message, struct buf *out);
int msg_clock_request_decode(struct bytes bytes, struct msg_clock_request *out) MUST_USE;

struct msg_clock_response {
    struct msg_response_header header;
    struct entry_stamp stamp; /* that an entry would get now */
    uint64_t unix_time_us;
};
void msg_clock_response_encode(const struct msg_clock_response *message, struct buf *out);
int msg_clock_response_decode(struct bytes bytes, struct msg_clock_response *out) MUST_USE;

#endif
