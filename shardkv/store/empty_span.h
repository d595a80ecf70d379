/* A span of keys in which the store below a write buffer has no row. Whoever adds new keys in their order, each only if
 * it is absent, as a restore does, would have each searched for there in vain. So after some such searches the store
 * is asked for its next key, and all before that are known to be absent.
 *
 * `epoch` is row_cache_epoch, asked for after the tables in memory were searched and before the store is. What was
 * learnt holds under that epoch alone.
 *
 * Threads: any, at once. */
#ifndef SHARDKV_STORE_EMPTY_SPAN_H
#define SHARDKV_STORE_EMPTY_SPAN_H

#include "shardkv/store/store.h"

enum {
    EMPTY_SPAN_MISSES_MIN = 32, /* of ascending keys in a row, before the store is asked */
    EMPTY_SPAN_MISSES_MAX =
        4096, /* twice as many after each span that saved fewer than the least */
};

struct empty_span;

/* `below` outlives it. Of a store without next_key nothing is ever known. gives */
struct empty_span *empty_span_create(const struct store *below);
void empty_span_destroy(struct empty_span *span); /* NULL is fine */

/* True: the store has no such row. False: it may have. */
bool empty_span_has(struct empty_span *span, uint64_t epoch, struct bytes key);
/* The store was searched for `key` in vain. May read the disk. */
void empty_span_missed(struct empty_span *span, uint64_t epoch, struct bytes key);

#endif
