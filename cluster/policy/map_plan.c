/* See map_plan.h. */
#include "cluster/policy/map_plan.h"

#include "proto/ranges/map_change.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum copy { COPY_NONE, COPY_LEAVING, COPY_OWNED, COPY_IN_TRANSFER };

struct builder {
    const struct plan_input *input;
    const struct config *saved; /* the newest, or NULL */
    struct map_plan *plan;
    const struct shard_map *newest;
    uint64_t version_max;
    struct shard_range *ranges; /* of the result */
    uint64_t reverted_group;    /* one whose bounds replace the newest; 0: none */
    /* By shard: the group with the most recent complete copy, or NULL. */
    const struct plan_group *holders[SHARD_COUNT_MAX];
    uint64_t held_since[SHARD_COUNT_MAX];
    /* The group that is being checked, as it will be before its first rebuilt config: */
    const struct plan_group *group;
    const struct shard_map *map;
    uint64_t number;
    enum copy copies[SHARD_COUNT_MAX];
};

/* ---- the newest map ---- */

/* Outdated controllers may have reused versions, but prefixes and shards are never removed. */
static bool is_newer(const struct shard_map *a, const struct shard_map *b)
{
    return a->prefix_count != b->prefix_count ? a->prefix_count > b->prefix_count
           : a->shard_count != b->shard_count ? a->shard_count > b->shard_count
                                              : a->version > b->version;
}

static bool same_keys(const struct shard_map *a, const struct shard_map *b, uint32_t shard)
{
    return key_interval_equal(shard_map_keys(a, shard), shard_map_keys(b, shard));
}

/* The maps of the groups, of the saved configs and of the controllers. NULL: that one is of no use. */
static const struct shard_map *candidate(const struct builder *builder, size_t index)
{
    const struct plan_input *input = builder->input;
    const struct config *config = index == input->group_count ? builder->saved : input->present;
    const struct shard_map *map = index < input->group_count ? input->groups[index].map
                                  : config != NULL           ? config->map
                                                             : NULL;
    bool fits = map != NULL && map->hash_count == builder->newest->hash_count &&
                map->shard_count <= SHARD_COUNT_MAX;
    return fits ? map : NULL;
}

static void find_newest(struct builder *builder)
{
    size_t count = builder->input->group_count + 2;
    for (size_t i = 0; i < count; i++) {
        const struct shard_map *map = candidate(builder, i);
        builder->newest = map != NULL && is_newer(map, builder->newest) ? map : builder->newest;
    }
    const struct shard_map *newest = builder->newest;
    builder->version_max = newest->version;
    for (size_t i = 0; i < count; i++) {
        const struct shard_map *map = candidate(builder, i);
        if (map == NULL || map->version < builder->version_max) {
            continue;
        }
        builder->version_max = map->version;
        builder->plan->is_new |=
            map->version > newest->version || !key_interval_equal(map->fence, newest->fence);
        for (uint32_t shard = newest->hash_count; shard < newest->shard_count; shard++) {
            builder->plan->is_new |= !same_keys(map, newest, shard);
        }
    }
}

/* ---- the groups' copies ---- */

static enum copy copy_of(const struct msg_shard_status *status)
{
    if (status->state == SHARD_SERVING && status->peer_group == 0) {
        return COPY_OWNED;
    }
    return status->state == SHARD_SERVING || status->state == SHARD_FROZEN ? COPY_LEAVING
                                                                           : COPY_NONE;
}

static void find_holders(struct builder *builder)
{
    for (size_t i = 0; i < builder->input->group_count; i++) {
        const struct plan_group *group = &builder->input->groups[i];
        for (uint32_t k = 0; k < group->shard_count; k++) {
            const struct msg_shard_status *status = &group->shards[k];
            if (copy_of(status) == COPY_NONE || status->shard >= SHARD_COUNT_MAX) {
                continue;
            }
            /* The source and the destination of a migration report the same number. */
            uint64_t since = status->config_number + (copy_of(status) == COPY_OWNED);
            if (since >= builder->held_since[status->shard]) {
                builder->held_since[status->shard] = since;
                builder->holders[status->shard] = group;
            }
        }
    }
}

static bool is_elsewhere(const struct builder *builder, uint32_t shard)
{
    return builder->holders[shard] != NULL && builder->holders[shard] != builder->group;
}

