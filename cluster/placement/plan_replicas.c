/* Decides which replicas to add, replace and remove. */
#include "cluster/placement/plan_internal.h"

#include "base/mutant.h"

#include <inttypes.h>
#include <stdio.h>

static bool may_change(const struct round *round, const struct group_state *group)
{
    /* A group that this round has forgotten is still in the view, and must not be adopted. */
    bool is_ours =
        group->is_managed || (round->topology->settings.adopts && group->view->is_joined);
    return is_ours && group->view->leader_id != 0 && group->view->members_committed &&
           !group->is_busy && plan__may_start_job(round);
}

static uint32_t count_members(const struct group_view *group, bool with_learners)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < group->member_count; i++) {
        count += group->members[i].is_member && (with_learners || !group->members[i].is_learner);
    }
    return count;
}

/* Starts `job`, which lacks only its new replica, if the node and the group's leader are free. */
static bool start_copy(struct round *round, const struct group_view *group, struct topology_job job,
                       struct node_state *node)
{
    const struct node_state *leader = plan__node_of(round, group->id, group->leader_id);
    bool is_urgent = job.reason != JOB_BALANCE && job.reason != JOB_ZONES;
    uint32_t limit = group->id == 0 || MUTANT(placement_copies_without_limit) ? UINT32_MAX
                     : is_urgent                                              ? PLAN_COPIES_MAX
                                                                              : 1;
    if (!node->accepts || node->incoming >= limit ||
        (leader != NULL && leader->outgoing >= limit) || !plan__has_port(round, node)) {
        return false;
    }
    job.group_id = group->id;
    job.new_id = plan__assign(round, group->id, node);
    plan__start_job(round, job);
    return true;
}

/* ---- repair ---- */

/* Why the member must leave its group; 0: it may stay. */
static enum job_reason reason_to_leave(const struct round *round, const struct group_state *group,
                                       const struct member_view *member)
{
    const struct node_state *node = plan__member_node(group, member);
    uint64_t after_ms = round->topology->settings.repair_after_ms;
    if (node == NULL) {
        /* The controllers move last, because servers that are run by hand depend on them. */
        return group->view->id != 0 || !round->has_foreign_data ? JOB_ADOPTION : 0;
    }
    if (node->node->mode == TOPOLOGY_REMOVING && (node->node->dead || !group->is_retiring)) {
        return JOB_NODE_REMOVED;
    }
    if (round->holds_repairs) {
        return 0;
    }
    if (node->node->dead) {
        return JOB_NODE_DEAD;
    }
    bool has_failed = node->is_up && node->view->up_ms >= after_ms && member->failed_ms >= after_ms;
    return has_failed ? JOB_REPLICA_FAILED : 0;
}

/* Of two voters, the one with the higher result is removed first. */
static double surplus_rank(const struct round *round, const struct group_state *group,
                           const struct member_view *member)
{
    const struct node_state *node = plan__member_node(group, member);
    double rank = member->is_active ? 0 : 1e6;
    rank += reason_to_leave(round, group, member) != 0 ? 1e5 : 0;
    if (node != NULL) {
        const struct node_set others = plan__nodes_of(round, group->view, member->id);
        rank += 1e3 * plan__count_in_zone(&others, node->zone);
        rank += node->loses_leaders ? 500 : 0;
        rank += node->replicas > 0 ? plan__cost(node->replicas - 1, node->weight) : 0;
    }
    return rank - (member->id == group->view->leader_id ? 0.01 : 0);
}

static const struct member_view *worst_voter(const struct round *round,
                                             const struct group_state *group, bool must_leave)
{
    const struct member_view *worst = NULL;
    for (uint32_t i = 0; i < group->view->member_count; i++) {
        const struct member_view *member = &group->view->members[i];
        if (member->is_member && !member->is_learner &&
            (!must_leave || reason_to_leave(round, group, member) != 0) &&
            (worst == NULL ||
             surplus_rank(round, group, member) > surplus_rank(round, group, worst))) {
            worst = member;
        }
    }
    return worst;
}

