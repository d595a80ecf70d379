/* A scan reads its range in segments, one after another. A segment lies within one ordered prefix, or has
 * only hashed keys. Prefixes are permanent, so splits and merges do not change it. Pure. */
#ifndef CLIENT_SCAN_SEGMENT_H
#define CLIENT_SCAN_SEGMENT_H

#include "client/scan/scan_range.h"
#include "proto/messages/messages.h"

struct scan_segment {
    struct scan_range range;
    uint64_t map_version; /* by which it was chosen */
    bool is_ordered;
    bool is_last;
};

struct key_interval scan_range_keys(const struct scan_range *range);

/* The first segment of `keys`, in the direction and with the tag of `whole`. */
struct scan_segment scan_segment_first(const struct scan_range *whole, struct key_interval keys,
                                       const struct shard_map *map);
/* All of `keys`, to be read from a hash shard even if some are ordered. */
struct scan_segment scan_segment_hashed(const struct scan_range *whole, struct key_interval keys,
                                        const struct shard_map *map);

/* The part of `keys` that a scan in that direction has yet to read after the key `last`, which may be
 * empty. Overwrites `storage`, from which the result may borrow. */
struct key_interval scan_keys_left(struct key_interval keys, bool backward, struct bytes last,
                                   struct buf *storage);

/* Limits a fetch of an ordered segment to the first range shard on its way. `request` then borrows from
 * `map` and `storage`. Replaces `boundary` with the bound at which the next shard continues; empty: the
 * segment ends in this one. False: the next keys are not ordered in `map`. */
bool scan_segment_clip(const struct scan_segment *segment, const struct shard_map *map,
                       struct msg_scan_request *request, struct buf *storage, struct buf *boundary);

#endif
