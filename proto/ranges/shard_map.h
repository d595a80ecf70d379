/* Which shard has which key (docs/internals/ordered-prefixes.md).
 *
 * The shards below `hash_count` are hash shards. The others are range shards: each has one interval of
 * an ordered prefix, or is a spare with no keys. The ranges of a prefix cover it without overlap.
 * Shards and prefixes are never removed.
 *
 * Threads: any. A map is immutable, and is shared by reference count. */
#ifndef PROTO_RANGES_SHARD_MAP_H
#define PROTO_RANGES_SHARD_MAP_H

#include "base/error.h"
#include "proto/ranges/key_interval.h"

enum {
    ORDERED_PREFIXES_MAX = 1024,
    /* An *address key* has this size and first byte, which is not valid in UTF-8. No ordered prefix
     * includes one, so a large transaction can name a hash shard by it. */
    ADDRESS_KEY_BYTES = 4,
    ADDRESS_KEY_FIRST_BYTE = 0xf8,
    SHARD_MAP_FIRST_VERSION = 1, /* of a map that has never changed */
    /* All bounds together. With the rest of a config, they must fit into one log entry. */
    SHARD_MAP_KEY_BYTES_MAX = 4 * 1024 * 1024,
};

struct shard_range {
    struct key_interval keys;
    uint64_t version;     /* of the map that last changed `keys` */
    uint32_t first_shard; /* of a prefix: where its change history begins; 0: it was not kept */
};

struct shard_map {
    /* Increases with each change. Like config numbers, it is comparable only under one instance of the
     * controllers. */
    uint64_t version;
    uint64_t view; /* the ID of the view that redacted it (map_view.h); 0: it has all bounds */
    uint32_t hash_count;
    uint32_t shard_count; /* of both kinds */
    uint32_t prefix_count;
    /* The last so many prefixes may be younger than REQUEST_WINDOW_MS, so hash shards may still have
     * request records for their keys. */
    uint32_t recent_count;
    uint32_t order_count;
    const struct shard_range *prefixes; /* oldest first; `keys.start` is the prefix */
    const struct shard_range *ranges;   /* of the shards from hash_count on */
    const uint32_t *order;              /* the range shards that have keys, in key order */
    struct key_interval fence;          /* the prefix that is being added, or no keys */
    uint64_t first_row_version;         /* the newest prefix's rows have higher versions */
    struct bytes repairs;               /* only in rebuilt configs: copy_repair.h */
};

const struct shard_map *shard_map_create(uint32_t hash_count);      /* gives */
const struct shard_map *shard_map_ref(const struct shard_map *map); /* NULL passes through */
void shard_map_unref(const struct shard_map *map);                  /* takes; NULL is fine */

static inline bool shard_map_is_range(const struct shard_map *map, uint32_t shard)
{
    return shard >= map->hash_count;
}
uint32_t shard_map_find(const struct shard_map *map, struct bytes key);
bool shard_map_is_recent(const struct shard_map *map, struct bytes key); /* see recent_count */
/* All keys for a hash shard, and none for a spare or a shard that the map lacks. */
struct key_interval shard_map_keys(const struct shard_map *map, uint32_t shard);
/* The ordered prefix that covers all of the nonempty `keys`; NULL: hash shards may have some. */
const struct shard_range *shard_map_prefix(const struct shard_map *map, struct key_interval keys);
/* Returns how many range shards overlap `keys`. They start at order[*first]. */
uint32_t shard_map_overlap(const struct shard_map *map, struct key_interval keys, uint32_t *first);

/* Whether a server with this map may answer a read of `keys` in `shard`. `known_version` is the client's
 * RequestHeader.map_version. For a range shard, the client must limit `keys` to the shard's.
 *   ERR_SHARD_RANGE   the maps differ, so the client could miss keys
 *   ERR_UNSUPPORTED   the same, for a client that has no support for ordered prefixes
 *   ERR_SHARD_MOVING  the keys overlap the fence */
int shard_map_check(const struct shard_map *map, uint32_t shard, struct key_interval keys,
                    uint64_t known_version) MUST_USE;

/* Appends what has changed since `known_version`; with 0, the whole map. */
void shard_map_encode(const struct shard_map *map, uint64_t known_version, struct buf *out);
/* gives *out. `known` may be NULL for a whole map. ERR_CONFIG_BEHIND: the bytes update another version
 * or view than that of `known`. ERR_PROTOCOL. */
int shard_map_decode(const struct shard_map *known, struct bytes bytes,
                     const struct shard_map **out) MUST_USE;

/* Validates and copies a map that the caller has filled in, except for its order. gives *out. ERR_INVALID,
 * or ERR_TABLE_FULL above a limit of this header. A config limits the number of shards. */
int shard_map_build(const struct shard_map *draft, const struct shard_map **out) MUST_USE;

#endif