static void load_group(struct builder *builder, size_t index)
{
    const struct plan_group *group = &builder->input->groups[index];
    const struct config *saved = builder->saved;
    memset(builder->copies, 0, sizeof(builder->copies));
    builder->group = group;
    if (saved != NULL && group->config_number < saved->number) {
        builder->map = saved->map;
        builder->number = saved->number;
        for (uint32_t shard = 0; shard < saved->shard_count; shard++) {
            builder->copies[shard] =
                saved->owners[shard] == group->group.id ? COPY_OWNED : COPY_NONE;
        }
        return;
    }
    builder->map = candidate(builder, index);
    builder->number = group->config_number;
    for (uint32_t i = 0; i < group->shard_count; i++) {
        const struct msg_shard_status *status = &group->shards[i];
        if (status->shard < SHARD_COUNT_MAX &&
            (copy_of(status) == COPY_OWNED || !is_elsewhere(builder, status->shard))) {
            builder->copies[status->shard] = copy_of(status);
        }
    }
}

/* Whether this transfer alone gives both shards their newest bounds. */
static bool is_only_transfer(const struct builder *builder, struct key_transfer transfer)
{
    uint32_t to = transfer.to;
    bool is_new = to >= builder->map->shard_count;
    if (builder->copies[transfer.from] != COPY_OWNED ||
        (!is_new && builder->copies[to] != COPY_OWNED)) {
        return false;
    }
    const struct shard_map *after = NULL;
    transfer.to = is_new ? builder->map->shard_count : to;
    bool is_only =
        shard_map_transfer(builder->map, &transfer, &after) == 0 &&
        same_keys(after, builder->newest, transfer.from) &&
        key_interval_equal(shard_map_keys(after, transfer.to), shard_map_keys(builder->newest, to));
    shard_map_unref(after);
    return is_only;
}

static void plan_transfers(struct builder *builder)
{
    const struct shard_map *newest = builder->newest;
    for (uint32_t shard = newest->hash_count; shard < newest->shard_count; shard++) {
        struct key_transfer transfer;
        if (shard_map_find_transfer(builder->map, newest, shard, &transfer) &&
            is_only_transfer(builder, transfer)) {
            builder->copies[transfer.from] = COPY_IN_TRANSFER;
            builder->copies[shard] = COPY_IN_TRANSFER;
            if (builder->plan->shards[shard].number == 0) {
                builder->plan->shards[shard] =
                    (struct planned_shard){builder->group->group.id, builder->number + 1};
            }
        }
    }
}

enum replaced { REPLACED_NONE, REPLACED_PART, REPLACED_ALL };

/* How much of a copy, and of its shard number, other groups have. */
static enum replaced replaced_of(const struct builder *builder, uint32_t shard)
{
    const struct shard_map *newest = builder->newest;
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(newest, shard_map_keys(builder->map, shard), &first);
    uint32_t elsewhere = is_elsewhere(builder, shard);
    for (uint32_t i = 0; i < count; i++) {
        elsewhere += is_elsewhere(builder, newest->order[first + i]);
    }
    return elsewhere == 0 ? REPLACED_NONE : elsewhere <= count ? REPLACED_PART : REPLACED_ALL;
}

/* Whether only this group will read its next config, and may own both shards under it. */
static bool may_bridge(const struct builder *builder, const struct key_transfer *split)
{
    for (size_t i = 0; i < builder->input->group_count; i++) {
        const struct plan_group *other = &builder->input->groups[i];
        if (other == builder->group || other->config_number == 0) {
            continue;
        }
        if (other->config_number <= builder->number) {
            return false;
        }
        for (uint32_t k = 0; k < other->shard_count; k++) {
            const struct msg_shard_status *status = &other->shards[k];
            if ((status->shard == split->from || status->shard == split->to) &&
                status->config_number != 0 && status->config_number <= builder->number + 1) {
                return false;
            }
        }
    }
    /* The group could no longer create the shards whose numbers this split skips. */
    for (uint32_t shard = builder->map->shard_count; shard < split->to; shard++) {
        if (builder->holders[shard] == NULL) {
            return false;
        }
    }
    return split->to >= builder->map->shard_count || builder->copies[split->to] == COPY_OWNED;
}

