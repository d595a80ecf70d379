/* Advances jobs. A step ends when the view shows its result, never because an action was sent, so a
 * new controller leader continues every job from the topology alone. */
#include "cluster/placement/plan_internal.h"

#include "base/mutant.h"

#include <stdio.h>

enum { TRANSFER_MS = 5000 };

static const struct member_view absent;

static const struct member_view *member_of(const struct group_view *group, uint64_t id)
{
    const struct member_view *member = group_view_member(group, id);
    return member != NULL ? member : &absent;
}

static bool is_steady(const struct group_view *group)
{
    return group->leader_id != 0 && group->members_committed;
}

static void act(struct round *round, enum action_kind kind, uint64_t group_id, uint64_t replica_id)
{
    ARRAY_PUSH(&round->plan->actions, (struct action){kind, group_id, replica_id});
}

static void enter(struct round *round, struct topology_job *job, enum job_step step)
{
    job->step = step;
    job->step_ms = round->view->now_ms;
    job->single_step = false;
    round->plan->changed = true;
}

static void cancel(struct round *round, struct topology_job *job, enum job_cancel cause)
{
    job->cancel = cause;
    enter(round, job, JOB_STEP_CANCELED);
}

static bool is_finished(const struct topology_job *job)
{
    return job->step == JOB_STEP_DONE || job->step == JOB_STEP_CANCELED;
}

static bool has_timed_out(const struct round *round, const struct topology_job *job,
                          uint64_t limit_ms)
{
    return topology_job_runs(round->topology, job) &&
           plan__elapsed_ms(round, job->step_ms) >= limit_ms;
}

static void avoid(struct round *round, const struct node_state *node)
{
    if (node != NULL) {
        ARRAY_PUSH(&round->plan->failures,
                   (struct plan_failure){node->node->id, round->view->now_ms});
    }
}

/* ---- starting ---- */

static void name_node(const struct round *round, uint64_t group_id, uint64_t replica_id,
                      char out[ADDRESS_BYTES_MAX])
{
    const struct node_state *node = plan__node_of(round, group_id, replica_id);
    const struct group_view *group = cluster_view_group(round->view, group_id);
    (void)snprintf(out, ADDRESS_BYTES_MAX, "%s",
                   node != NULL    ? node->node->address
                   : group != NULL ? member_of(group, replica_id)->address
                                   : "");
}

static const struct topology_job *add_job(struct round *round, struct topology_job job)
{
    static const enum job_step first_steps[] = {
        [JOB_REPLACE] = JOB_STEP_START,         [JOB_ADD] = JOB_STEP_START,
        [JOB_REMOVE] = JOB_STEP_REMOVE,         [JOB_CREATE] = JOB_STEP_START,
        [JOB_RETIRE] = JOB_STEP_LEAVE,          [JOB_TRANSFER] = JOB_STEP_TRANSFER,
        [JOB_READDRESS] = JOB_STEP_SET_ADDRESS,
    };
    struct topology *topology = round->topology;
    job.id = ++topology->last_job_id;
    job.started_ms = round->view->now_ms;
    enter(round, &job, job.step != 0 ? job.step : first_steps[job.kind]);
    name_node(round, job.group_id, job.old_id, job.from);
    name_node(round, job.group_id, job.new_id, job.to);
    ARRAY_PUSH(&topology->jobs, job);
    return &topology->jobs.items[topology->jobs.count - 1];
}

void plan__start_job(struct round *round, struct topology_job job)
{
    plan__count_job(round, add_job(round, job));
}

void plan__count_job(struct round *round, const struct topology_job *job)
{
    struct group_state *group = plan__group(round, job->group_id);
    if (group == NULL) {
        return; /* created in this round */
    }
    struct node_state *from = plan__node_of(round, job->group_id, job->old_id);
    struct node_state *to = plan__node_of(round, job->group_id, job->new_id);
    struct node_state *leader = plan__node_of(round, job->group_id, group->view->leader_id);
    bool is_counted = job->group_id != 0 && !group->is_retiring;
    group->is_creating |= job->kind == JOB_CREATE;
    group->is_retiring |= job->kind == JOB_RETIRE;
    group->is_transferring |= job->kind == JOB_TRANSFER;
    group->is_busy |= job->kind != JOB_RETIRE && job->kind != JOB_TRANSFER;
    if (job->kind == JOB_TRANSFER) {
        if (is_counted && leader != NULL && to != NULL) {
            leader->leaders--;
            to->leaders++;
        }
        return;
    }
    if (is_counted && from != NULL) {
        from->replicas--;
    }
    /* A job that is paused alone, or whose group is lost, must not hold up the others. */
    if (job->paused || group->is_lost || (job->kind != JOB_REPLACE && job->kind != JOB_ADD)) {
        return;
    }
    round->is_repairing |= job->reason != JOB_BALANCE && job->reason != JOB_ZONES;
    if (job->group_id != 0 && to != NULL) {
        to->incoming++;
    }
    if (job->group_id != 0 && leader != NULL) {
        leader->outgoing++;
    }
}

