/* See snapshot_shards.h.
 *
 * Each attempt of a snapshot uses one map, and the result names it. A group refuses Observe
 * unless the listed range shards have the same bounds in its map, and the client knows every
 * prefix that it reads. A later transfer of a listed shard is a conflict. So is a new fence or
 * prefix, for a hash shard. The snapshot thus covers each key once. A pinned view keeps the map
 * of its entry.
 *
 * A participant names a coordinator by its own map. If the client's map may differ there, the
 * client waits for that transaction as for a committed one.
 *
 * Bounds may differ after a lost snapshot. An export therefore compares all ordered keys as one
 * shard, and a map task names keys instead of range shards. */
#include "client/snapshot/snapshot_shards.h"

#include "proto/ranges/snapshot_scope.h"

#include <stdlib.h>

static bool is_shard(const void *item, const void *shard)
{
    return ((const struct asked_shard *)item)->shard == *(const uint32_t *)shard;
}

struct asked_shard *snapshot_shards_get(struct snapshot_shards *shards, uint32_t shard)
{
    struct asked_shard *asked = hash_table_find(&shards->asked, shard, is_shard, &shard);
    if (asked == NULL) {
        asked = mem_calloc(1, sizeof(*asked));
        asked->shard = shard;
        hash_table_add(&shards->asked, shard, asked);
    }
    return asked;
}

/* Asking it as a coordinator at once saves the round that would discover that. */
static void read_shard(struct snapshot_shards *shards, uint32_t shard)
{
    struct asked_shard *asked = snapshot_shards_get(shards, shard);
    asked->is_read = true;
    asked->is_coordinator = true;
}

static void read_range(struct snapshot_shards *shards, const struct snapshot_wanted *wanted)
{
    const struct shard_map *map = shards->map;
    struct buf storage[2] = {{0}};
    struct key_interval keys =
        wanted->all_shards ? KEY_INTERVAL_ALL : snapshot_keys(wanted->range, storage);
    bool has_hashed = key_interval_is_empty(keys) || shard_map_prefix(map, keys) == NULL;
    for (uint32_t shard = 0; shard < map->hash_count && has_hashed; shard++) {
        if (wanted->shards == NULL || wanted->shards[shard]) {
            read_shard(shards, shard);
        }
    }
    uint32_t first = 0;
    bool is_all = key_interval_equal(keys, KEY_INTERVAL_ALL);
    uint32_t count =
        is_all ? map->shard_count - map->hash_count : shard_map_overlap(map, keys, &first);
    for (uint32_t i = 0; i < count; i++) {
        read_shard(shards, is_all ? map->hash_count + i : map->order[first + i]);
    }
    buf_deinit(&storage[0]);
    buf_deinit(&storage[1]);
}

void snapshot_shards_init(struct snapshot_shards *shards, const struct shard_map *map,
                          const struct snapshot_wanted *wanted)
{
    *shards = (struct snapshot_shards){.map = map};
    for (uint32_t i = 0; i < wanted->key_count; i++) {
        struct bytes key = bytes_of(wanted->keys[i].key, wanted->keys[i].size);
        snapshot_shards_get(shards, shard_map_find(map, key))->is_read = true;
    }
    if (wanted->key_count == 0) {
        read_range(shards, wanted);
    }
}

void snapshot_shards_deinit(struct snapshot_shards *shards)
{
    for (size_t i = 0; i < hash_table_count(&shards->asked); i++) {
        free(hash_table_at(&shards->asked, i));
    }
    hash_table_deinit(&shards->asked);
    shard_map_unref(shards->map);
}

bool snapshot_shards_follow(struct snapshot_shards *shards, const struct shard_map *map)
{
    struct snapshot_shards next = {.map = map};
    bool fits = map->prefix_count == shards->map->prefix_count && map->view == shards->map->view;
    for (size_t i = 0; i < hash_table_count(&shards->asked) && fits; i++) {
        const struct asked_shard *former = hash_table_at(&shards->asked, i);
        bool is_range = shard_map_is_range(map, former->shard);
        uint32_t first = 0;
        uint32_t count =
            is_range ? shard_map_overlap(map, shard_map_keys(shards->map, former->shard), &first)
                     : 1;
        for (uint32_t at = first; at < first + count && fits; at++) {
            struct asked_shard *asked =
                snapshot_shards_get(&next, is_range ? map->order[at] : former->shard);
            fits = asked->part == 0 || asked->part == former->part;
            asked->part = former->part;
            asked->is_read = true;
        }
    }
    snapshot_shards_deinit(shards);
    *shards = next;
    return fits;
}

static int compare_numbers(const void *a, const void *b)
{
    uint64_t left = *(const uint64_t *)a;
    uint64_t right = *(const uint64_t *)b;
    return left < right ? -1 : left > right;
}

static void sort_numbers(struct msg_numbers *list)
{
    if (list->count > 1) {
        qsort(list->items, list->count, sizeof(*list->items), compare_numbers);
    }
}

void snapshot_shards_list(const struct snapshot_shards *shards, struct snapshot_part *parts,
                          size_t count)
{
    for (size_t i = 0; i < hash_table_count(&shards->asked); i++) {
        const struct asked_shard *asked = hash_table_at(&shards->asked, i);
        struct msg_snapshot_request *request = &parts[asked->part - 1].request;
        if (asked->is_read) {
            msg_numbers_add(&request->shards, asked->shard);
        }
        if (asked->is_coordinator) {
            msg_numbers_add(&request->coordinators, asked->shard);
        }
    }
    for (size_t i = 0; i < count; i++) {
        struct msg_snapshot_request *request = &parts[i].request;
        sort_numbers(&request->shards);
        sort_numbers(&request->coordinators);
        request->header.map_version = shards->map->version;
        request->ranges_checksum = snapshot_ranges_checksum(shards->map, request);
    }
}
