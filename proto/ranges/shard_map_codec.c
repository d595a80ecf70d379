/* The encoding of a shard map, or of its changes since a known version:
 *
 *     varint known version (0: none), version, hash shards, first row version, recent prefixes; the fence's keys;
 *     the list of prefixes; the list of ranges; if either is set: the sized repairs, varint view
 *
 *     list   varint length, then for each changed item: varint version, varint index, keys, varint first shard;
 *            then varint 0
 *     keys   sized start, sized end */
#include "proto/ranges/shard_map.h"

#include "base/codec.h"
#include "proto/limits.h"

#include <stdlib.h>

enum { ITEM_BYTES_MIN = 4 };

struct list {
    const struct shard_range *items;
    uint32_t count;
};

static struct list prefixes_of(const struct shard_map *map)
{
    return (struct list){map->prefixes, map->prefix_count};
}

static struct list ranges_of(const struct shard_map *map)
{
    return (struct list){map->ranges, map->shard_count - map->hash_count};
}

static void put_list(struct buf *out, struct list list, uint64_t known_version)
{
    put_varint(out, list.count);
    for (uint32_t i = 0; i < list.count; i++) {
        if (list.items[i].version > known_version) {
            put_varint(out, list.items[i].version);
            put_varint(out, i);
            key_interval_put(out, list.items[i].keys);
            put_varint(out, list.items[i].first_shard);
        }
    }
    put_varint(out, 0);
}

void shard_map_encode(const struct shard_map *map, uint64_t known_version, struct buf *out)
{
    put_varint(out, known_version);
    put_varint(out, map->version);
    put_varint(out, map->hash_count);
    put_varint(out, map->first_row_version);
    put_varint(out, map->recent_count);
    key_interval_put(out, map->fence);
    put_list(out, prefixes_of(map), known_version);
    put_list(out, ranges_of(map), known_version);
    if (map->repairs.size > 0 || map->view != 0) {
        put_sized(out, map->repairs);
        put_varint(out, map->view);
    }
}

/* gives. An item that is neither known nor listed has version 0, which shard_map_build refuses. */
static struct shard_range *get_list(struct reader *reader, struct list known, uint32_t *count)
{
    uint64_t length = get_varint(reader);
    if (length < known.count || length - known.count > reader_left(reader) / ITEM_BYTES_MIN) {
        reader->failed = true;
        return NULL;
    }
    *count = (uint32_t)length;
    struct shard_range *items = mem_calloc(length + 1, sizeof(*items));
    for (uint32_t i = 0; i < known.count; i++) {
        items[i] = known.items[i];
    }
    for (uint64_t version = get_varint(reader); version != 0 && !reader->failed;
         version = get_varint(reader)) {
        uint64_t index = get_varint(reader);
        if (index >= length) {
            reader->failed = true;
            break;
        }
        items[index] = (struct shard_range){.keys = key_interval_get(reader), .version = version};
        items[index].first_shard = (uint32_t)get_varint(reader);
    }
    return items;
}

int shard_map_decode(const struct shard_map *known, struct bytes bytes,
                     const struct shard_map **out)
{
    static const struct shard_map nothing;
    *out = NULL;
    struct reader reader = reader_of(bytes);
    uint64_t known_version = get_varint(&reader);
    struct shard_map draft = {.version = get_varint(&reader)};
    uint64_t hash_count = get_varint(&reader);
    if (reader.failed || hash_count > SHARD_COUNT_MAX) {
        return ERR_PROTOCOL;
    }
    if (known_version == 0) {
        known = &nothing;
    } else if (known == NULL || known->version < known_version || known->version > draft.version ||
               known->hash_count != hash_count) {
        return ERR_CONFIG_BEHIND;
    }
    draft.first_row_version = get_varint(&reader);
    draft.recent_count = (uint32_t)get_varint(&reader);
    draft.fence = key_interval_get(&reader);
    uint32_t range_count = 0;
    struct shard_range *prefixes = get_list(&reader, prefixes_of(known), &draft.prefix_count);
    struct shard_range *ranges = get_list(&reader, ranges_of(known), &range_count);
    if (reader_left(&reader) > 0) {
        draft.repairs = get_sized(&reader, SHARD_MAP_KEY_BYTES_MAX);
        draft.view = get_varint(&reader);
        reader.failed |= draft.repairs.size == 0 && draft.view == 0;
    }
    draft.prefixes = prefixes;
    draft.ranges = ranges;
    draft.hash_count = (uint32_t)hash_count;
    draft.shard_count = draft.hash_count + range_count;
    int error = reader_done(&reader) ? 0 : ERR_PROTOCOL;
    if (error == 0 && known_version != 0 && known->view != draft.view) {
        error = ERR_CONFIG_BEHIND;
    }
    if (error == 0 && shard_map_build(&draft, out) != 0) {
        error = ERR_PROTOCOL;
    }
    free(prefixes);
    free(ranges);
    return error;
}
