/* What servers know about the row that the Redis gateway stores for each key, its *head*. The formats
 * are in gateway/redis/storage/layout.h and transaction/head.h. Any thread. */
#ifndef PROTO_REDIS_HEAD_ROW_H
#define PROTO_REDIS_HEAD_ROW_H

#include "base/codec.h"
#include "proto/keys/key_conventions.h"

enum {
    REDIS_DATABASES = 16,
    REDIS_ALL_DATABASES = (1 << REDIS_DATABASES) - 1, /* a set has a bit for each */
    REDIS_PREFIX_BYTES_MAX = 64,
    REDIS_KEY_BYTES_MAX = 4000,
    REDIS_TOLERATED_LAG_MS = 2000,
    /* In the first byte of a head's value. */
    REDIS_TAG_INTENT = 0x0f,
    REDIS_TAG_EXPIRES = 0x10,
    REDIS_TAG_FIELD_TTLS = 0x80,
};

/* When the key or its last field expires (key_conventions.h). Any bytes are safe. */
static inline uint64_t redis_head_deadline(struct bytes value)
{
    struct reader reader = reader_of(value);
    uint8_t tag = get_u8(&reader);
    if (tag == REDIS_TAG_INTENT) {
        return KEY_UNDECIDED;
    }
    uint64_t deadline_ms = (tag & REDIS_TAG_EXPIRES) != 0 ? get_u64(&reader) : 0;
    return deadline_ms > 0 && deadline_ms <= INT64_MAX ? deadline_ms : KEY_NO_DEADLINE;
}

/* A *placeholder* stands for an absent key (gateway/redis/storage/placeholder.h). It is a held string.
 * Gateways of 0.3 ignore deadlines, but refuse a held head. */
enum { REDIS_PLACEHOLDER_TAG = REDIS_TAG_EXPIRES | 0x09, REDIS_PLACEHOLDER_DEADLINE_MS = 1 };

/* Any value is safe, and its first nine bytes suffice. */
static inline bool redis_head_is_placeholder(struct bytes value)
{
    return value.size > 0 && value.data[0] == REDIS_PLACEHOLDER_TAG &&
           redis_head_deadline(value) == REDIS_PLACEHOLDER_DEADLINE_MS;
}

/* A head is *late* if its row, which expires at the Unix time `row_expiry_ms`, will not expire at its
 * next deadline. Only a gateway can then report that expiry on time. Any value is safe. */
static inline bool redis_head_is_late(struct bytes value, uint64_t row_expiry_ms)
{
    uint64_t deadline_ms = redis_head_deadline(value);
    return (value.size > 0 && (value.data[0] & REDIS_TAG_FIELD_TTLS) != 0) ||
           (deadline_ms < row_expiry_ms && row_expiry_ms - deadline_ms > REDIS_TOLERATED_LAG_MS &&
            !redis_head_is_placeholder(value));
}

#endif
