/* The value of a head row: an object, followed by any number of claims.
 *
 *   object  u8 type (enum object_type) | 0x10 if it expires | 0x20 if it has roots | 0x40 if it has
 *           pages | 0x80 if it has field TTLs | 0x08 if it is held;
 *           [u64 head_deadline_ms];
 *           [u64 expire_at_ms, first_ms, last_ms, cutoff_ms]; sized data;
 *           [sized root, sized root of the index]
 *   claim   u64 ticket; u32 duration_ms
 *
 * The first byte 0x0f starts an intent (legacy/intents.h), and other ones are reserved for later
 * formats. contention.c explains claims. */
#ifndef REDIS_STORAGE_TRANSACTION_HEAD_H
#define REDIS_STORAGE_TRANSACTION_HEAD_H

#include "gateway/redis/storage/tx.h"

enum { HEAD_TREES = 2, HEAD_CLAIM_BYTES = 12 };

struct head {
    enum object_type type;
    bool has_pages;
    bool is_held; /* hold.h */
    int64_t expire_at_ms;
    struct field_ttls fields;
    struct bytes data;
    struct bytes roots[HEAD_TREES];
    struct bytes claims; /* head_encode ignores them */
};

/* An absent key is encoded as no bytes. The decoder returns views into `value`. */
void head_encode(struct buf *out, const struct head *head);
bool head_decode(struct bytes value, struct head *out);
/* When the key or its last field expires, whichever is earlier. 0: never. */
int64_t head_deadline_ms(const struct head *head);

#endif
