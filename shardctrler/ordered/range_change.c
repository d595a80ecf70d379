/* ChangeRanges: fences, new prefixes and settings. The map does not change while it has a fence, so its
 * version identifies that fence. */
#include "shardctrler/ordered/range_state.h"

#include "base/assert.h"
#include "proto/node_level.h"
#include "proto/ranges/map_change.h"
#include "proto/redis/row_keys.h"
#include "shardctrler/transition.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

/* Leaves the new shard enough versions below 2^63. */
#define FIRST_ROW_VERSION_MAX (UINT64_C(1) << 62)

int range__refuse(struct range_change *change, int error, const char *format, ...)
{
    if (change->why[0] == '\0') {
        va_list arguments;
        va_start(arguments, format);
        (void)vsnprintf(change->why, sizeof(change->why), format, arguments);
        va_end(arguments);
    }
    return error;
}

int range__check_bound(struct range_change *change, struct bytes key)
{
    if (redis_channels_bound(key).size < key.size) {
        return range__refuse(change, ERR_INVALID,
                             "the Redis gateway needs all keys that continue after '%s' in one "
                             "shard; use a shorter key",
                             REDIS_CHANNELS_TAG);
    }
    return 0;
}

int range__set_map(struct range_change *change, int error, const struct shard_map *map)
{
    if (error == ERR_TABLE_FULL || (error == 0 && map->shard_count > SHARD_COUNT_MAX)) {
        error = range__refuse(change, ERR_TABLE_FULL,
                              "a cluster is limited to %d ordered prefixes, %d shards and %d MiB "
                              "of range bounds",
                              ORDERED_PREFIXES_MAX, SHARD_COUNT_MAX, SHARD_MAP_KEY_BYTES_MAX >> 20);
    }
    if (error == 0) {
        change->next = change->next != NULL ? change->next : transition_repeat(change->config);
        config_set_map(change->next, map);
    }
    shard_map_unref(map);
    return error;
}

int range_check_levels(const struct config_group *groups, uint32_t count, char *why,
                       size_t why_size)
{
    for (uint32_t i = 0; i < count; i++) {
        if (!groups[i].departed && groups[i].level < NODE_LEVEL_V0_4) {
            (void)snprintf(why, why_size,
                           "ordered prefixes need cluster version 0.4.0, which group %" PRIu64
                           " has not reported; start and upgrade its servers, and finalize with "
                           "'shardctl upgrade finish'",
                           groups[i].id);
            return ERR_UNSUPPORTED;
        }
    }
    return 0;
}

/* The staying group with the fewest ranges; 0: there is none. */
static uint64_t choose_owner(const struct config *config)
{
    uint32_t counts[GROUPS_MAX] = {0};
    for (uint32_t i = 0; i < config->map->order_count; i++) {
        const struct config_group *group =
            config_find_group(config, config->owners[config->map->order[i]]);
        if (group != NULL) {
            counts[group - config->groups]++;
        }
    }
    uint64_t owner = 0;
    uint32_t fewest = UINT32_MAX;
    for (uint32_t i = 0; i < config->group_count; i++) {
        if (!config->groups[i].departed && !config->groups[i].leaving && counts[i] < fewest) {
            owner = config->groups[i].id;
            fewest = counts[i];
        }
    }
    return owner;
}

static int check_groups(struct range_change *change)
{
    const struct config *config = change->config;
    if (choose_owner(config) == 0) {
        return range__refuse(change, ERR_GROUP_UNKNOWN,
                             "the cluster has no group; add one with 'shardctl join'");
    }
    return range_check_levels(config->groups, config->group_count, change->why,
                              sizeof(change->why));
}

/* Also checks that the map has space for the prefix, so that no fence is set in vain. */
static int make_fence(const struct shard_map *map, struct bytes prefix,
                      const struct shard_map **out)
{
    const struct shard_map *added = NULL;
    int error =
        map->shard_count < SHARD_COUNT_MAX ? shard_map_fence(map, prefix, out) : ERR_TABLE_FULL;
    error = error != 0 ? error : shard_map_add_prefix(*out, 0, &added);
    shard_map_unref(added);
    return error;
}

