/* Request IDs: a caller's name for a write, which makes retries exactly-once without a session. */
#ifndef PROTO_REQUEST_ID_H
#define PROTO_REQUEST_ID_H

#include "base/bytes.h"

/* A shard remembers a result for at least this much log time. */
#define REQUEST_WINDOW_MS (10ULL * 60 * 1000)
/* The version that comes with ERR_INVALID if the ID belongs to a different request. */
#define RESULT_ID_REUSED UINT64_MAX

struct request_id { /* all zeros: none */
    uint64_t part[2];
};

/* Hashes the user's name (empty without authentication), the caller's string, and the position of
 * the write in its batch (0 outside a batch). An empty `text` gives no ID. */
struct request_id request_id_of(struct bytes user, struct bytes text, uint32_t position);

#endif
