/* See range_report.h. */
#include "cluster/control/range_report.h"

enum { BUSIEST_MAX = 50, JOBS_MAX = 50 };

void range_prefix_text(const struct shard_map *map, uint32_t shard, struct buf *out)
{
    struct key_interval keys = shard_map_keys(map, shard);
    bool has_prefix = shard_map_is_range(map, shard) && !key_interval_is_empty(keys);
    struct bytes prefix = has_prefix ? shard_map_prefix(map, keys)->keys.start : BYTES_EMPTY;
    for (size_t i = 0; i < prefix.size; i++) {
        uint8_t byte = prefix.data[i];
        buf_printf(out, byte >= ' ' && byte <= '~' && byte != '\\' ? "%c" : "\\x%02x", byte);
    }
    put_u8(out, 0);
}

static json_t *prefix_json(const struct shard_map *map, uint32_t shard)
{
    struct buf text = {0};
    range_prefix_text(map, shard, &text);
    json_t *json = json_string((const char *)text.data);
    buf_deinit(&text);
    return json;
}

static json_t *prefixes_json(const struct range_figures *figures)
{
    const struct shard_map *map = figures->config->map;
    json_t *array = json_array();
    for (uint32_t i = 0; i < map->prefix_count; i++) {
        uint32_t first = 0;
        uint32_t count = shard_map_overlap(map, map->prefixes[i].keys, &first);
        uint64_t bytes = 0;
        uint64_t load = 0;
        for (uint32_t k = first; k < first + count; k++) {
            bytes += figures->shards[map->order[k]].bytes;
            load += figures->shards[map->order[k]].load;
        }
        (void)json_array_append_new(array, json_pack("{s:o, s:i, s:I, s:I}", "prefix",
                                                     prefix_json(map, map->order[first]), "ranges",
                                                     (int)count, "bytes", (json_int_t)bytes,
                                                     "operations_per_s", (json_int_t)load));
    }
    return array;
}

static json_t *groups_json(const struct range_figures *figures)
{
    const struct config *config = figures->config;
    struct {
        uint64_t ranges, bytes, load;
    } *sums = mem_calloc(config->group_count + 1, sizeof(*sums));
    for (uint32_t i = 0; i < config->map->order_count; i++) {
        const struct range_stats *stats = &figures->shards[config->map->order[i]];
        const struct config_group *group = config_find_group(config, config->owners[stats->shard]);
        size_t at = group != NULL ? (size_t)(group - config->groups) : config->group_count;
        sums[at].ranges++;
        sums[at].bytes += stats->bytes;
        sums[at].load += stats->load;
    }
    json_t *array = json_array();
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (!config->groups[i].departed) {
            (void)json_array_append_new(
                array,
                json_pack("{s:I, s:I, s:I, s:I}", "id", (json_int_t)config->groups[i].id, "ranges",
                          (json_int_t)sums[i].ranges, "bytes", (json_int_t)sums[i].bytes,
                          "operations_per_s", (json_int_t)sums[i].load));
        }
    }
    free(sums);
    return array;
}

static int busiest_first(const void *a, const void *b)
{
    const struct range_stats *left = a;
    const struct range_stats *right = b;
    if (left->load != right->load) {
        return left->load < right->load ? 1 : -1;
    }
    if (left->bytes != right->bytes) {
        return left->bytes < right->bytes ? 1 : -1;
    }
    return (int)left->shard - (int)right->shard;
}

static json_t *busiest_json(const struct range_figures *figures, uint64_t hot_load)
{
    static const char *const orders[] = {"", "ascending", "descending"};
    const struct shard_map *map = figures->config->map;
    struct range_stats *sorted = mem_calloc(map->order_count + 1, sizeof(*sorted));
    for (uint32_t i = 0; i < map->order_count; i++) {
        sorted[i] = figures->shards[map->order[i]];
    }
    qsort(sorted, map->order_count, sizeof(*sorted), busiest_first);
    json_t *array = json_array();
    for (uint32_t i = 0; i < map->order_count && i < BUSIEST_MAX; i++) {
        const struct range_stats *stats = &sorted[i];
        (void)json_array_append_new(
            array, json_pack("{s:i, s:o, s:I, s:I, s:I, s:b, s:s}", "shard", (int)stats->shard,
                             "prefix", prefix_json(map, stats->shard), "group",
                             (json_int_t)figures->config->owners[stats->shard], "bytes",
                             (json_int_t)stats->bytes, "operations_per_s", (json_int_t)stats->load,
                             "hot", stats->load > hot_load, "write_order", orders[stats->order]));
    }
    free(sorted);
    return array;
}

static const char *reason_text(enum config_job_why why)
{
    return why == CONFIG_JOB_SPLIT_SIZE    ? "the range was large"
           : why == CONFIG_JOB_SPLIT_LOAD  ? "the range was hot"
           : why == CONFIG_JOB_SPLIT_AHEAD ? "keys were written in order"
           : why == CONFIG_JOB_MERGE       ? "both ranges were small and idle"
                                           : "an operator or a restore requested it";
}

static json_t *jobs_json(const struct range_info *info)
{
    json_t *array = json_array();
    for (uint32_t i = info->event_count; i-- > 0 && json_array_size(array) < JOBS_MAX;) {
        const struct range_event *event = &info->events[i];
        if (event->kind == RANGE_EVENT_SPLIT || event->kind == RANGE_EVENT_MERGE) {
            (void)json_array_append_new(
                array,
                json_pack("{s:I, s:s, s:I, s:I, s:I, s:s, s:s}", "config",
                          (json_int_t)event->config_number, "kind", range_event_name(event), "from",
                          (json_int_t)event->from, "to", (json_int_t)event->to, "group",
                          (json_int_t)event->group, "reason", range_event_reason(event),
                          "reason_text", reason_text(event->why)));
        }
    }
    return array;
}

json_t *range_report(const struct range_figures *figures, const struct range_info *info)
{
    const struct shard_map *map = figures->config->map;
    const struct range_totals totals = range_figures_totals(figures);
    const struct range_policy limits = range_plan_limits(range_policy_of(&info->settings), &totals);
    uint32_t unmeasured = 0;
    for (uint32_t i = 0; i < map->order_count; i++) {
        unmeasured += !figures->shards[map->order[i]].has_size;
    }
    return json_pack(
        "{s:i, s:i, s:i, s:b, s:I, s:I, s:o, s:o, s:o, s:o}", "count", (int)map->order_count,
        "spares", (int)(map->shard_count - map->hash_count - map->order_count), "unmeasured",
        (int)unmeasured, "paused", info->settings.paused, "split_bytes",
        (json_int_t)limits.target_bytes, "split_operations_per_s", (json_int_t)limits.hot_load,
        "prefixes", prefixes_json(figures), "groups", groups_json(figures), "busiest",
        busiest_json(figures, limits.hot_load), "jobs", jobs_json(info));
}