/* gives; NULL: invalid. As shard_map_transfer, but the receiver may have any new number. */
static const struct shard_map *split_map(const struct shard_map *map,
                                         const struct key_transfer *split)
{
    struct shard_map draft = *map;
    draft.shard_count = split->to > map->shard_count ? split->to : map->shard_count;
    struct shard_range *ranges = mem_calloc(draft.shard_count, sizeof(*ranges));
    for (uint32_t shard = map->hash_count; shard < draft.shard_count; shard++) {
        ranges[shard - map->hash_count] =
            (struct shard_range){.keys = shard_map_keys(map, shard), .version = map->version + 1};
    }
    draft.ranges = ranges;
    const struct shard_map *after = NULL;
    int error = shard_map_transfer(&draft, split, &after);
    free(ranges);
    return error == 0 ? after : NULL;
}

/* Splits a partly replaced copy at its first newer bound. False: it needs no bridge, or none fits. */
static bool extend_bridge(struct builder *builder, uint32_t shard)
{
    const struct shard_map *newest = builder->newest;
    struct map_plan *plan = builder->plan;
    struct key_transfer split = {.from = shard, .keys = shard_map_keys(builder->map, shard)};
    uint32_t first = 0;
    if (builder->copies[shard] != COPY_OWNED || shard_map_overlap(newest, split.keys, &first) < 2 ||
        replaced_of(builder, shard) != REPLACED_PART) {
        return false;
    }
    split.to = newest->order[first + 1];
    split.keys.start = shard_map_keys(newest, split.to).start;
    const struct shard_map *after = !is_only_transfer(builder, split) && may_bridge(builder, &split)
                                        ? split_map(builder->map, &split)
                                        : NULL;
    if (after == NULL) {
        return false;
    }
    if (plan->bridge.count == 0) {
        plan->bridge_number = builder->number;
        ARRAY_PUSH(&plan->bridge, shard_map_ref(builder->map));
    }
    ARRAY_PUSH(&plan->bridge, after);
    plan->shards[split.to] = (struct planned_shard){builder->group->group.id, ++builder->number};
    plan->is_new = true;
    builder->map = after;
    builder->copies[split.to] = COPY_OWNED;
    builder->version_max =
        after->version > builder->version_max ? after->version : builder->version_max;
    return true;
}

/* Gives a copy its own bounds back, unless other groups have replaced all of it. False: they have
 * replaced a part, so the group can neither serve nor drop it. */
static bool revert(struct builder *builder, uint32_t shard)
{
    const struct shard_map *newest = builder->newest;
    struct key_interval keys = shard_map_keys(builder->map, shard);
    uint32_t first = 0;
    uint32_t count = shard_map_overlap(newest, keys, &first);
    enum replaced replaced = replaced_of(builder, shard);
    if (replaced != REPLACED_NONE) {
        return replaced == REPLACED_ALL;
    }
    for (uint32_t i = 0; i < count; i++) {
        uint32_t lost = newest->order[first + i];
        if (builder->copies[lost] == COPY_NONE) {
            builder->ranges[lost - newest->hash_count].keys = KEY_INTERVAL_NONE;
        }
    }
    builder->ranges[shard - newest->hash_count].keys = keys;
    builder->reverted_group = builder->group->group.id;
    builder->plan->is_new = true;
    return true;
}

/* A reverted copy may have been merged with a lost range, whose keys then need their shard again. */
static void restore_lost_range(struct builder *builder, uint32_t shard)
{
    const struct shard_map *newest = builder->newest;
    struct key_interval keys = shard_map_keys(builder->map, shard);
    struct shard_range *range = &builder->ranges[shard - newest->hash_count];
    bool is_gap = builder->holders[shard] == NULL && key_interval_is_empty(range->keys);
    for (uint32_t i = 0; i < newest->shard_count - newest->hash_count && is_gap; i++) {
        is_gap = !key_interval_overlaps(builder->ranges[i].keys, keys);
    }
    if (is_gap) {
        range->keys = keys;
    }
}

static bool refuse(struct builder *builder, uint64_t group_id)
{
    (void)snprintf(builder->plan->problem, sizeof(builder->plan->problem),
                   "the ranges of group %" PRIu64 " predate several splits and migrations; "
                   "stop the group, rebuild --without it, and restore its keys from a backup",
                   group_id);
    return false;
}

