/* Request IDs: a caller's name for a write, which makes retries exactly-once without a session. */
#ifndef PROTO_REQUEST_ID_H
#define PROTO_REQUEST_ID_H

#include "base/bytes.h"

/* A shard remembers a result for at least this much log time. */
#define REQUEST_WINDOW_MS (10ULL * 60 * 1000)
/* The version that comes with ERR_INVALID if the ID belongs to a different request. */
#define RESULT_ID_REUSED UINT64_MAX
/* The same for a DECIDE whose ID already has a result. Only the library sees it. */
#define RESULT_ID_RECORDED (UINT64_MAX - 1)

enum {
    REQUEST_ID_BYTES = 16,
    REQUEST_TAG_BYTES = REQUEST_ID_BYTES + 8,
    /* The fingerprint of the record in which a participant keeps a transaction's version. */
    REQUEST_VERSION_FINGERPRINT = 1,
};

struct request_id { /* all zeros: none */
    uint64_t part[2];
};

/* Hashes the user's name (empty without authentication), the caller's string, and the position of
 * the write in its batch (0 outside a batch). An empty `text` gives no ID. */
struct request_id request_id_of(struct bytes user, struct bytes text, uint32_t position);

static inline bool request_id_is_set(struct request_id id)
{
    return (id.part[0] | id.part[1]) != 0;
}

/* A fingerprint is a hash of a request's contents. It detects the reuse of an ID. */
uint64_t request_fingerprint(uint64_t seed, struct bytes bytes);

/* The wire format: the ID and a fingerprint, as three u64. Only OP_TXN_PART sends the fingerprint. */
struct request_tag {
    uint8_t bytes[REQUEST_TAG_BYTES];
};
struct request_tag request_tag_of(struct request_id id, uint64_t fingerprint);

#endif
