/* See served_part.h. */
#include "shardkv/service/quota/served_part.h"

#include "proto/shard_hash.h"

double served_part(const struct kv_table *table, struct bytes prefix)
{
    const struct shard_map *map = table->map;
    if (map == NULL) {
        return 0;
    }
    struct buf storage = {0};
    struct key_interval keys = key_interval_of_prefix(prefix, &storage);
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(map, keys, &first);
    uint32_t served = 0;
    for (uint32_t i = 0; i < count; i++) {
        served += kv_table_serves(table, map->order[first + i]) == 0;
    }
    if (shard_map_prefix(map, keys) == NULL) {
        bool has_tag = shard_hash_tag(prefix).size != prefix.size;
        uint32_t shard = has_tag ? shard_of_key(prefix, map->hash_count) : 0;
        for (uint32_t end = has_tag ? shard + 1 : map->hash_count; shard < end; shard++, count++) {
            served += kv_table_serves(table, shard) == 0;
        }
    }
    buf_deinit(&storage);
    return count > 0 ? (double)served / count : 0;
}

bool served_part_includes(const struct shard_map *map, uint32_t shard, struct bytes prefix)
{
    struct buf storage = {};
    struct key_interval keys = key_interval_of_prefix(prefix, &storage);
    struct key_interval own = shard_map_keys(map, shard);
    bool includes = shard_map_is_range(map, shard)
                        ? key_interval_is_empty(own) || key_interval_overlaps(own, keys)
                        : shard_map_prefix(map, keys) == NULL;
    buf_deinit(&storage);
    return includes;
}
