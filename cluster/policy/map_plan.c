/* See map_plan.h. */
#include "cluster/policy/map_plan.h"

#include "cluster/policy/map_repair.h"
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
                    (struct planned_shard){builder->group->group.id, builder->number + 1, 0};
            }
        }
    }
}

static bool refuse(struct builder *builder, uint64_t group_id)
{
    (void)snprintf(builder->plan->problem, sizeof(builder->plan->problem),
                   "the ranges of group %" PRIu64 " do not fit the saved configs; use "
                   "'shardctl config rebuild'",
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
    if (builder->map->shard_count > newest->shard_count || newest->repairs.size > 0) {
        return refuse(builder, group->group.id);
    }
    plan_transfers(builder);
    for (uint32_t shard = newest->hash_count; shard < builder->map->shard_count; shard++) {
        enum copy copy = builder->copies[shard];
        if ((copy == COPY_OWNED || copy == COPY_LEAVING) &&
            !same_keys(builder->map, newest, shard)) {
            return refuse(builder, group->group.id);
        }
    }
    for (uint32_t shard = builder->map->shard_count; shard < newest->shard_count; shard++) {
        if (builder->holders[shard] == NULL && builder->plan->shards[shard].group == 0 &&
            key_interval_is_empty(shard_map_keys(newest, shard))) {
            builder->plan->shards[shard].group = group->group.id;
        }
    }
    return true;
}

/* ---- the result ---- */

static bool build(struct builder *builder)
{
    struct shard_map draft = *builder->newest;
    uint32_t count = draft.shard_count - draft.hash_count;
    struct shard_range *ranges = mem_calloc((size_t)count + 1, sizeof(*ranges));
    memcpy(ranges, draft.ranges, count * sizeof(*ranges));
    draft.ranges = ranges;
    if (builder->plan->is_new) { /* an update from any known version must carry all ranges */
        draft.version = builder->version_max + 1;
        draft.fence = KEY_INTERVAL_NONE;
        for (uint32_t i = 0; i < count; i++) {
            ranges[i].version = draft.version;
        }
    }
    int error = shard_map_build(&draft, &builder->plan->map);
    free(ranges);
    return error == 0;
}

/* Whether the groups may have lost data, although their bounds fit. */
static bool shows_losses(const struct builder *builder)
{
    const struct plan_input *input = builder->input;
    bool shows = plan_input_has_suspects(input) || input->gone_count > 0;
    for (size_t i = 0; i < input->group_count; i++) {
        shows |= input->groups[i].other_bounds.size > 0;
    }
    for (uint32_t i = builder->newest->hash_count; i < builder->newest->shard_count; i++) {
        shows |= builder->holders[i] == NULL && builder->plan->shards[i].group == 0;
    }
    return shows;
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
    out->shards = mem_calloc(builder->newest->shard_count, sizeof(*out->shards));
    bool fits = true;
    for (size_t i = 0; i < input->group_count && fits; i++) {
        fits = fit_group(builder, i);
    }
    if (builder->saved == NULL && builder->newest->prefix_count > 0 &&
        (!fits || shows_losses(builder))) {
        map_plan_deinit(out);
        fits = map_repair_plan(input, builder->newest, builder->version_max + 1, out);
    } else {
        fits = fits && build(builder);
    }
    free(builder);
    shard_map_unref(plain);
    return fits;
}

void map_plan_deinit(struct map_plan *plan)
{
    shard_map_unref(plan->repair_map);
    shard_map_unref(plan->map);
    free(plan->shards);
    *plan = (struct map_plan){0};
}
