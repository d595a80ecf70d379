/* Converts between the exclusive lower bound of a scan and the inclusive one of an interval. Keys have
 * at most KEY_BYTES_MAX bytes, so each has an immediate neighbor on either side. Pure. */
#ifndef PROTO_RANGES_SCAN_SCAN_BOUNDS_H
#define PROTO_RANGES_SCAN_SCAN_BOUNDS_H

#include "proto/ranges/key_interval.h"

/* Replaces `out` with the last key before `key`. It is empty if `key` is empty or the first key. */
void scan_bounds_key_before(struct bytes key, struct buf *out);
/* The part of `keys` after the key `after`, or all of it if that is empty. Overwrites `storage`, from
 * which the result may borrow. */
struct key_interval scan_bounds_after(struct key_interval keys, struct bytes after,
                                      struct buf *storage);

#endif