/* ---- replicas ---- */

static uint32_t count_voters_without(const struct group_view *group, uint64_t id, bool only_active)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < group->member_count; i++) {
        const struct member_view *member = &group->members[i];
        count += member->is_member && !member->is_learner && member->id != id &&
                 (member->is_active || !only_active);
    }
    return count;
}

static bool keeps_majority_without(const struct group_view *group, uint64_t id)
{
    return count_voters_without(group, id, true) * 2 > count_voters_without(group, id, false) ||
           MUTANT(placement_removes_the_majority);
}

/* Since the job was planned, another voter may have failed or the replication factor risen. The
 * group then needs this voter, and a job that waited to remove it would block the repair. */
static bool is_needed(const struct round *round, const struct topology_job *job,
                      const struct group_view *group)
{
    const struct member_view *old = member_of(group, job->old_id);
    const struct node_set others = plan__nodes_of(round, group, old->id);
    if (!old->is_active || old->is_learner) {
        return false;
    }
    if (!keeps_majority_without(group, old->id)) {
        return !plan__contains(&others, plan__node_of(round, group->id, old->id));
    }
    return job->kind == JOB_REMOVE &&
           count_voters_without(group, old->id, false) < plan__voters_wanted(round, group->id);
}

static void step_remove(struct round *round, struct topology_job *job,
                        const struct group_view *group)
{
    const struct member_view *old = member_of(group, job->old_id);
    const struct member_view *added = member_of(group, job->new_id);
    if (!old->is_member) {
        if (!old->is_listed) {
            topology_remove_replica(round->topology, job->group_id, job->old_id);
            enter(round, job, JOB_STEP_DONE);
        }
        return;
    }
    if (is_needed(round, job, group)) {
        cancel(round, job, JOB_CANCEL_VOTER_NEEDED);
        return;
    }
    /* Clients find the group through the config, so it must list the new voter first. */
    bool is_replaced = job->kind != JOB_REPLACE || (added->is_active && !added->is_learner &&
                                                    (group->id == 0 || added->is_listed));
    if (!is_replaced || !keeps_majority_without(group, old->id)) {
        return;
    }
    if (old->id != group->leader_id) {
        act(round, ACTION_REMOVE, group->id, old->id);
    } else if (plan__choose_leader(round, group) != 0) {
        act(round, ACTION_TRANSFER, group->id, plan__choose_leader(round, group));
    }
}

static void step_replica(struct round *round, struct topology_job *job,
                         const struct group_view *group)
{
    const struct member_view *added = member_of(group, job->new_id);
    if (job->step == JOB_STEP_START) {
        if (added->responds) {
            enter(round, job, JOB_STEP_ADD_LEARNER);
        }
    } else if (!is_steady(group)) {
        return;
    } else if (job->step == JOB_STEP_REMOVE) {
        step_remove(round, job, group);
    } else if (job->step == JOB_STEP_ADD_LEARNER) {
        if (added->is_member) {
            enter(round, job, JOB_STEP_CATCH_UP);
        } else {
            act(round, ACTION_ADD_LEARNER, group->id, job->new_id);
        }
    } else if (!added->is_member) {
        enter(round, job, JOB_STEP_ADD_LEARNER);
    } else if (job->step == JOB_STEP_CATCH_UP) {
        if (!added->is_learner || added->caught_up) {
            enter(round, job, JOB_STEP_PROMOTE);
        }
    } else if (!added->is_learner) {
        enter(round, job, job->kind == JOB_REPLACE ? JOB_STEP_REMOVE : JOB_STEP_DONE);
    } else if (added->caught_up) {
        act(round, ACTION_PROMOTE, group->id, job->new_id);
    }
}

