#include "gateway/redis/dispatch/placement.h"

#include "client/batching.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/layout.h"

enum { CACHE_SLOTS = 251, REFRESH_MS = 100, GROUP_BITS = 64 };

struct placement {
    uint64_t account;
    uint64_t expiry_ms;
    uint64_t *groups; /* for each shard */
    const struct shard_map *map;
    bool has_several_groups;
};

static uint64_t bit_of(uint64_t group_id)
{
    static uint64_t ids[GROUP_BITS];
    static size_t count;
    size_t index = 0;
    while (index < count && ids[index] != group_id) {
        index++;
    }
    if (index == count && count < GROUP_BITS) {
        ids[count++] = group_id;
    }
    return UINT64_C(1) << (index < GROUP_BITS ? index : group_id % GROUP_BITS);
}

static void refresh(struct placement *placement, struct skv_client *client)
{
    shard_map_unref(placement->map);
    placement->map = client_shard_map(client);
    uint32_t shard_count = placement->map != NULL ? placement->map->shard_count : 0;
    placement->groups = mem_realloc(placement->groups, shard_count * sizeof(uint64_t));
    client_shard_groups(client, placement->groups, shard_count);
    placement->has_several_groups = false;
    for (uint32_t shard = 0; shard < shard_count; shard++) {
        placement->groups[shard] = bit_of(placement->groups[shard]);
        placement->has_several_groups |= placement->groups[shard] != placement->groups[0];
    }
}

const struct placement *placement_of(const struct store *store)
{
    static struct placement cache[CACHE_SLOTS];
    if (store == NULL) {
        return NULL;
    }
    struct placement *placement = &cache[store_account(store) % CACHE_SLOTS];
    uint64_t now_ms = loop_monotonic_ms();
    if (placement->account != store_account(store) || now_ms >= placement->expiry_ms) {
        placement->account = store_account(store);
        placement->expiry_ms = now_ms + REFRESH_MS;
        refresh(placement, store_client(store));
    }
    return placement->has_several_groups ? placement : NULL;
}

uint64_t placement_row_group(const struct placement *placement, struct bytes row_key)
{
    return placement != NULL ? placement->groups[shard_map_find(placement->map, row_key)] : 0;
}

uint64_t placement_key_group(const struct placement *placement, uint32_t db, struct bytes key)
{
    static struct buf head;
    if (placement == NULL) {
        return 0;
    }
    buf_clear(&head);
    layout_head(&head, db, key);
    return placement_row_group(placement, buf_view(&head));
}
