/* ChangeRanges: splits, merges and moves. Each valid step edits the same next config. */
#include "shardctrler/ordered/range_state.h"

#include "proto/ranges/map_change.h"
#include "shardctrler/transition.h"

#include <inttypes.h>

static const struct config *draft_of(const struct range_change *change)
{
    return change->next != NULL ? change->next : change->config;
}

static bool is_staying(const struct config *config, uint64_t group_id)
{
    const struct config_group *group = config_find_group(config, group_id);
    return group != NULL && !group->departed && !group->leaving;
}

/* The owner's report still holds if no config since then, and no earlier step, has changed the shard. */
static int check_shard(struct range_change *change, uint32_t shard, uint64_t reported_config)
{
    const struct config *config = change->config;
    const struct config *draft = draft_of(change);
    if (!shard_map_is_range(config->map, shard) || shard >= config->shard_count) {
        return range__refuse(change, ERR_SHARD_RANGE, "shard %u is not a range shard", shard);
    }
    if (config->owners[shard] == 0) {
        return range__refuse(change, ERR_GROUP_UNKNOWN, "shard %u is not assigned to a group",
                             shard);
    }
    if (config_find_job(draft, shard) != NULL || !is_staying(config, config->owners[shard])) {
        return range__refuse(change, ERR_VERSION_MISMATCH, "shard %u is migrating", shard);
    }
    if (reported_config > config->number ||
        reported_config < range_state_changed_in(change->state, config, shard) ||
        draft->map->ranges[shard - config->map->hash_count].version > config->map->version) {
        return range__refuse(change, ERR_VERSION_MISMATCH,
                             "shard %u has changed since config %" PRIu64, shard, reported_config);
    }
    return 0;
}

static int check_transfer(struct range_change *change, const struct range_step *step)
{
    const struct config *config = change->config;
    if (!key_interval_is_empty(config->map->fence)) {
        return range__refuse(change, ERR_VERSION_MISMATCH, "a prefix is being added");
    }
    int error = 0;
    if (step->kind == RANGE_STEP_SPLIT) {
        struct key_interval keys = shard_map_keys(config->map, step->shard);
        if (!key_interval_has(keys, step->key) || bytes_equal(keys.start, step->key)) {
            return range__refuse(change, ERR_INVALID,
                                 "the split key must be in shard %u, after its start", step->shard);
        }
        error = range__check_bound(change, step->key);
        if (error != 0 || step->to == RANGE_NEW_SHARD) {
            return error;
        }
    }
    error = check_shard(change, step->to, step->reported_config);
    if (error == 0 && config->owners[step->to] != config->owners[step->shard]) {
        return range__refuse(change, ERR_INVALID, "shards %u and %u are in different groups",
                             step->shard, step->to);
    }
    return error;
}

static int transfer(struct range_change *change, const struct range_step *step)
{
    int error = check_transfer(change, step);
    if (error != 0) {
        return error;
    }
    bool splits = step->kind == RANGE_STEP_SPLIT;
    const struct shard_map *map = draft_of(change)->map;
    const struct shard_map *next = NULL;
    struct key_transfer keys = {.from = step->shard,
                                .to = step->to != RANGE_NEW_SHARD ? step->to : map->shard_count,
                                .keys = shard_map_keys(map, step->shard)};
    keys.keys.start = splits ? step->key : keys.keys.start;
    error = shard_map_transfer(map, &keys, &next);
    if (error == ERR_INVALID) {
        return range__refuse(change, error, "shard %u is not %s", step->to,
                             splits ? "a spare" : "a neighbor in the same prefix");
    }
    error = range__set_map(change, error, next);
    if (error == 0) {
        change->next->owners[keys.to] = change->next->owners[keys.from];
        range_info_add(&change->state->info,
                       (struct range_event){.kind = splits ? RANGE_EVENT_SPLIT : RANGE_EVENT_MERGE,
                                            .why = step->why,
                                            .from = keys.from,
                                            .to = keys.to,
                                            .group = change->next->owners[keys.to],
                                            .config_number = change->next->number});
    }
    return error;
}

static int move(struct range_change *change, const struct range_step *step)
{
    if (!is_staying(change->config, step->group) ||
        change->config->owners[step->shard] == step->group) {
        return range__refuse(change, ERR_GROUP_UNKNOWN, "group %" PRIu64 " cannot receive shard %u",
                             step->group, step->shard);
    }
    change->next = change->next != NULL ? change->next : transition_repeat(change->config);
    struct config *next = change->next;
    next->jobs = mem_realloc(next->jobs, ((size_t)next->job_count + 1) * sizeof(*next->jobs));
    uint32_t at = next->job_count++;
    for (; at > 0 && next->jobs[at - 1].shard > step->shard; at--) {
        next->jobs[at] = next->jobs[at - 1];
    }
    next->jobs[at] = (struct config_job){.number = ++next->jobs_made,
                                         .shard = step->shard,
                                         .to = step->group,
                                         .since = next->number,
                                         .why = step->why};
    return 0;
}

int range__apply_steps(struct range_change *change)
{
    const struct msg_change_ranges_request *request = change->request;
    if (change->state->info.settings.paused && !request->manual) {
        return range__refuse(change, ERR_VERSION_MISMATCH, "splits and merges are paused");
    }
    int first_error = 0;
    for (uint32_t i = 0; i < request->step_count; i++) {
        const struct range_step *step = &request->steps[i];
        int error = check_shard(change, step->shard, step->reported_config);
        if (error == 0) {
            error = step->kind == RANGE_STEP_MOVE ? move(change, step) : transfer(change, step);
        }
        first_error = first_error != 0 ? first_error : error;
    }
    return change->next != NULL ? 0 : first_error;
}