static void start_removal(struct round *round, const struct group_state *group,
                          const struct member_view *member)
{
    enum job_reason reason = reason_to_leave(round, group, member);
    plan__start_job(round, (struct topology_job){.kind = JOB_REMOVE,
                                                 .reason = reason != 0 ? reason : JOB_REPLICA_COUNT,
                                                 .group_id = group->view->id,
                                                 .old_id = member->id});
}

/* Handles a learner that no job looks after, or a member with an outdated address. */
static bool tidy_member(struct round *round, const struct group_state *group,
                        const struct member_view *member)
{
    uint64_t group_id = group->view->id;
    const struct node_state *node = plan__member_node(group, member);
    struct topology_job job = {.group_id = group_id, .new_id = member->id};
    if (member->is_learner && reason_to_leave(round, group, member) != 0) {
        start_removal(round, group, member);
        return true;
    }
    if (node == NULL) {
        return false;
    }
    char address[ADDRESS_BYTES_MAX];
    topology_address(node->node->address,
                     topology_find_replica(round->topology, group_id, member->id)->port_offset,
                     address);
    if (strcmp(address, member->address) != 0 && !node->node->is_displaced) {
        job.kind = JOB_READDRESS;
        job.reason = JOB_ADDRESS_CHANGED;
    } else if (member->is_learner && member->caught_up) {
        job.kind = JOB_ADD;
        job.step = JOB_STEP_PROMOTE;
        job.reason = JOB_REPLICA_COUNT;
    } else {
        return false;
    }
    plan__start_job(round, job);
    return true;
}

static void add_or_replace(struct round *round, const struct group_view *group,
                           struct topology_job job)
{
    const struct node_set others = plan__nodes_of(round, group, job.old_id);
    const struct node_state *old = plan__node_of(round, group->id, job.old_id);
    struct node_state *node = plan__choose_node(round, group, &others, old);
    if (job.reason == JOB_REPLICA_FAILED &&
        (node == NULL ||
         plan__count_in_zone(&others, node->zone) > plan__count_in_zone(&others, old->zone))) {
        struct node_state *same = plan__choose_node(round, group, &others, NULL);
        node = same != NULL ? same : node;
    }
    char name[32] = "the controllers";
    if (group->id != 0) {
        (void)snprintf(name, sizeof(name), "group %" PRIu64, group->id);
    }
    if (node == NULL) {
        plan__wait(round,
                   "no other node is alive and has the memory and disk space for a replica of %s; "
                   "add a node",
                   name);
    } else if (!node->accepts) {
        plan__wait(round, "a new replica of %s waits for node %s, which is %s", name,
                   node->node->address, node->is_up ? "drained" : "silent");
    } else {
        (void)start_copy(round, group, job, node);
    }
}

/* The replica still works, so it moves only to a fit node, and not at the cost of a zone. */
static void leave_unfit_node(struct round *round, const struct group_state *group)
{
    const struct group_view *view = group->view;
    for (uint32_t i = 0; i < view->member_count; i++) {
        const struct member_view *member = &view->members[i];
        const struct node_state *old = group->nodes[i];
        if (old == NULL || !old->loses_replicas || !member->is_member) {
            continue;
        }
        const struct node_set others = plan__nodes_of(round, view, member->id);
        struct node_state *node = plan__choose_node(round, view, &others, old);
        const struct topology_job job = {
            .kind = JOB_REPLACE, .reason = JOB_NODE_UNFIT, .old_id = member->id};
        if (node != NULL && plan__is_stable(node) &&
            plan__count_in_zone(&others, node->zone) <= plan__count_in_zone(&others, old->zone) &&
            start_copy(round, view, job, node)) {
            return;
        }
    }
}

