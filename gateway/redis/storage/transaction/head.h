/* The value of a head row: an object or an intent, followed by any number of claims.
 *
 *   object  u8 type (enum object_type) | 0x10 if it expires | 0x20 if it has roots | 0x40 if it has
 *           pages | 0x80 if it has field TTLs | 0x08 if it is held (version 0.3 refuses the last two);
 *           [u64 head_deadline_ms];
 *           [u64 expire_at_ms, first_ms, last_ms, cutoff_ms]; sized data;
 *           [sized root, sized root of the index]
 *   intent  u8 0x0f; sized key of the decision row; 2 x { sized object, u64 ttl_ms }
 *   claim   u64 ticket; u32 duration_ms
 *
 * Other first bytes are reserved for later formats. intents.c explains intents, which only version 0.3
 * writes, and contention.c claims. */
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

struct intent_value {
    struct bytes object; /* empty: the key is absent */
    int64_t ttl_ms;      /* from the time at which the intent was written; 0: none */
};

struct intent {
    struct bytes decision_key;
    struct intent_value before;
    struct intent_value after;
};

/* An absent key is encoded as no bytes. The decoders return views into `value`. */
void head_encode(struct buf *out, const struct head *head);
bool head_decode(struct bytes value, struct head *out);
bool intent_decode(struct bytes value, struct intent *out);
/* When the key or its last field expires, whichever is earlier. 0: never. */
int64_t head_deadline_ms(const struct head *head);

#endif
