/* See map_change.h. */
#include "proto/ranges/map_change.h"

#include <stdlib.h>
#include <string.h>

/* gives a copy with space for one more item */
static struct shard_range *extend(const struct shard_range *items, uint32_t count)
{
    struct shard_range *copy = mem_calloc((size_t)count + 1, sizeof(*copy));
    memcpy(copy, items, count * sizeof(*copy));
    return copy;
}

int shard_map_fence(const struct shard_map *map, struct bytes prefix, const struct shard_map **out)
{
    struct buf storage = {0};
    struct shard_map draft = *map;
    draft.version++;
    draft.fence = prefix.size > 0 ? key_interval_of_prefix(prefix, &storage) : KEY_INTERVAL_NONE;
    int error = shard_map_build(&draft, out);
    buf_deinit(&storage);
    return error;
}

static int add_prefix(const struct shard_map *map, uint64_t first_row_version, bool is_watched,
                      const struct shard_map **out)
{
    struct shard_range *prefixes = extend(map->prefixes, map->prefix_count);
    struct shard_range *ranges = extend(map->ranges, map->shard_count - map->hash_count);
    struct shard_map draft = *map;
    const struct shard_range added = {.keys = map->fence, .version = ++draft.version};
    prefixes[draft.prefix_count] = added;
    prefixes[draft.prefix_count++].first_shard = is_watched ? map->shard_count : 0;
    ranges[draft.shard_count++ - map->hash_count] = added;
    draft.prefixes = prefixes;
    draft.ranges = ranges;
    draft.fence = KEY_INTERVAL_NONE;
    draft.first_row_version = first_row_version;
    draft.recent_count++;
    int error = shard_map_build(&draft, out);
    free(prefixes);
    free(ranges);
    return error;
}

int shard_map_add_prefix(const struct shard_map *map, uint64_t first_row_version,
                         const struct shard_map **out)
{
    return add_prefix(map, first_row_version, false, out);
}

int shard_map_add_watched_prefix(const struct shard_map *map, uint64_t first_row_version,
                                 const struct shard_map **out)
{
    return add_prefix(map, first_row_version, true, out);
}

int shard_map_age(const struct shard_map *map, const struct shard_map **out)
{
    struct shard_map draft = *map;
    draft.version++;
    draft.recent_count = 0;
    return shard_map_build(&draft, out);
}

/* Changes the bounds of both shards. False: it is neither a split nor a merge. */
static bool move_bounds(struct key_interval keys, struct key_interval *from,
                        struct key_interval *to)
{
    if (key_interval_is_empty(keys) || !key_interval_covers(*from, keys) ||
        !bytes_equal(from->end, keys.end)) {
        return false;
    }
    if (!bytes_equal(from->start, keys.start)) {
        bool is_spare = key_interval_is_empty(*to);
        from->end = keys.start;
        *to = keys;
        return is_spare;
    }
    *from = KEY_INTERVAL_NONE;
    if (key_interval_is_empty(*to)) {
        return false;
    }
    if (bytes_equal(to->end, keys.start)) {
        to->end = keys.end;
        return true;
    }
    bool is_adjacent = bytes_equal(to->start, keys.end);
    to->start = keys.start;
    return is_adjacent;
}

int shard_map_transfer(const struct shard_map *map, const struct key_transfer *transfer,
                       const struct shard_map **out)
{
    *out = NULL;
    struct key_interval from = shard_map_keys(map, transfer->from);
    struct key_interval to = shard_map_keys(map, transfer->to);
    if (!shard_map_is_range(map, transfer->from) || !shard_map_is_range(map, transfer->to) ||
        transfer->to > map->shard_count || !move_bounds(transfer->keys, &from, &to)) {
        return ERR_INVALID;
    }
    struct shard_range *ranges = extend(map->ranges, map->shard_count - map->hash_count);
    struct shard_map draft = *map;
    draft.version++;
    draft.shard_count += transfer->to == map->shard_count;
    draft.ranges = ranges;
    ranges[transfer->from - map->hash_count] =
        (struct shard_range){.keys = from, .version = draft.version};
    ranges[transfer->to - map->hash_count] =
        (struct shard_range){.keys = to, .version = draft.version};
    int error = shard_map_build(&draft, out);
    free(ranges);
    return error;
}

bool shard_map_find_transfer(const struct shard_map *before, const struct shard_map *after,
                             uint32_t shard, struct key_transfer *out)
{
    struct key_interval had = shard_map_keys(before, shard);
    struct key_interval gained = shard_map_keys(after, shard);
    if (key_interval_covers(had, gained)) {
        return false;
    }
    if (key_interval_has(had, gained.start)) {
        gained.start = had.end;
    } else if (key_interval_overlaps(had, gained)) {
        gained.end = had.start;
    }
    *out = (struct key_transfer){shard_map_find(before, gained.start), shard, gained};
    return shard_map_is_range(before, out->from);
}
