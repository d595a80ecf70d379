/* One round of placement: observe, plan, replicate, act.
 *
 * The leader polls each replica every two seconds, more often during a job, and an idle follower
 * every ten. These checks guard against a stale view:
 *   - The view ignores a group leader whose term is lower than one seen before.
 *   - Members change only if the leader reports its membership as committed, in a status that
 *     was requested after the last action returned.
 *   - Raft refuses to promote a learner that lags, or to remove a voter that the quorum needs.
 *   - An old replica is removed only once the config lists the new one, so clients find the
 *     group. */
#include "shardctrler/placement/placement_internal.h"

#include "base/log.h"

#include <inttypes.h>

/* Planning may use a fifth of a core, however large the cluster is. */
enum { REST_TIMES = 4 };
enum { CLOCK_STEP_MS = 500 }; /* less is drift */

static void observe_nodes(struct placement *placement, uint64_t now_ns)
{
    const struct topology *topology = &placement->topology;
    for (size_t i = placement->heartbeats.count; i-- > 0;) {
        if (topology_find_node(topology, placement->heartbeats.items[i].node_id) == NULL) {
            ARRAY_DEINIT(&placement->heartbeats.items[i].stored);
            json_decref(placement->heartbeats.items[i].faults);
            ARRAY_REMOVE(&placement->heartbeats, i);
        }
    }
    placement->node_views.count = 0;
    for (size_t i = 0; i < topology->nodes.count; i++) {
        const struct heartbeat *last =
            placement__find_heartbeat(placement, topology->nodes.items[i].id);
        struct node_view view = {.silent_ms = (now_ns - placement->leading_since_ns) / NS_PER_MS};
        if (last != NULL) {
            view = (struct node_view){.heard = true,
                                      .silent_ms = (now_ns - last->heard_ns) / NS_PER_MS,
                                      .up_ms = (now_ns - last->up_since_ns) / NS_PER_MS,
                                      .disk_free_bytes = last->disk_free_bytes,
                                      .disk_full = last->disk_full,
                                      .vitals = last->vitals};
            for (size_t k = 0; k < last->stored.count; k++) {
                view.stored_ports |= UINT64_C(1) << last->stored.items[k].replica.port_offset;
            }
        }
        ARRAY_PUSH(&placement->node_views, view);
    }
    placement->view.nodes = placement->node_views.items;
}

static void observe_time(struct placement *placement)
{
    placement__compare_clocks(placement);
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t now_ms = placement__wall_ms();
    int64_t step_ms =
        (int64_t)(now_ms - placement->view.now_ms - (now_ns - placement->view_ns) / NS_PER_MS);
    if (placement->view_ns != 0 && llabs(step_ms) >= CLOCK_STEP_MS) {
        plan_shift_times(&placement->topology, &placement->plan, step_ms);
    }
    placement->view_ns = now_ns;
    placement->view.now_ms = now_ms;
}

void placement__observe(struct placement *placement)
{
    struct node_status status;
    struct config *config = NULL;
    node_status(placement->options.node, &status);
    if (config_machine_latest(placement->options.machine, &config) == 0) {
        config_free(placement->config);
        placement->config = config;
    }
    observe_time(placement);
    placement->view.instance_id = node_foundation(placement->options.node);
    placement->view.shard_count = placement->config->map->hash_count;
    placement->view.range_count = placement->config->shard_count - placement->view.shard_count;
    observe_nodes(placement, placement->view_ns);
    const struct observer_input input = {&placement->topology, placement->config,
                                         &status.raft.membership, placement->view.now_ms};
    uint64_t due_ns =
        placement->view_ns + observer_update(placement->observer, &input, &placement->view);
    /* A round that is due earlier stays so. */
    if (placement->next_round_ns > due_ns) {
        placement->next_round_ns = due_ns;
    }
}

/* ---- joining and leaving ---- */

static struct config_group describe_group(const struct placement *placement, uint64_t id)
{
    const struct group_view *view = cluster_view_group(&placement->view, id);
    const struct msg_status_response *leader =
        observer_status(placement->observer, id, view->leader_id);
    struct config_group group = {
        .id = id, .foundation = leader->foundation, .level = leader->level};
    for (uint32_t i = 0; i < leader->member_count; i++) {
        if (!leader->members[i].learner) {
            struct config_replica *replica = &group.replicas[group.replica_count++];
            replica->id = leader->members[i].id;
            memcpy(replica->address, leader->members[i].address, sizeof(replica->address));
        }
    }
    return group;
}

