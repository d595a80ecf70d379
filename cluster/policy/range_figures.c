/* See range_figures.h. */
#include "cluster/policy/range_figures.h"

void range_figures_init(struct range_figures *figures, const struct config *config)
{
    const struct shard_map *map = config->map;
    *figures = (struct range_figures){
        .config = config,
        .shards = mem_calloc(map->shard_count, sizeof(*figures->shards)),
        .hash_shards = mem_calloc(config->group_count + 1, sizeof(*figures->hash_shards)),
        .key_loads = mem_calloc(map->shard_count, sizeof(*figures->key_loads))};
    for (uint32_t shard = map->hash_count; shard < map->shard_count; shard++) {
        figures->shards[shard].shard = shard;
        figures->shards[shard].version = map->ranges[shard - map->hash_count].version;
    }
}

void range_figures_deinit(struct range_figures *figures)
{
    free(figures->shards);
    free(figures->hash_shards);
    free(figures->key_loads);
}

static void add_stats(struct range_stats *sum, const struct range_stats *stats, bool leads_owner)
{
    sum->load += stats->load;
    sum->sequential_load += stats->sequential_load;
    if (leads_owner && stats->has_size) {
        sum->has_size = true;
        sum->bytes = stats->bytes;
        sum->order = stats->order;
        sum->split_keys[SPLIT_BY_SIZE] = stats->split_keys[SPLIT_BY_SIZE];
        sum->split_keys[SPLIT_AHEAD] = stats->split_keys[SPLIT_AHEAD];
    }
}

void range_figures_add(struct range_figures *figures, const struct msg_status_response *status,
                       bool is_leader)
{
    const struct config *config = figures->config;
    const struct config_group *group = config_find_group(config, status->group_id);
    struct reader reader = reader_of(buf_view(&status->range_stats));
    for (struct range_stats stats; group != NULL && range_stats_next(&reader, &stats);) {
        if (!shard_map_is_range(config->map, stats.shard)) {
            add_stats(&figures->hash_shards[group - config->groups], &stats, is_leader);
        } else if (stats.shard < config->shard_count &&
                   figures->shards[stats.shard].version == stats.version) {
            struct range_stats *sum = &figures->shards[stats.shard];
            add_stats(sum, &stats, is_leader && config->owners[stats.shard] == group->id);
            if (stats.load - stats.sequential_load > figures->key_loads[stats.shard]) {
                figures->key_loads[stats.shard] = stats.load - stats.sequential_load;
                sum->split_keys[SPLIT_BY_LOAD] = stats.split_keys[SPLIT_BY_LOAD];
            }
        }
    }
}

struct range_totals range_figures_totals(const struct range_figures *figures)
{
    const struct config *config = figures->config;
    struct range_totals totals = {.ranges_max = range_capacity(config->map)};
    for (uint32_t i = 0; i < config->shard_count; i++) {
        totals.range_bytes += figures->shards[i].bytes;
        totals.range_load += figures->shards[i].load - figures->shards[i].sequential_load;
    }
    for (uint32_t i = 0; i < config->group_count; i++) {
        totals.hash_bytes += figures->hash_shards[i].bytes;
        totals.hash_load += figures->hash_shards[i].load;
        totals.group_count += !config->groups[i].departed && !config->groups[i].leaving;
    }
    return totals;
}

struct range_policy range_policy_of(const struct range_settings *settings)
{
    return (struct range_policy){.target_bytes = settings->target_bytes,
                                 .hot_load = settings->hot_per_second,
                                 .merge_after_ms = settings->merge_after_ms};
}

uint32_t range_capacity(const struct shard_map *map)
{
    uint64_t key_bytes = 1;
    for (uint32_t i = 0; i < map->order_count + map->prefix_count; i++) {
        struct key_interval keys = i < map->order_count ? shard_map_keys(map, map->order[i])
                                                        : map->prefixes[i - map->order_count].keys;
        key_bytes += keys.start.size + keys.end.size;
    }
    uint64_t by_keys = (uint64_t)SHARD_MAP_KEY_BYTES_MAX * map->order_count / key_bytes;
    uint64_t by_shards = SHARD_COUNT_MAX - map->hash_count;
    uint64_t capacity = by_keys < by_shards ? by_keys : by_shards;
    return (uint32_t)(capacity -
                      capacity / 16); /* the rest is for new prefixes and manual splits */
}
