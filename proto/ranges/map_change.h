/* From one shard map to the next. Pure.
 *
 * Each change gives *out, whose version is one higher. Errors are those of shard_map_build. */
#ifndef PROTO_RANGES_MAP_CHANGE_H
#define PROTO_RANGES_MAP_CHANGE_H

#include "proto/ranges/shard_map.h"

/* Sets the fence. An empty `prefix` removes it. */
int shard_map_fence(const struct shard_map *map, struct bytes prefix,
                    const struct shard_map **out) MUST_USE;
/* Makes the fenced prefix ordered. Its only range is a new shard. */
int shard_map_add_prefix(const struct shard_map *map, uint64_t first_row_version,
                         const struct shard_map **out) MUST_USE;
/* The same, and its owner keeps its changes from the first one on. */
int shard_map_add_watched_prefix(const struct shard_map *map, uint64_t first_row_version,
                                 const struct shard_map **out) MUST_USE;

/* Records that no prefix is recent any more. */
int shard_map_age(const struct shard_map *map, const struct shard_map **out) MUST_USE;

/* Keys that pass between two range shards of one group. A split passes the upper part of `from` to a spare
 * or to the first new shard. A merge passes all of `from` to a neighbor in its prefix. */
struct key_transfer {
    uint32_t from;
    uint32_t to;
    struct key_interval keys;
};
int shard_map_transfer(const struct shard_map *map, const struct key_transfer *transfer,
                       const struct shard_map **out) MUST_USE;
/* Whether `shard` receives keys of another range shard between two maps. No shard may take part in two
 * transfers between them. The keys are borrowed from the maps. */
bool shard_map_find_transfer(const struct shard_map *before, const struct shard_map *after,
                             uint32_t shard, struct key_transfer *out);

#endif
