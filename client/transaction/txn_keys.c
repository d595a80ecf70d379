/* See txn_keys.h. */
#include "client/transaction/txn_keys.h"

#include "proto/shard_hash.h"

uint32_t txn_rank(const struct shard_map *map, struct bytes key)
{
    uint32_t shard = shard_map_find(map, key);
    if (!shard_map_is_range(map, shard)) {
        return shard;
    }
    uint32_t position = 0;
    (void)shard_map_overlap(map, (struct key_interval){.start = key}, &position);
    return map->hash_count + position;
}

uint32_t txn_shard_of_rank(const struct shard_map *map, uint32_t rank)
{
    return rank < map->hash_count ? rank : map->order[rank - map->hash_count];
}

struct bytes txn_request_key(const struct shard_map *map, const struct txn_step *steps,
                             size_t count)
{
    struct bytes key = BYTES_EMPTY;
    uint32_t lowest = UINT32_MAX;
    for (size_t i = 0; i < count; i++) {
        uint32_t shard = shard_of_key(steps[i].key, map->hash_count);
        if (shard < lowest) {
            lowest = shard;
            key = steps[i].key;
        }
    }
    return key;
}

bool txn_key_is_ordered(const struct shard_map *map, struct bytes key)
{
    return map->prefix_count > 0 && shard_map_is_range(map, shard_map_find(map, key));
}