static enum job_cancel failure_of_target(const struct round *round, const struct topology_job *job,
                                         const struct group_view *group)
{
    const struct node_state *node = plan__node_of(round, job->group_id, job->new_id);
    const struct member_view *added = member_of(group, job->new_id);
    if (node == NULL || !node->is_usable || node->view->silent_ms >= PLAN_STEP_MS) {
        return JOB_CANCEL_TARGET_GONE;
    }
    if (job->step == JOB_STEP_START) {
        return !added->responds && has_timed_out(round, job, PLAN_STEP_MS) ? JOB_CANCEL_NOT_STARTED
                                                                           : JOB_CANCEL_NONE;
    }
    if (job->step == JOB_STEP_REMOVE && is_steady(group) && !added->is_member) {
        return JOB_CANCEL_NOT_A_MEMBER;
    }
    if (job->step == JOB_STEP_CATCH_UP && node->view->disk_full) {
        return JOB_CANCEL_TARGET_FULL;
    }
    if (added->unreachable_ms >= PLAN_STEP_MS) {
        return JOB_CANCEL_TARGET_UNFIT;
    }
    return added->failed_ms >= PLAN_STEP_MS ? JOB_CANCEL_NO_RESPONSE : JOB_CANCEL_NONE;
}

static bool is_obsolete(const struct round *round, const struct topology_job *job,
                        const struct group_view *group)
{
    const struct node_state *node = plan__node_of(round, job->group_id, job->old_id);
    if (job->step >= JOB_STEP_PROMOTE) {
        return false;
    }
    if (job->reason == JOB_NODE_DEAD || job->reason == JOB_REPLICA_FAILED) {
        return node != NULL && node->is_up && member_of(group, job->old_id)->is_active;
    }
    if (job->reason == JOB_NODE_UNFIT) {
        return node != NULL && node->is_up && node->is_fit;
    }
    return job->reason == JOB_NODE_REMOVED && node != NULL && node->is_usable;
}

/* Once the new replica may be a member, another job has to remove it. */
static void cancel_replica_job(struct round *round, size_t index, enum job_cancel cause)
{
    struct topology_job *job = &round->topology->jobs.items[index];
    const struct topology_job undo = {.kind = JOB_REMOVE,
                                      .reason = JOB_REPLICA_COUNT,
                                      .group_id = job->group_id,
                                      .old_id = job->new_id};
    bool may_be_member = job->step != JOB_STEP_START;
    cancel(round, job, cause);
    if (may_be_member) {
        (void)add_job(round, undo);
    } else {
        topology_remove_replica(round->topology, undo.group_id, undo.old_id);
    }
}

static void advance_replica_job(struct round *round, size_t index, const struct group_view *group)
{
    struct topology_job *job = &round->topology->jobs.items[index];
    bool runs = topology_job_runs(round->topology, job);
    /* If the old replica is gone already, the new one is part of the group, whatever its state. */
    bool may_cancel = job->kind != JOB_REMOVE && (runs || job->step == JOB_STEP_START) &&
                      (job->step != JOB_STEP_REMOVE ||
                       (is_steady(group) && member_of(group, job->old_id)->is_member));
    enum job_cancel failure = may_cancel ? failure_of_target(round, job, group) : JOB_CANCEL_NONE;
    if (failure != JOB_CANCEL_NONE) {
        avoid(round, plan__node_of(round, job->group_id, job->new_id));
        cancel_replica_job(round, index, failure);
    } else if (may_cancel && is_obsolete(round, job, group)) {
        cancel_replica_job(round, index, JOB_CANCEL_SOURCE_RETURNED);
    } else {
        for (enum job_step before = 0;
             before != job->step && !is_finished(job) && topology_job_runs(round->topology, job);) {
            before = job->step;
            step_replica(round, job, group);
        }
    }
}

/* ---- groups ---- */

static void forget_group(struct round *round, uint64_t group_id, bool may_delete)
{
    struct topology *topology = round->topology;
    size_t count = 0;
    for (const struct topology_replica *replica;
         (replica = topology_group(topology, group_id, &count)) != NULL;) {
        topology_remove_replica(topology, group_id, replica->id);
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        struct topology_job *job = &topology->jobs.items[i];
        if (job->group_id == group_id && !is_finished(job)) {
            cancel(round, job, JOB_CANCEL_GROUP_GONE);
        }
    }
    if (may_delete) {
        if (topology->retired.count == TOPOLOGY_RETIRED_MAX) {
            ARRAY_REMOVE(&topology->retired, 0);
        }
        ARRAY_PUSH(&topology->retired, group_id);
    }
}

