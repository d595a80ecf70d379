/* Half-open intervals of keys. An interval borrows its bounds. */
#ifndef PROTO_RANGES_KEY_INTERVAL_H
#define PROTO_RANGES_KEY_INTERVAL_H

#include "base/bytes.h"
#include "base/codec.h"

struct key_interval {
    struct bytes start; /* inclusive; empty: from the first key */
    struct bytes end;   /* exclusive; empty: to the last key */
};

#define KEY_INTERVAL_ALL  ((struct key_interval){BYTES_EMPTY, BYTES_EMPTY})
#define KEY_INTERVAL_NONE ((struct key_interval){bytes_of("", 1), bytes_of("", 1)})

bool key_interval_is_empty(struct key_interval keys);
bool key_interval_has(struct key_interval keys, struct bytes key);
/* Whether `outer` has every key of `inner`. */
bool key_interval_covers(struct key_interval outer, struct key_interval inner);
bool key_interval_equal(struct key_interval a, struct key_interval b);
bool key_interval_overlaps(struct key_interval a, struct key_interval b);
struct key_interval key_interval_intersect(struct key_interval a, struct key_interval b);
/* The keys that start with `prefix`. Overwrites `storage`, from which the result borrows its end. */
struct key_interval key_interval_of_prefix(struct bytes prefix, struct buf *storage);

/* The encoding is the sized start and the sized end. */
void key_interval_put(struct buf *out, struct key_interval keys);
struct key_interval key_interval_get(struct reader *reader); /* borrows from the reader's bytes */

#endif