/* With `urgent_only`, only a group that lacks an active voter is changed. */
static void repair_group(struct round *round, const struct group_state *group, bool urgent_only)
{
    const struct group_view *view = group->view;
    const struct member_view *leaving = worst_voter(round, group, true);
    if (urgent_only && (leaving == NULL || leaving->is_active)) {
        return;
    }
    for (uint32_t i = 0; i < view->member_count; i++) {
        if (view->members[i].is_member && tidy_member(round, group, &view->members[i])) {
            return;
        }
    }
    uint32_t wanted = plan__voters_wanted(round, view->id);
    /* Replicas that are run by hand are not given up for want of nodes. */
    bool adopts = leaving != NULL && reason_to_leave(round, group, leaving) == JOB_ADOPTION;
    if (adopts && round->staying_count < round->topology->settings.replicas) {
        plan__wait(round, "adoption needs %u nodes", round->topology->settings.replicas);
    } else if (view->id == 0 && !group->is_managed && leaving == NULL) {
        return;
    } else if (count_members(view, false) > wanted) {
        start_removal(round, group, worst_voter(round, group, false));
    } else if (leaving != NULL) {
        add_or_replace(round, view,
                       (struct topology_job){.kind = JOB_REPLACE,
                                             .reason = reason_to_leave(round, group, leaving),
                                             .old_id = leaving->id});
    } else if (count_members(view, true) < wanted && !group->is_retiring) {
        add_or_replace(round, view,
                       (struct topology_job){.kind = JOB_ADD, .reason = JOB_REPLICA_COUNT});
    } else if (!group->is_retiring && !group->is_transferring) {
        leave_unfit_node(round, group);
    }
}

void plan__repair(struct round *round)
{
    for (size_t i = 0; i < round->view->group_count; i++) {
        if (round->groups[i].is_lost) {
            plan__wait(round,
                       "group %" PRIu64 " has lost its majority and is not repaired; start its "
                       "nodes again, or run 'shardkv node recover' on a surviving node",
                       round->groups[i].view->id);
        }
    }
    for (int urgent_only = 1; urgent_only >= 0; urgent_only--) {
        for (size_t i = 0; i < round->view->group_count; i++) {
            if (may_change(round, &round->groups[i])) {
                repair_group(round, &round->groups[i], urgent_only == 1);
            }
        }
    }
}

/* ---- optional moves ---- */

static bool may_optimize(const struct round *round, const struct group_state *group)
{
    const struct group_view *view = group->view;
    for (uint32_t i = 0; i < view->member_count; i++) {
        const struct node_state *node = group->nodes[i];
        if (!view->members[i].is_active || view->members[i].is_learner || node == NULL ||
            !node->is_up) {
            return false;
        }
    }
    return may_change(round, group) && view->is_joined && !view->is_migrating &&
           !group->is_retiring && !group->is_transferring &&
           view->member_count == plan__voters_wanted(round, view->id);
}

static bool shares_a_zone(const struct group_state *group)
{
    for (uint32_t i = 0; i < group->view->member_count; i++) {
        for (uint32_t k = 0; k < i; k++) {
            if (group->nodes[i]->zone == group->nodes[k]->zone) {
                return true;
            }
        }
    }
    return false;
}

static bool some_zone_has_fewer(const struct round *round, const struct node_set *nodes,
                                uint32_t count)
{
    for (uint32_t zone = 0; zone < round->zone_count && count > 0; zone++) {
        if (plan__count_in_zone(nodes, zone) < count) {
            return true;
        }
    }
    return false;
}

void plan__spread_zones(struct round *round)
{
    for (size_t i = 0; i < round->view->group_count && round->zone_count > 1; i++) {
        const struct group_state *group = &round->groups[i];
        if (!may_optimize(round, group) || !shares_a_zone(group)) {
            continue;
        }
        const struct member_view *member = worst_voter(round, group, false);
        const struct node_state *old = plan__member_node(group, member);
        const struct node_set others = plan__nodes_of(round, group->view, member->id);
        uint32_t beside = plan__count_in_zone(&others, old->zone);
        if (!some_zone_has_fewer(round, &others, beside)) {
            continue;
        }
        struct node_state *node = plan__choose_node(round, group->view, &others, old);
        if (node != NULL && plan__is_stable(node) && !plan__is_tight(node, group->view) &&
            plan__count_in_zone(&others, node->zone) < beside) {
            (void)start_copy(round, group->view,
                             (struct topology_job){
                                 .kind = JOB_REPLACE, .reason = JOB_ZONES, .old_id = member->id},
                             node);
        }
    }
}

/* A replica that balancing may move. */
struct candidate {
    const struct group_state *group;
    uint64_t id;
    struct node_state *node;
    double gain; /* of its node, before this round's moves */
    struct node_set others;
};

static struct node_set other_nodes(const struct group_state *group, uint32_t index)
{
    struct node_set set = {0};
    for (uint32_t i = 0; i < group->view->member_count; i++) {
        if (i != index) {
            set.items[set.count++] = group->nodes[i];
        }
    }
    return set;
}

