/* A Redis head is *late* if its row will not expire at its next deadline. Only a gateway can then
 * report that expiry on time (docs/internals/redis-gateway.md). */
#ifndef PROTO_REDIS_LATE_HEAD_H
#define PROTO_REDIS_LATE_HEAD_H

#include "proto/redis/placeholder.h"

enum { REDIS_TAG_FIELD_TTLS = 0x80, REDIS_TOLERATED_LAG_MS = 2000 };

/* The row expires at the Unix time `row_expiry_ms`. Any value is safe. */
static inline bool redis_head_is_late(struct bytes value, uint64_t row_expiry_ms)
{
    uint64_t deadline_ms = redis_head_deadline(value);
    return (value.size > 0 && (value.data[0] & REDIS_TAG_FIELD_TTLS) != 0) ||
           (deadline_ms < row_expiry_ms && row_expiry_ms - deadline_ms > REDIS_TOLERATED_LAG_MS &&
            !redis_head_is_placeholder(value));
}

#endif