static bool fit_group(struct builder *builder, size_t index)
{
    const struct shard_map *newest = builder->newest;
    const struct plan_group *group = &builder->input->groups[index];
    const struct config *saved = builder->saved;
    if (saved != NULL && group->map != NULL && group->config_number <= saved->number &&
        is_newer(group->map, saved->map)) {
        (void)snprintf(
            builder->plan->problem, sizeof(builder->plan->problem),
            "the saved configs lack the ranges of group %" PRIu64
            ", as when a shardctl before 0.4.0 saved them; use 'shardctl config rebuild'",
            group->group.id);
        return false;
    }
    load_group(builder, index);
    if (builder->map == NULL) {
        return true;
    }
    if (builder->map->shard_count > newest->shard_count) {
        return refuse(builder, group->group.id);
    }
    for (uint32_t shard = newest->hash_count; shard < builder->map->shard_count;) {
        shard = extend_bridge(builder, shard) ? newest->hash_count : shard + 1;
    }
    plan_transfers(builder);
    for (uint32_t shard = newest->hash_count; shard < builder->map->shard_count; shard++) {
        enum copy copy = builder->copies[shard];
        if ((copy == COPY_OWNED || copy == COPY_LEAVING) &&
            !same_keys(builder->map, newest, shard) && !revert(builder, shard)) {
            return refuse(builder, group->group.id);
        }
    }
    for (uint32_t shard = newest->hash_count;
         shard < builder->map->shard_count && builder->reverted_group == group->group.id; shard++) {
        restore_lost_range(builder, shard);
    }
    for (uint32_t shard = builder->map->shard_count; shard < newest->shard_count; shard++) {
        if (builder->holders[shard] == NULL && builder->plan->shards[shard].group == 0 &&
            key_interval_is_empty(builder->ranges[shard - newest->hash_count].keys)) {
            builder->plan->shards[shard].group = group->group.id;
        }
    }
    return true;
}

/* ---- the result ---- */

static bool build(struct builder *builder)
{
    struct shard_map draft = *builder->newest;
    draft.ranges = builder->ranges;
    if (builder->plan->is_new) { /* an update from any known version must carry all ranges */
        draft.version = builder->version_max + 1;
        draft.fence = KEY_INTERVAL_NONE;
        for (uint32_t i = 0; i < draft.shard_count - draft.hash_count; i++) {
            builder->ranges[i].version = draft.version;
        }
    }
    return shard_map_build(&draft, &builder->plan->map) == 0 ||
           refuse(builder, builder->reverted_group);
}

bool map_plan_make(const struct plan_input *input, uint32_t hash_count, struct map_plan *out)
{
    const struct shard_map *plain = shard_map_create(hash_count);
    struct builder *builder = mem_calloc(1, sizeof(*builder));
    *out = (struct map_plan){0};
    builder->input = input;
    builder->saved = input->saved_count > 0 ? input->saved[input->saved_count - 1] : NULL;
    builder->plan = out;
    builder->newest = plain;
    find_newest(builder);
    find_holders(builder);
    size_t range_count = builder->newest->shard_count - hash_count;
    builder->ranges = mem_calloc(range_count + 1, sizeof(*builder->ranges));
    memcpy(builder->ranges, builder->newest->ranges, range_count * sizeof(*builder->ranges));
    out->shards = mem_calloc(builder->newest->shard_count, sizeof(*out->shards));
    bool fits = true;
    for (size_t i = 0; i < input->group_count && fits; i++) {
        fits = fit_group(builder, i);
    }
    fits = fits && build(builder);
    free(builder->ranges);
    free(builder);
    shard_map_unref(plain);
    return fits;
}

const struct shard_map *map_plan_at(const struct map_plan *plan, uint64_t config_number)
{
    uint64_t index = config_number > plan->bridge_number ? config_number - plan->bridge_number : 0;
    return index < plan->bridge.count ? plan->bridge.items[index] : plan->map;
}

void map_plan_deinit(struct map_plan *plan)
{
    for (size_t i = 0; i < plan->bridge.count; i++) {
        shard_map_unref(plan->bridge.items[i]);
    }
    ARRAY_DEINIT(&plan->bridge);
    shard_map_unref(plan->map);
    free(plan->shards);
}
