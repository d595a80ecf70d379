/* The repairs in a rebuilt shard map (docs/internals/ordered-prefixes.md). Each one names a group's copy
 * of a range shard that does not fit the map. Pure. */
#ifndef PROTO_RANGES_COPY_REPAIR_H
#define PROTO_RANGES_COPY_REPAIR_H

#include "proto/ranges/shard_map.h"

/* If `to` is `shard`, the group serves the whole copy again. Otherwise the copy has one repair for each
 * part that survives, in descending key order, and the group deletes the rest. */
struct copy_repair {
    uint64_t group;
    uint64_t
        number; /* of the copy's record, so that a copy that has changed since is not affected */
    uint32_t shard;
    uint32_t to;      /* the new shard that takes its keys from the copy; 0: none */
    uint32_t scratch; /* a new spare, under which the group deletes the keys above those; 0: none */
};

/* Append them in the order of group and shard. */
void copy_repair_encode(const struct copy_repair *repair, struct buf *out);
/* Returns the repairs of one copy, for copy_repair_next. */
struct reader copy_repairs_find(const struct shard_map *map, uint64_t group, uint32_t shard);
bool copy_repair_next(struct reader *reader, struct copy_repair *out);

#endif
