/* The keys and values of a lock, as docs/reference/lock-protocol.md defines them. Any thread. */
#ifndef CLIENT_LOCK_RECORD_H
#define CLIENT_LOCK_RECORD_H

#include "base/bytes.h"

enum { LOCK_OWNER_BYTES = 32, LOCK_VALUE_BYTES_MAX = 64 * 1024 };

#define LOCK_OTHER_DATA                                                                            \
    "the lock's key (its name and '.lock') contains other data; choose another name"

struct lock_record {
    struct bytes owner;
    uint64_t token; /* 0: a claim that is not confirmed yet */
    struct bytes value;
};

/* Appends the key of the lock `name`. SKV_OK, or SKV_INVALID or SKV_TOO_LARGE with the reason. */
int lock_key_encode(struct bytes name, struct buf *key, char *why, size_t why_size);
/* Replaces the content of `out`. */
void lock_record_encode(const struct lock_record *record, struct buf *out);
/* False if `stored` is not a record. `out` points into `stored`. */
bool lock_record_decode(struct bytes stored, struct lock_record *out);

/* Appends the key of the lock's queue, or nothing if the waiter keys would be too long. */
void lock_queue_key_encode(struct bytes lock_key, struct buf *out);
/* An ID names an owner or a waiter, and has LOCK_OWNER_BYTES. A queue is a sequence of IDs. */
void lock_id_append_random(struct buf *out);
bool lock_ids_are_valid(struct bytes ids);
/* The byte offset of the first occurrence of `run`, one or more IDs. ids.size: there is none. */
size_t lock_ids_find(struct bytes ids, struct bytes run);

#endif
