/* Rebuilds the configs from the groups, as `shardctl config rebuild` does. */
#include "shardctrler/rebuild/rebuild.h"

#include "cluster/policy/config_plan.h"
#include "shardctrler/history.h"

#include <stdio.h>

static bool has_survived(const struct rebuild *rebuild, uint64_t group_id)
{
    for (size_t i = 0; i < rebuild->leaders.count; i++) {
        if (rebuild->leaders.items[i].group_id == group_id) {
            return true;
        }
    }
    return false;
}

static void make_plan(struct rebuild *rebuild, const struct config *present,
                      struct config_plan *plan)
{
    ARRAY(struct plan_group) groups = {0};
    ARRAY(uint64_t) gone = {0};
    for (uint32_t i = 0; present != NULL && i < present->group_count; i++) {
        if (!has_survived(rebuild, present->groups[i].id)) {
            ARRAY_PUSH(&gone, present->groups[i].id);
        }
    }
    for (size_t i = 0; i < rebuild->leaders.count; i++) {
        const struct msg_status_response *leader = &rebuild->leaders.items[i];
        for (uint32_t k = 0; k < leader->shard_count; k++) {
            uint64_t peer = leader->shards[k].peer_group;
            if (peer != 0 && !has_survived(rebuild, peer)) {
                ARRAY_PUSH(&gone, peer);
            }
        }
        ARRAY_PUSH(&groups, config_plan_group(leader));
    }
    config_plan_make(&(struct plan_input){.groups = groups.items,
                                          .group_count = groups.count,
                                          .present = present,
                                          .gone = gone.items,
                                          .gone_count = gone.count},
                     plan);
    ARRAY_DEINIT(&groups);
    ARRAY_DEINIT(&gone);
}

static int replace_history(struct rebuild *rebuild, const struct config_plan *plan,
                           struct history **history)
{
    struct buf *parts = mem_calloc(plan->config_count, sizeof(*parts));
    struct bytes *views = mem_calloc(plan->config_count, sizeof(*views));
    for (size_t i = 0; i < plan->config_count; i++) {
        config_encode(plan->configs[i], &parts[i]);
        views[i] = buf_view(&parts[i]);
    }
    const struct config *newest = plan->configs[plan->config_count - 1];
    bool is_unlimited = newest->number >= HISTORY_CONFIGS_MAX ||
                        newest->map->version != SHARD_MAP_FIRST_VERSION ||
                        (*history != NULL && history_is_unlimited(*history));
    history_destroy(*history);
    *history = NULL;
    int error = history_restore(views, plan->config_count, is_unlimited, history, rebuild->why,
                                sizeof(rebuild->why));
    for (size_t i = 0; i < plan->config_count; i++) {
        buf_deinit(&parts[i]);
    }
    free(parts);
    free(views);
    return error;
}

/* Replaying a split or merge needs copies that a group may have lost, but a rebuild does not. It cannot
 * wait for a group, though. */
static bool may_have_lost_transfers(const struct rebuild *rebuild, const struct config *present)
{
    for (uint32_t i = 0; i < present->group_count; i++) {
        if (!has_survived(rebuild, present->groups[i].id)) {
            return false;
        }
    }
    for (size_t i = 0; i < rebuild->leaders.count && present->map->prefix_count > 0; i++) {
        const struct msg_status_response *leader = &rebuild->leaders.items[i];
        if (leader->config_number != 0 &&
            (leader->map == NULL || leader->map->version != present->map->version)) {
            return true;
        }
    }
    return false;
}

int rebuild__configs(struct rebuild *rebuild, struct history **history)
{
    const struct config *present = *history != NULL ? history_latest(*history) : NULL;
    bool is_current = present != NULL;
    for (size_t i = 0; i < rebuild->leaders.count && is_current; i++) {
        is_current = rebuild->leaders.items[i].config_number <= present->number;
    }
    /* Recovered groups wait for every group that the configs list. */
    for (uint32_t i = 0; is_current && rebuild->abandons_shards && i < present->group_count; i++) {
        is_current = has_survived(rebuild, present->groups[i].id);
    }
    if (is_current && !may_have_lost_transfers(rebuild, present)) {
        return 0;
    }
    struct config_plan *plan = mem_calloc(1, sizeof(*plan));
    int error = ERR_INVALID;
    make_plan(rebuild, present, plan);
    if (plan->config_count == 0) {
        (void)snprintf(rebuild->why, sizeof(rebuild->why), "cannot rebuild the shard map: %.200s",
                       plan->problems[0].text);
    } else if (plan->shards_missing > 0 && !rebuild->abandons_shards) {
        (void)snprintf(rebuild->why, sizeof(rebuild->why),
                       "no surviving group has %u of the shards; start a node that has them, or "
                       "add --abandon-shards to give up their data",
                       plan->shards_missing);
    } else {
        error = replace_history(rebuild, plan, history);
    }
    config_plan_deinit(plan);
    free(plan);
    return error;
}
