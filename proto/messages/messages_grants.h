/* GrantRequest and GrantResponse of shardkv.proto. The rules of messages.h apply. */
#ifndef PROTO_MESSAGES_GRANTS_H
#define PROTO_MESSAGES_GRANTS_H

#include "base/bytes.h"
#include "base/error.h"

enum { GRANT_NAMES_MAX = 16, GRANT_NOTE_BYTES_MAX = 16 * 1024, GRANT_LEASE_MS = 1200 };

struct msg_grant_request {
    uint32_t name_count;
    uint64_t names[GRANT_NAMES_MAX];
    struct bytes note;
};
struct msg_grant_response {
    bool waited;
    struct bytes note;
};

void msg_grant_request_encode(const struct msg_grant_request *message, struct buf *out);
int msg_grant_request_decode(struct bytes bytes, struct msg_grant_request *out) MUST_USE;
void msg_grant_response_encode(const struct msg_grant_response *message, struct buf *out);
int msg_grant_response_decode(struct bytes bytes, struct msg_grant_response *out) MUST_USE;

#endif
