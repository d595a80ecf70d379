/* See snapshot_scope.h. */
#include "proto/ranges/snapshot_scope.h"

#include "proto/ranges/scan/scan_bounds.h"
#include "proto/request/request_id.h"

#include <string.h>

struct key_interval snapshot_keys(struct roles_range range, struct buf storage[2])
{
    struct key_interval between =
        scan_bounds_after((struct key_interval){.end = range.before}, range.after, &storage[0]);
    return key_interval_intersect(between, key_interval_of_prefix(range.prefix, &storage[1]));
}

static uint64_t extend_checksum(uint64_t checksum, const struct map_view *view,
                                const struct shard_map *map, const struct msg_numbers *shards)
{
    for (uint32_t i = 0; i < shards->count; i++) {
        uint32_t shard = (uint32_t)shards->items[i];
        if (shard_map_is_range(map, shard)) {
            struct key_interval keys = map_view_redact_keys(view, map, shard_map_keys(map, shard));
            checksum += snapshot_shard_version(map, shard) + (view->id != 0 ? view->id : map->view);
            checksum = request_fingerprint(request_fingerprint(checksum, keys.start), keys.end);
        }
    }
    return checksum;
}

uint64_t snapshot_ranges_checksum(const struct shard_map *map,
                                  const struct msg_snapshot_request *request)
{
    return snapshot_redacted_checksum(&(struct map_view){0}, map, request);
}

uint64_t snapshot_redacted_checksum(const struct map_view *view, const struct shard_map *map,
                                    const struct msg_snapshot_request *request)
{
    uint64_t checksum = extend_checksum(0, view, map, &request->shards);
    return extend_checksum(checksum, view, map, &request->coordinators);
}

uint64_t snapshot_prefix_version(const struct shard_map *map)
{
    if (!key_interval_is_empty(map->fence)) {
        return map->version;
    }
    return map->prefix_count > 0 ? map->prefixes[map->prefix_count - 1].version : 0;
}

uint64_t snapshot_shard_version(const struct shard_map *map, uint32_t shard)
{
    if (shard >= map->shard_count) {
        return UINT64_MAX;
    }
    return shard_map_is_range(map, shard) ? map->ranges[shard - map->hash_count].version : 0;
}

int snapshot_check_key(const struct shard_map *map, struct bytes key, uint64_t known_version)
{
    uint8_t next[KEY_BYTES_MAX + 1];
    memcpy(next, key.data, key.size);
    next[key.size] = 0;
    return shard_map_check(map, 0, (struct key_interval){key, bytes_of(next, key.size + 1)},
                           known_version);
}
