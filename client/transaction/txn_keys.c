/* See txn_keys.h.
 *
 * Lock order. Range shards rank above hash shards, in key order. Shard numbers would not do,
 * because a split changes them. A waiting client holds only keys above those that it waits for,
 * under every map. A large transaction locks upward within a shard, so it can deadlock with a
 * small one that has another map. The leaders then abort the small one after about two seconds.
 *
 * The record of a request ID belongs to the first key with the lowest hash shard, even if that
 * key is ordered. No map changes this choice, and transfers pass the records on.
 *
 * - A retry may span more shards than the first attempt. A transaction in one range shard
 *   therefore also stores the records of a two-phase commit. It is a group transaction, or a
 *   DECIDE without participants.
 * - The coordinator may be out of lock order. If its DECIDE meets locks, the client prepares
 *   that shard like the others, and sends a DECIDE without steps.
 * - A retry asks for the version at the key of the last write. If there is no record, the
 *   coordinator assigned it.
 * - A request may have run before its prefix was added. The map marks a prefix as recent until
 *   the controller leader has seen it for ten minutes. Until then, a write with a request ID
 *   goes to its hash shard first, which costs one more commit. */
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
