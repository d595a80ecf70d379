/* See config_change.h. */
#include "proto/ranges/config_change.h"

uint64_t config_holder(const struct config *config, uint32_t shard)
{
    if (shard >= config->shard_count) {
        return 0;
    }
    return config->owners[shard] != 0 ? config->owners[shard] : config->sources[shard];
}

/* The keys of a hash shard depend on the prefixes and the fence. */
static bool changes_keys(const struct config *before, const struct config *after, uint32_t shard)
{
    const struct shard_map *a = before->map;
    const struct shard_map *b = after->map;
    if (shard_map_is_range(b, shard)) {
        return !key_interval_equal(shard_map_keys(a, shard), shard_map_keys(b, shard));
    }
    return a->prefix_count != b->prefix_count || !key_interval_equal(a->fence, b->fence);
}

bool config_changes_shard(const struct config *before, const struct config *after, uint32_t shard)
{
    return shard >= before->shard_count || before->owners[shard] != after->owners[shard] ||
           (after->owners[shard] == 0 && before->sources[shard] != after->sources[shard]) ||
           (before->map != after->map && changes_keys(before, after, shard));
}
