/* A marker is a numbered change which records that keys left a range shard or arrived in it
 * (docs/internals/watches-and-ttls.md). Its key is the start of those keys, and its value is
 *
 *     u8 type, varint previous, varint other shard, varint other number, sized end of the keys
 *
 * Thread: any; no state. */
#ifndef PROTO_RANGES_CHANGE_MARKER_H
#define PROTO_RANGES_CHANGE_MARKER_H

#include "base/error.h"
#include "proto/ranges/key_interval.h"

enum change_marker_type {
    MARKER_OUT = 1,    /* the keys left for the other shard */
    MARKER_IN = 2,     /* they came from it */
    MARKER_PREFIX = 3, /* they are a new ordered prefix */
    MARKER_DELETE = 4, /* a range tombstone has deleted them */
};

struct change_marker {
    enum change_marker_type type;
    struct key_interval keys;
    uint64_t previous; /* the shard's previous change number; the numbers in between are unused */
    uint32_t other_shard;
    uint64_t
        other_number; /* of the other shard's marker; MARKER_PREFIX: the prefix's map version */
};

void change_marker_encode(const struct change_marker *marker, struct buf *value);
/* `number`: the marker's own. *out borrows from `key` and `value`. False: malformed. */
bool change_marker_decode(uint64_t number, struct bytes key, struct bytes value,
                          struct change_marker *out) MUST_USE;

#endif
