/* Chooses each segment of a scan, and the lanes that read it. See scan_internal.h. */
#include "client/scan/scan_internal.h"

#include "client/batching.h"

#include <stdlib.h>

const struct shard_map *scan__map(const struct skv_scan *scan)
{
    return scan->snapshot != NULL ? shard_map_ref(scan->snapshot->map)
                                  : client_shard_map(scan->client);
}

/* Returns the number of lanes for all hash shards. */
static uint32_t plan_groups(struct skv_scan *scan)
{
    if (scan->groups != NULL) {
        scan_groups_rewind(scan->groups);
    } else if (!scan->has_read_hashed && (!scan->consistent || scan->snapshot != NULL)) {
        uint64_t *owners = mem_calloc(scan->hash_count, sizeof(*owners));
        if (scan->snapshot == NULL) {
            client_shard_groups(scan->client, owners, scan->hash_count);
        }
        for (uint32_t shard = 0; scan->snapshot != NULL && shard < scan->hash_count; shard++) {
            owners[shard] = scan->snapshot->shards[shard].group;
        }
        scan->groups = scan_groups_create(owners, scan->hash_count, scan->limit);
        free(owners);
    }
    scan->phase = scan->groups != NULL ? BY_GROUP : BY_SHARD;
    return scan->groups != NULL ? scan_groups_lane_count(scan->groups) : scan->hash_count;
}

static uint32_t changed_in_segment(const struct skv_scan *scan)
{
    return scan->segment.is_ordered || scan->groups == NULL ? scan_merge_changed(scan->merge) : 0;
}

uint32_t scan__changed_count(const struct skv_scan *scan)
{
    return scan->changed_count + changed_in_segment(scan) +
           (scan->groups != NULL ? scan_groups_changed(scan->groups) : 0);
}

/* Begins the first segment of `keys` after `last`. Both may borrow from the previous segment. */
static void begin(struct skv_scan *scan, const struct shard_map *map, struct key_interval keys,
                  struct bytes last)
{
    bool only_hashed = scan->only != SCAN_ALL_SHARDS && scan->only < map->hash_count;
    struct buf storage = {0};
    struct buf position = {0};
    buf_append_bytes(&position, last);
    keys = scan_keys_left(keys, scan->range.backward, last, &storage);
    const struct scan_segment segment = only_hashed ? scan_segment_hashed(&scan->range, keys, map)
                                                    : scan_segment_first(&scan->range, keys, map);
    scan_merge_destroy(scan->merge);
    scan_range_deinit(&scan->segment.range);
    scan->segment = segment;
    scan->phase = segment.is_ordered ? BY_RANGE : BY_SHARD;
    struct scan_merge_options options = {.range = &scan->segment.range,
                                         .last = buf_view(&position),
                                         .first_shard = only_hashed ? (uint32_t)scan->only : 0,
                                         .shard_count = 1,
                                         .limit =
                                             scan->limit != 0 ? scan->limit - scan->given_count : 0,
                                         .bytes_max = scan->bytes_max,
                                         .keys_only = scan->keys_only};
    if (!segment.is_ordered && !only_hashed &&
        !scan_range_one_shard(&scan->range, scan->hash_count, &options.first_shard)) {
        options.shard_count = plan_groups(scan);
    }
    if (!segment.is_ordered && scan->has_read_hashed && scan->groups == NULL) {
        scan->changed_count += options.shard_count; /* their earlier versions are not kept */
    }
    scan->merge = scan_merge_create(&options);
    buf_deinit(&storage);
    buf_deinit(&position);
}

void scan__plan_first(struct skv_scan *scan, struct bytes last)
{
    const struct shard_map *map = scan__map(scan);
    struct key_interval keys = scan_range_keys(&scan->range);
    if (scan->only != SCAN_ALL_SHARDS) {
        keys = key_interval_intersect(keys, shard_map_keys(map, (uint32_t)scan->only));
    }
    scan_groups_destroy(scan->groups);
    scan->groups = NULL;
    scan->hash_count = map->hash_count;
    begin(scan, map, keys, last);
    shard_map_unref(map);
}

/* Continues from a bound of the current segment. */
static void continue_at(struct skv_scan *scan, const struct shard_map *map, bool is_far_bound)
{
    const struct scan_range *current = &scan->segment.range;
    struct key_interval keys = scan_range_keys(scan->segment.is_last ? current : &scan->range);
    *(current->backward ? &keys.end : &keys.start) =
        buf_view(is_far_bound == current->backward ? &current->from : &current->before);
    scan->changed_count += changed_in_segment(scan);
    scan->has_read_hashed |= !scan->segment.is_ordered;
    begin(scan, map, keys, scan_merge_last(scan->merge));
}

bool scan__plan_next(struct skv_scan *scan)
{
    if (scan->segment.is_last || (scan->limit != 0 && scan->given_count == scan->limit)) {
        return false;
    }
    const struct shard_map *map = scan__map(scan);
    continue_at(scan, map, true);
    shard_map_unref(map);
    return true;
}

bool scan__plan_again(struct skv_scan *scan)
{
    if ((!scan->is_outdated && scan->phase != LEAVING_GROUPS) ||
        scan_merge_is_fetching(scan->merge)) {
        return false;
    }
    if (scan->is_outdated) {
        const struct shard_map *map = scan__map(scan);
        /* Otherwise the lanes ask again after their pause. */
        if (scan->segment.is_ordered || map->version != scan->segment.map_version) {
            continue_at(scan, map, false);
        }
        scan->is_outdated = false;
        shard_map_unref(map);
    }
    if (scan->phase == LEAVING_GROUPS) {
        scan->merge = scan_merge_restart(scan->merge, scan->hash_count);
        scan->phase = BY_SHARD;
    }
    return true;
}