static void change_groups(struct placement *placement, enum action_kind kind)
{
    ARRAY(struct config_group) joining = {0};
    struct msg_leave_request *leave = mem_calloc(1, sizeof(*leave));
    for (size_t i = 0; i < placement->plan.actions.count; i++) {
        const struct action *action = &placement->plan.actions.items[i];
        if (action->kind == kind && kind == ACTION_JOIN) {
            ARRAY_PUSH(&joining, describe_group(placement, action->group_id));
        } else if (action->kind == kind && leave->group_count < GROUPS_MAX) {
            leave->group_ids[leave->group_count++] = action->group_id;
        }
    }
    struct buf request = {0};
    if (joining.count > 0) {
        msg_join_request_encode(&(struct msg_join_request){.group_count = (uint32_t)joining.count,
                                                           .groups = joining.items,
                                                           .ahead = true},
                                &request);
    } else if (leave->group_count > 0) {
        leave->ahead = true;
        msg_leave_request_encode(leave, &request);
    }
    if (request.size > 0 && placement->view_ns >= placement->next_group_change_ns) {
        int error = placement__propose(
            placement, kind == ACTION_JOIN ? CONFIG_COMMAND_JOIN : CONFIG_COMMAND_LEAVE, &request);
        if (error != 0) {
            placement->next_group_change_ns = placement->view_ns + 5 * NS_PER_S;
            log_event(LOG_WARN, "placement.action_failed", "action=%s error=%s",
                      kind == ACTION_JOIN ? "join" : "leave", err_name(error));
        }
    }
    buf_deinit(&request);
    ARRAY_DEINIT(&joining);
    free(leave);
}

/* ---- rounds ---- */

static void log_job(const struct topology_job *job)
{
    log_event(LOG_INFO, "placement.job",
              "id=%" PRIu64 " kind=%s target_group=%" PRIu64 " step=%s reason=%s from=\"%s\" "
              "to=\"%s\" canceled=\"%s\"",
              job->id, job_kind_name(job->kind), job->group_id, job_step_name(job->step),
              job_reason_name(job->reason), job->from, job->to,
              job->step == JOB_STEP_CANCELED ? job_cancel_text(job->cancel) : "");
}

static void log_verdicts(struct placement *placement)
{
    for (size_t i = 0; i < placement->topology.nodes.count; i++) {
        const struct topology_node *node = &placement->topology.nodes.items[i];
        struct heartbeat *last = placement__find_heartbeat(placement, node->id);
        if (last == NULL || last->logged_signals == node->unfit_signals) {
            continue;
        }
        last->logged_signals = node->unfit_signals;
        json_t *fitness = placement__fitness_json(placement, i);
        log_event(node->unfit_signals != 0 ? LOG_WARN : LOG_INFO, "placement.fitness",
                  "address=%s verdict=%s text=\"%s\"", node->address, json_text(fitness, "fitness"),
                  json_text(json_array_get(json_object_get(fitness, "problems"), 0), "text"));
        json_decref(fitness);
    }
}

static void log_changes(const struct placement *placement, const char *waiting_before)
{
    const struct topology *topology = &placement->topology;
    for (size_t i = 0; placement->plan.changed && i < topology->history.count; i++) {
        if (topology->history.items[i].step_ms == placement->view.now_ms) {
            log_job(&topology->history.items[i]);
        }
    }
    for (size_t i = 0; placement->plan.changed && i < topology->jobs.count; i++) {
        if (topology->jobs.items[i].step_ms == placement->view.now_ms) {
            log_job(&topology->jobs.items[i]);
        }
    }
    if (placement->plan.waiting[0] != '\0' &&
        strcmp(placement->plan.waiting, waiting_before) != 0) {
        log_event(LOG_WARN, "placement.waits", "text=\"%s\"", placement->plan.waiting);
    }
}

void placement__run_round(struct placement *placement)
{
    char waiting_before[sizeof(placement->plan.waiting)];
    memcpy(waiting_before, placement->plan.waiting, sizeof(waiting_before));
    placement->next_round_ns = UINT64_MAX;
    placement__observe(placement);
    log_verdicts(placement);
    plan_round(&placement->topology, &placement->view, &placement->plan);
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t rested_ns = now_ns + REST_TIMES * (now_ns - placement->view_ns);
    if (!placement->plan.changed || placement__commit(placement) == 0) {
        log_changes(placement, waiting_before);
        for (size_t i = 0; i < placement->plan.actions.count; i++) {
            const struct action *action = &placement->plan.actions.items[i];
            if (action->kind != ACTION_JOIN && action->kind != ACTION_LEAVE) {
                observer_act(placement->observer, &placement->topology, action);
            }
        }
        change_groups(placement, ACTION_JOIN);
        change_groups(placement, ACTION_LEAVE);
        placement__assist_moves(placement);
        placement__register_recovered(placement);
    }
    if (placement->next_round_ns < rested_ns) {
        placement->next_round_ns = rested_ns;
    }
}