static double gain_of(const struct node_state *node)
{
    return plan__cost(node->replicas - 1, node->weight);
}

static double cost_of(const struct node_state *node)
{
    return plan__cost(node->replicas, node->weight) - (MUTANT(placement_moves_on_a_tie) ? 1e-9 : 0);
}

/* The fullest node first. Moving a follower spares a leadership transfer. */
static int compare_candidates(const void *left, const void *right)
{
    const struct candidate *a = left;
    const struct candidate *b = right;
    double difference = b->gain - a->gain;
    int leads = (a->id == a->group->view->leader_id) - (b->id == b->group->view->leader_id);
    return difference < 0   ? -1
           : difference > 0 ? 1
           : leads != 0     ? leads
                            : (a->id > b->id) - (a->id < b->id);
}

static int compare_targets(const void *left, const void *right)
{
    const struct node_state *a = *(struct node_state *const *)left;
    const struct node_state *b = *(struct node_state *const *)right;
    double difference = cost_of(a) - cost_of(b);
    return difference < 0 ? -1 : difference > 0 ? 1 : (a > b) - (a < b);
}

static void fill_node(struct round *round, struct node_state *node,
                      const struct candidate *candidates, size_t count)
{
    double cost = cost_of(node);
    for (size_t i = 0; i < count && candidates[i].gain > cost; i++) {
        const struct candidate *candidate = &candidates[i];
        const struct topology_job job = {
            .kind = JOB_REPLACE, .reason = JOB_BALANCE, .old_id = candidate->id};
        if (!candidate->group->is_busy && gain_of(candidate->node) > cost &&
            !plan__contains(&candidate->others, node) &&
            plan__count_in_zone(&candidate->others, node->zone) <=
                plan__count_in_zone(&candidate->others, candidate->node->zone) &&
            plan__has_room(node, candidate->group->view) &&
            !plan__is_tight(node, candidate->group->view) &&
            start_copy(round, candidate->group->view, job, node)) {
            return;
        }
    }
}

static bool groups_are_changing(const struct round *round)
{
    for (size_t i = 0; i < round->topology->jobs.count; i++) {
        const struct topology_job *job = &round->topology->jobs.items[i];
        if (job->kind == JOB_CREATE ||
            (job->kind == JOB_RETIRE && !plan__group(round, job->group_id)->is_lost)) {
            return true;
        }
    }
    return false;
}

void plan__balance_replicas(struct round *round)
{
    ARRAY(struct node_state *) targets = {0};
    ARRAY(struct candidate) candidates = {0};
    for (size_t i = 0; i < round->topology->nodes.count; i++) {
        if (plan__is_stable(&round->nodes[i]) && round->nodes[i].incoming == 0) {
            ARRAY_PUSH(&targets, &round->nodes[i]);
        }
    }
    if (targets.count == 0 || groups_are_changing(round)) {
        ARRAY_DEINIT(&targets);
        return;
    }
    qsort(targets.items, targets.count, sizeof(struct node_state *), compare_targets);
    double lowest = cost_of(targets.items[0]);
    for (size_t i = 0; i < round->view->group_count; i++) {
        const struct group_state *group = &round->groups[i];
        bool may_move = group->view->id != 0 && may_optimize(round, group);
        for (uint32_t k = 0; may_move && k < group->view->member_count; k++) {
            uint64_t id = group->view->members[k].id;
            struct node_state *node = group->nodes[k];
            if (gain_of(node) > lowest) {
                ARRAY_PUSH(&candidates, (struct candidate){group, id, node, gain_of(node),
                                                           other_nodes(group, k)});
            }
        }
    }
    if (candidates.count > 0) {
        qsort(candidates.items, candidates.count, sizeof(struct candidate), compare_candidates);
    }
    /* Half of the jobs are left for repairs. */
    for (size_t i = 0; i < targets.count && round->topology->jobs.count < PLAN_JOBS_MAX / 2; i++) {
        fill_node(round, targets.items[i], candidates.items, candidates.count);
    }
    ARRAY_DEINIT(&targets);
    ARRAY_DEINIT(&candidates);
}
