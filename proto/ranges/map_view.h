/* Hides range bounds from a restricted user (docs/internals/ordered-prefixes.md). Pure.
 *
 * A *view* is a set of visible key prefixes. Redaction raises each hidden bound to the next visible key,
 * or to the end of its ordered prefix. Every visible key thus keeps its shard. */
#ifndef PROTO_RANGES_MAP_VIEW_H
#define PROTO_RANGES_MAP_VIEW_H

#include "base/containers/array.h"
#include "proto/config.h"

struct map_view { /* zeroed: all keys are visible */
    uint64_t id;  /* a checksum of the prefixes; 0: all keys */
    ARRAY(struct buf) prefixes;
};

/* Makes the keys that start with `stem` and then `suffix` visible. */
void map_view_add(struct map_view *view, struct bytes stem, struct bytes suffix);
/* Hides all keys that were not added. Call it before the functions below. */
void map_view_finish(struct map_view *view);
void map_view_deinit(struct map_view *view);

bool map_view_has(const struct map_view *view, struct bytes key);
/* The `view` field of the redacted map. */
uint64_t map_view_id(const struct map_view *view, const struct shard_map *map);

/* The result borrows from the arguments. It is empty unless an ordered prefix of `map` covers `keys`,
 * or all keys are visible. */
struct key_interval map_view_redact_keys(const struct map_view *view, const struct shard_map *map,
                                         struct key_interval keys);
/* gives. Hidden ranges look like spares. Shard numbers and versions stay the same. */
const struct shard_map *map_view_redact(const struct map_view *view, const struct shard_map *map);
void map_view_redact_config(const struct map_view *view, struct config *config);

#endif
