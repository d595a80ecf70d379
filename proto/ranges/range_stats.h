/* StatusResponse.range_stats: what one replica has measured (docs/internals/ordered-prefixes.md).
 *
 * The encoding is a sequence of sized records, to which later versions may append fields. */
#ifndef PROTO_RANGES_RANGE_STATS_H
#define PROTO_RANGES_RANGE_STATS_H

#include "base/codec.h"

enum write_order { WRITES_UNORDERED, WRITES_ASCENDING, WRITES_DESCENDING };

enum split_kind {
    SPLIT_BY_SIZE,
    SPLIT_BY_LOAD,
    SPLIT_AHEAD, /* of ordered writes; nearly no rows are stored beyond this key */
    SPLIT_KINDS,
};

struct range_stats {
    uint32_t shard;   /* 0 stands for all hash shards of the group */
    uint64_t version; /* shard_range.version of the bounds that were measured */
    bool has_size;    /* the group serves the range; followers usually measure no sizes */
    uint64_t bytes;
    uint64_t load;            /* operations per second */
    uint64_t sequential_load; /* the part of `load` from bursts and from access in key order */
    enum write_order order;
    struct bytes split_keys[SPLIT_KINDS]; /* empty: there is none, or it was not requested */
};

void range_stats_put(struct buf *out, const struct range_stats *stats);
/* False at the end, and at an invalid record. The keys borrow from the reader's bytes. */
bool range_stats_next(struct reader *reader, struct range_stats *out);

#endif