static bool has_dead_node_to_remove(const struct round *round, const struct group_view *group)
{
    const struct node_set nodes = plan__nodes_of(round, group, 0);
    for (uint32_t i = 0; i < nodes.count; i++) {
        if (nodes.items[i]->node->dead && nodes.items[i]->node->mode == TOPOLOGY_REMOVING) {
            return true;
        }
    }
    return false;
}

/* A group starts only with all its first members. */
static bool cannot_start(struct round *round, const struct topology_job *job,
                         const struct group_view *group)
{
    size_t count = 0;
    bool timed_out = has_timed_out(round, job, PLAN_STEP_MS);
    bool failed = timed_out;
    const struct topology_replica *replicas = topology_group(round->topology, group->id, &count);
    for (size_t i = 0; i < count; i++) {
        const struct node_state *node = plan__node_of(round, group->id, replicas[i].id);
        if (!node->is_usable || (timed_out && !member_of(group, replicas[i].id)->responds)) {
            avoid(round, node);
            failed = true;
        }
    }
    return failed;
}

static void advance_create(struct round *round, struct topology_job *job,
                           const struct group_view *group)
{
    bool runs = topology_job_runs(round->topology, job);
    if (group->is_joined) {
        enter(round, job, JOB_STEP_DONE);
    } else if (group->leader_id != 0) {
        if (job->step == JOB_STEP_START && runs) {
            enter(round, job, JOB_STEP_JOIN);
        }
    } else if (job->step == JOB_STEP_START ? cannot_start(round, job, group)
                                           : plan__majority_is_dead(round, group)) {
        cancel(round, job, JOB_CANCEL_NOT_STARTED);
        forget_group(round, group->id, true); /* it never owned a shard */
    }
}

/* New groups join together, so that no shard migrates twice. */
static void join_groups(struct round *round)
{
    const struct topology *topology = round->topology;
    for (size_t i = 0; i < topology->jobs.count; i++) {
        const struct topology_job *job = &topology->jobs.items[i];
        if (job->kind == JOB_CREATE && job->step == JOB_STEP_START &&
            topology_job_runs(topology, job)) {
            return;
        }
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        const struct topology_job *job = &topology->jobs.items[i];
        const struct group_view *group = cluster_view_group(round->view, job->group_id);
        if (job->step == JOB_STEP_JOIN && topology_job_runs(topology, job) && group != NULL &&
            is_steady(group)) {
            act(round, ACTION_JOIN, job->group_id, 0);
        }
    }
}

static void advance_retire(struct round *round, struct topology_job *job,
                           const struct group_view *group)
{
    if (!topology_job_runs(round->topology, job)) {
        return;
    }
    if (group->is_joined && !group->is_leaving && group->leader_id == 0) {
        /* Its shards cannot move, and a pending leave would keep the operator from abandoning it. */
        cancel(round, job, JOB_CANCEL_NO_LEADER);
    } else if (group->is_joined && !group->is_leaving) {
        act(round, ACTION_LEAVE, group->id, 0);
    } else if (group->is_released && group->leader_id != 0 && !group->is_migrating) {
        enter(round, job, JOB_STEP_DONE);
        forget_group(round, group->id, true);
    } else if (group->is_released && plan__majority_is_dead(round, group) &&
               has_dead_node_to_remove(round, group)) {
        /* The operator abandoned it. What remains of it may be the only copy of its data. */
        enter(round, job, JOB_STEP_DONE);
        forget_group(round, group->id, false);
    }
}

/* ---- leadership and addresses ---- */

