/* ordered_presplit. Each round halves or moves many ranges. A group's run migrates as one range, and is
 * split further at its destination. */
#include "shardctl/ordered/ordered_internal.h"

#include "base/containers/array.h"
#include "base/min_max.h"
#include "shardctl/view.h"

#define ASK_NS   (2 * NS_PER_S)
#define ROUND_NS (30 * NS_PER_S)

struct presplit {
    struct ordered_run run; /* first, because an attempt gets only this */
    const struct shard_map *model;
    struct key_interval keys;
    uint32_t first, count;  /* in model->order */
    ARRAY(uint64_t) groups; /* one for each run; the present owner comes first */
    bool finished;
};

static void choose_groups(struct presplit *plan, const struct config *config)
{
    uint64_t owner = config->owners[shard_map_find(config->map, plan->keys.start)];
    const struct config_group *present = config_find_group(config, owner);
    size_t first = present != NULL ? (size_t)(present - config->groups) : 0;
    for (size_t i = 0; i < config->group_count && plan->groups.count < plan->count; i++) {
        const struct config_group *group = &config->groups[(first + i) % config->group_count];
        if (!group->departed && !group->leaving) {
            ARRAY_PUSH(&plan->groups, group->id);
        }
    }
}

/* Returns false if the shard needs no step. */
static bool find_step(const struct presplit *plan, const struct config *config, uint32_t shard,
                      struct range_step *step)
{
    const struct key_interval keys = shard_map_keys(config->map, shard);
    uint32_t position = 0;
    size_t count =
        shard_map_overlap(plan->model, key_interval_intersect(keys, plan->keys), &position);
    size_t first = position - plan->first;
    size_t run_count = plan->groups.count;
    size_t first_run = first * run_count / plan->count;
    size_t last_run = (first + count - 1) * run_count / plan->count;
    size_t middle = first + count / 2;
    *step = (struct range_step){.kind = RANGE_STEP_SPLIT, .shard = shard, .why = CONFIG_JOB_MOVE};
    if (first_run != last_run) {
        middle = ((first_run + last_run + 1) / 2 * plan->count + run_count - 1) / run_count;
    } else if (config->owners[shard] != plan->groups.items[first_run] &&
               key_interval_covers(plan->keys, keys)) {
        step->kind = RANGE_STEP_MOVE;
        step->group = plan->groups.items[first_run];
        return true;
    }
    step->key = shard_map_keys(plan->model, plan->model->order[plan->first + middle]).start;
    return count > 1;
}

/* The config as of which the shard is ready for a step; 0: it is not. */
static uint64_t ready_in(const struct view *view, uint32_t shard)
{
    const struct view_replica *leader = view_leader(view, view->config->owners[shard]);
    if (leader == NULL || config_find_job(view->config, shard) != NULL) {
        return 0;
    }
    for (uint32_t i = 0; i < leader->status->shard_count; i++) {
        if (leader->status->shards[i].shard == shard && leader->status->shards[i].transferable) {
            return min_of(leader->status->config_number, view->config->number);
        }
    }
    return 0;
}

static int try_round(struct ordered_run *run, const struct msg_query_response *state)
{
    struct presplit *plan = (struct presplit *)run;
    const struct config *config = state->config;
    struct msg_change_ranges_request request = {.action = RANGE_ACTION_STEPS, .manual = true};
    struct view view = {0};
    if (plan->groups.count == 0) {
        choose_groups(plan, config);
    }
    uint32_t first = 0;
    uint32_t count =
        plan->groups.count > 0 ? shard_map_overlap(config->map, plan->keys, &first) : 0;
    view_take_with(run->ctl, config_clone(config), ASK_NS, VIEW_PLAIN, &view);
    plan->finished = true;
    for (uint32_t i = first; i < first + count && request.step_count < RANGE_STEPS_MAX; i++) {
        struct range_step *step = &request.steps[request.step_count];
        if (find_step(plan, config, config->map->order[i], step)) {
            plan->finished = false;
            step->reported_config = ready_in(&view, step->shard);
            request.step_count += step->reported_config != 0;
        }
    }
    view_deinit(&view);
    (void)snprintf(run->waits_for, sizeof(run->waits_for), "a range is splitting or migrating");
    return request.step_count > 0 ? ordered__send(run, &request)
           : plan->finished       ? CTL_DONE
                                  : ORDERED_AGAIN;
}

int ordered_presplit(struct ctl *ctl, const struct shard_map *model, struct key_interval keys)
{
    struct presplit plan = {
        .run = {.ctl = ctl, .timeout_ns = ROUND_NS}, .model = model, .keys = keys};
    plan.count = shard_map_overlap(model, keys, &plan.first);
    plan.finished = plan.count < 2;
    int code = CTL_DONE;
    /* Undisturbed, each range needs at most one split and one move. */
    for (uint32_t round = 0; round < 2 * plan.count && !plan.finished && code == CTL_DONE;
         round++) {
        code = ordered__repeat(&plan.run, try_round);
    }
    ARRAY_DEINIT(&plan.groups);
    return code;
}
