/* See barrier_scope.h. */
#include "shardkv/machine/read/barrier_scope.h"

#include "proto/ranges/snapshot_scope.h"

static int check_shards(const struct kv_table *table, const struct msg_numbers *list,
                        uint32_t *shard)
{
    for (uint32_t i = 0; i < list->count; i++) {
        if (i > 0 && list->items[i] <= list->items[i - 1]) {
            return ERR_INVALID;
        }
        if (list->items[i] >= (table->shard_count > 0 ? table->shard_count : SHARD_COUNT_MAX)) {
            return ERR_SHARD_RANGE;
        }
        *shard = (uint32_t)list->items[i];
        int error = kv_table_serves(table, *shard);
        if (error != 0) {
            return error;
        }
    }
    return 0;
}

/* Whether the hash shards have all keys that the client expects there. */
static int check_prefixes(const struct shard_map *map, const struct msg_snapshot_request *request)
{
    uint64_t known_version = request->header.map_version;
    int error = 0;
    if (request->keys.count > 0) {
        for (uint32_t i = 0; i < request->keys.count && error == 0; i++) {
            error = snapshot_check_key(map, request->keys.items[i], known_version);
        }
        return error;
    }
    if (request->key_count > 0) { /* READ compares these keys with the fence */
        error = shard_map_check(map, 0, KEY_INTERVAL_ALL, known_version);
        return error == ERR_SHARD_MOVING ? 0 : error;
    }
    struct buf storage[2] = {{0}};
    const struct roles_range range = {request->prefix, request->after_key, request->before_key};
    error = shard_map_check(map, 0, snapshot_keys(range, storage), known_version);
    buf_deinit(&storage[0]);
    buf_deinit(&storage[1]);
    return error;
}

int barrier_scope_check(const struct kv_table *table, const struct msg_snapshot_request *request,
                        uint32_t *shard)
{
    const struct msg_numbers *read = &request->shards;
    int error = check_shards(table, read, shard);
    error = error != 0 ? error : check_shards(table, &request->coordinators, shard);
    if (error != 0 || read->count + request->coordinators.count == 0 ||
        (request->keys.count > 0 && request->key_count > 0)) {
        return error != 0 ? error : ERR_INVALID;
    }
    if (snapshot_ranges_checksum(table->map, request) != request->ranges_checksum) {
        return ERR_SHARD_RANGE;
    }
    if (read->count > 0 && !shard_map_is_range(table->map, (uint32_t)read->items[0])) {
        error = check_prefixes(table->map, request);
    }
    return error == ERR_SHARD_MOVING ? ERR_BUSY : error; /* no other group serves fenced keys */
}