static void advance_transfer(struct round *round, struct topology_job *job,
                             const struct group_view *group)
{
    const struct node_state *to = plan__node_of(round, group->id, job->new_id);
    if (group->leader_id == job->new_id) {
        enter(round, job, JOB_STEP_DONE);
    } else if (has_timed_out(round, job, TRANSFER_MS)) {
        avoid(round, to);
        cancel(round, job, JOB_CANCEL_TIMED_OUT);
    } else if (to == NULL || to->node->mode != TOPOLOGY_ACTIVE) {
        cancel(round, job, JOB_CANCEL_TARGET_GONE);
    } else if (!to->is_fit && job->reason == JOB_BALANCE) {
        cancel(round, job, JOB_CANCEL_TARGET_UNFIT);
    } else if (group->leader_id != 0 && group->leader_id != job->old_id) {
        cancel(round, job, JOB_CANCEL_LEADER_CHANGED);
    } else if (topology_job_runs(round->topology, job) && is_steady(group) &&
               member_of(group, job->new_id)->caught_up) {
        act(round, ACTION_TRANSFER, group->id, job->new_id);
    }
}

static void advance_readdress(struct round *round, struct topology_job *job,
                              const struct group_view *group)
{
    const struct topology_replica *replica =
        topology_find_replica(round->topology, group->id, job->new_id);
    const struct member_view *member = member_of(group, job->new_id);
    if (!topology_job_runs(round->topology, job) || !is_steady(group)) {
        return;
    }
    if (replica == NULL || !member->is_member) {
        cancel(round, job, JOB_CANCEL_NOT_A_MEMBER);
        return;
    }
    char address[ADDRESS_BYTES_MAX];
    topology_address(plan__node_of(round, group->id, job->new_id)->node->address,
                     replica->port_offset, address);
    if (strcmp(address, member->address) == 0) {
        enter(round, job, JOB_STEP_DONE);
    } else {
        act(round, ACTION_SET_ADDRESS, group->id, job->new_id);
    }
}

/* Time that a job spends waiting for the operator does not count toward its timeouts. A step that
 * began in the future is from a leader whose clock was ahead. */
static void follow_pause(struct round *round, struct topology_job *job)
{
    bool runs = topology_job_runs(round->topology, job);
    if (runs == (job->step_ms == 0) || job->step_ms > round->view->now_ms) {
        job->step_ms = runs ? round->view->now_ms : 0;
        round->plan->changed = true;
    }
}

static void advance(struct round *round, size_t index)
{
    struct topology_job *job = &round->topology->jobs.items[index];
    const struct group_view *group = cluster_view_group(round->view, job->group_id);
    if (group == NULL) {
        cancel(round, job, JOB_CANCEL_GROUP_GONE); /* a group that was run by hand has left */
        return;
    }
    follow_pause(round, job);
    switch (job->kind) {
    case JOB_REPLACE:
    case JOB_ADD:
    case JOB_REMOVE:
        advance_replica_job(round, index, group);
        break;
    case JOB_CREATE:
        advance_create(round, job, group);
        break;
    case JOB_RETIRE:
        advance_retire(round, job, group);
        break;
    case JOB_TRANSFER:
        advance_transfer(round, job, group);
        break;
    case JOB_READDRESS:
        advance_readdress(round, job, group);
        break;
    }
}

/* Recovered controllers may have forgotten that a new group has joined and received shards, so they
 * must not delete it for failing to start. Without its job, it is retired only if it is empty. */
static void cancel_creations_after_recovery(struct round *round)
{
    struct topology *topology = round->topology;
    if (topology->instance_id == round->view->instance_id) {
        return;
    }
    for (size_t i = 0; i < topology->jobs.count; i++) {
        if (topology->jobs.items[i].kind == JOB_CREATE) {
            cancel(round, &topology->jobs.items[i], JOB_CANCEL_RECOVERY);
        }
    }
    topology->instance_id = round->view->instance_id;
    round->plan->changed = true;
}

void plan__advance_jobs(struct round *round)
{
    struct topology *topology = round->topology;
    cancel_creations_after_recovery(round);
    for (size_t i = 0; i < topology->jobs.count; i++) {
        if (!is_finished(&topology->jobs.items[i])) {
            advance(round, i);
        }
    }
    join_groups(round);
    size_t kept = 0;
    for (size_t i = 0; i < topology->jobs.count; i++) {
        const struct topology_job job = topology->jobs.items[i];
        if (!is_finished(&job)) {
            topology->jobs.items[kept++] = job;
            continue;
        }
        if (topology->history.count == TOPOLOGY_HISTORY_MAX) {
            ARRAY_REMOVE(&topology->history, 0);
        }
        ARRAY_PUSH(&topology->history, job);
    }
    topology->jobs.count = kept;
}