static int fence(struct range_change *change)
{
    const struct shard_map *map = change->config->map;
    struct bytes prefix = change->request->prefix;
    if (prefix.size == 0) {
        return range__refuse(change, ERR_INVALID, "an ordered prefix must not be empty");
    }
    if (prefix.size <= ADDRESS_KEY_BYTES && prefix.data[0] == ADDRESS_KEY_FIRST_BYTE) {
        return range__refuse(change, ERR_INVALID,
                             "prefixes of up to %d bytes that start with 0x%x are reserved",
                             ADDRESS_KEY_BYTES, ADDRESS_KEY_FIRST_BYTE);
    }
    for (uint32_t i = 0; i < map->prefix_count; i++) {
        struct bytes other = map->prefixes[i].keys.start;
        if (bytes_equal(other, prefix)) {
            return 0;
        }
        if (bytes_has_prefix(other, prefix) || bytes_has_prefix(prefix, other)) {
            return range__refuse(change, ERR_EXISTS, "%s; see 'shardctl ordered list'",
                                 other.size < prefix.size
                                     ? "the prefix overlaps a shorter ordered prefix, so its keys "
                                       "are already ordered"
                                     : "the prefix overlaps a longer ordered prefix; choose one "
                                       "that does not contain it");
        }
    }
    if (!key_interval_is_empty(map->fence)) {
        return bytes_equal(map->fence.start, prefix)
                   ? 0
                   : range__refuse(change, ERR_VERSION_MISMATCH, "another prefix is being added");
    }
    const struct shard_map *fenced = NULL;
    int error = range__check_bound(change, prefix);
    error = error != 0 ? error : check_groups(change);
    error = error != 0 ? error : make_fence(map, prefix, &fenced);
    return range__set_map(change, error, fenced);
}

static int end_fence(struct range_change *change)
{
    const struct msg_change_ranges_request *request = change->request;
    const struct shard_map *map = change->config->map;
    if (key_interval_is_empty(map->fence) || request->fence_version != map->version) {
        return range__refuse(change, ERR_VERSION_MISMATCH, "that fence no longer exists");
    }
    const struct shard_map *next = NULL;
    struct range_event event = {.why = CONFIG_JOB_MOVE,
                                .config_number = change->config->number + 1};
    int error;
    if (request->action == RANGE_ACTION_ADD) {
        event.kind = RANGE_EVENT_ADDED;
        event.to = map->shard_count;
        event.group = choose_owner(change->config);
        uint64_t first = request->first_row_version > map->first_row_version
                             ? request->first_row_version
                             : map->first_row_version;
        error = first > FIRST_ROW_VERSION_MAX ? ERR_INVALID : check_groups(change);
        if (error == 0) {
            error = request->is_watched ? shard_map_add_watched_prefix(map, first, &next)
                                        : shard_map_add_prefix(map, first, &next);
        }
    } else {
        event.kind = request->has_keys ? RANGE_EVENT_NOT_EMPTY : RANGE_EVENT_TIMED_OUT;
        error = shard_map_fence(map, BYTES_EMPTY, &next);
    }
    error = range__set_map(change, error, next);
    if (error != 0) {
        return error;
    }
    if (event.kind == RANGE_EVENT_ADDED) {
        change->next->owners[event.to] = event.group;
    }
    range_info_add(&change->state->info, event);
    return 0;
}

static int age(struct range_change *change)
{
    const struct shard_map *map = change->config->map;
    if (map->recent_count == 0 || !key_interval_is_empty(map->fence) ||
        map->prefixes[map->prefix_count - 1].version != change->request->fence_version) {
        return range__refuse(change, ERR_VERSION_MISMATCH, "the ordered prefixes have changed");
    }
    const struct shard_map *next = NULL;
    int error = shard_map_age(map, &next);
    return range__set_map(change, error, next);
}

static int set(struct range_change *change)
{
    const struct msg_change_ranges_request *request = change->request;
    struct range_settings settings = change->state->info.settings;
    if (request->target_bytes != 0) {
        settings.target_bytes = request->target_bytes;
    }
    if (request->hot_per_second != 0) {
        settings.hot_per_second = request->hot_per_second;
    }
    if (request->merge_after_ms != 0) {
        settings.merge_after_ms = request->merge_after_ms;
    }
    if (settings.target_bytes < RANGE_TARGET_BYTES_MIN ||
        settings.target_bytes > RANGE_SETTING_MAX || settings.hot_per_second > RANGE_SETTING_MAX ||
        settings.merge_after_ms > RANGE_SETTING_MAX) {
        return range__refuse(
            change, ERR_INVALID,
            "the range size must be at least %d KiB, and no setting may exceed 2^40",
            RANGE_TARGET_BYTES_MIN >> 10);
    }
    change->state->info.settings = settings;
    return 0;
}

int range_change_apply(struct range_change *change)
{
    switch (change->request->action) {
    case RANGE_ACTION_FENCE:
        return fence(change);
    case RANGE_ACTION_ADD:
    case RANGE_ACTION_UNFENCE:
        return end_fence(change);
    case RANGE_ACTION_STEPS:
        return range__apply_steps(change);
    case RANGE_ACTION_PAUSE:
    case RANGE_ACTION_RESUME:
        change->state->info.settings.paused = change->request->action == RANGE_ACTION_PAUSE;
        return 0;
    case RANGE_ACTION_SET:
        return set(change);
    case RANGE_ACTION_AGE:
        return age(change);
    }
    UNREACHABLE();
}
