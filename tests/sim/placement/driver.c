/* The controller leader: it polls the cluster, runs the planner and executes its actions. */
#include "world.h"

#include <inttypes.h>
#include <time.h>

enum { IDLE_POLL_MS = 2000, BUSY_POLL_MS = 100 };

static void load(struct world *world)
{
    topology_deinit(&world->topology);
    int error = topology_decode(buf_view(&world->stored), &world->topology);
    REQUIRE(world, error == 0, "the stored topology does not decode");
}

void driver_commit(struct world *world)
{
    buf_clear(&world->stored);
    topology_encode(&world->topology, &world->stored);
    load(world);
    for (size_t i = 0; i < world->groups.count; i++) {
        struct group *group = world->groups.items[i];
        for (uint32_t k = 0; k < group->copy_count; k++) {
            group->copies[k].is_assigned = false;
        }
    }
    for (size_t i = 0; i < world->topology.replicas.count; i++) {
        const struct topology_replica *replica = &world->topology.replicas.items[i];
        struct group *group = group_get(world, replica->group_id);
        struct copy *copy = group_find(group, replica->id);
        if (copy == NULL) {
            copy = group_add_copy(world, group, replica->id);
            copy->machine = machine_of(world, replica->node_id);
            copy->port_offset = replica->port_offset;
        }
        REQUIRE(world, copy->machine == machine_of(world, replica->node_id),
                "replica ID %" PRIu64 " is reused", replica->id);
        copy->is_assigned = true;
    }
}

static void take_office(struct world *world)
{
    world_trace(world, "failover");
    plan_deinit(&world->plan);
    world->office_ms = world->now_ms;
    world->mass_failure_ms = 0;
    for (uint32_t i = 0; i < world->machine_count; i++) {
        world->machines[i].heard_ms = 0;
    }
    for (size_t i = 0; i < world->groups.count; i++) {
        struct group *group = world->groups.items[i];
        group->polled_leader_id = 0;
        group->polled_committed = group->polled_migrating = false;
        group->poll_ms = world->now_ms + rng_below(&world->rng, 500);
        for (uint32_t k = 0; k < group->copy_count; k++) {
            group->copies[k].polled = (struct member_view){0};
        }
    }
}

static void hear(struct world *world, struct machine *machine)
{
    bool is_due = machine->heard_ms == 0 ? rng_below(&world->rng, SECOND) < 2 * world->step_ms ||
                                               world->now_ms - world->office_ms >= SECOND
                                         : world->now_ms - machine->heard_ms >= SECOND;
    if (machine->is_up && is_due) {
        if (machine->heard_ms < machine->since_ms || machine->heard_ms == 0) {
            machine->heard_since_ms = world->now_ms;
        }
        machine->heard_ms = world->now_ms;
    }
}

static void view_nodes(struct world *world)
{
    ARRAY_RESIZE(&world->node_views, world->topology.nodes.count);
    for (size_t i = 0; i < world->topology.nodes.count; i++) {
        struct machine *machine = machine_of(world, world->topology.nodes.items[i].id);
        hear(world, machine);
        machine->was_dead = world->topology.nodes.items[i].dead;
        bool heard = machine->heard_ms != 0;
        uint64_t known_ms = machine->is_up && machine->since_ms > world->office_ms
                                ? machine->since_ms
                                : world->office_ms;
        world->node_views.items[i] = (struct node_view){
            .heard = heard,
            .silent_ms = world->now_ms - (heard ? machine->heard_ms : known_ms),
            .up_ms = heard ? world->now_ms - machine->heard_since_ms : 0,
            .disk_free_bytes = heard ? UINT64_C(1) << 50 : 0,
            .disk_full = heard && machine_has_defect(world, machine, FITNESS_DISK_SPACE),
            .vitals = machine_vitals(world, machine),
            .stored_ports = heard ? machine->stored_ports : 0,
        };
    }
}

static void poll_group(struct world *world, struct group *group)
{
    group->poll_ms = world->now_ms + IDLE_POLL_MS;
    group->polled_leader_id = group->leader_id;
    group->polled_committed = group->leader_id != 0 && group->commit_ms == 0;
    group->polled_migrating = group->leader_id != 0 && group->shards != group->shards_wanted;
    for (uint32_t i = 0; i < group->copy_count; i++) {
        struct copy *copy = &group->copies[i];
        struct member_view *view = &copy->polled;
        *view = (struct member_view){.responds = copy_runs(copy)};
        if (group->leader_id != 0 && copy->role != ROLE_NONE) {
            /* The driver measures this, so it restarts with a failover. */
            uint64_t since_ms =
                copy->contact_ms > world->office_ms ? copy->contact_ms : world->office_ms;
            view->failed_ms = view->responds ? 0 : world->now_ms - since_ms;
            view->is_member = true;
            view->is_learner = copy->role == ROLE_LEARNER;
            view->is_active = view->responds;
            view->caught_up = view->responds && copy->has_data;
            if (copy->role == ROLE_VOTER && copy->id != group->leader_id &&
                machine_has_defect(world, copy->machine, FITNESS_REPLICATION_LAG)) {
                view->caught_up = false;
                view->lagging_ms = MINUTE;
            }
            memcpy(view->address, copy->address, ADDRESS_BYTES_MAX);
        }
    }
}

static void view_group(struct world *world, struct group *group)
{
    bool is_known = group->is_joined;
    for (uint32_t i = 0; i < group->copy_count; i++) {
        is_known = is_known || group->copies[i].is_assigned;
    }
    if (!is_known) {
        return;
    }
    if (world->now_ms >= group->poll_ms) {
        poll_group(world, group);
    }
    ARRAY_RESERVE(&world->group_views, 1);
    struct group_view *view = &world->group_views.items[world->group_views.count++];
    view->id = group->id;
    view->leader_id = group->polled_leader_id;
    view->members_committed = group->polled_committed;
    view->is_joined = group->is_joined;
    view->is_leaving = group->is_leaving;
    view->is_migrating = group->polled_migrating;
    view->is_released = !group->is_joined;
    view->bytes = group_bytes(world, group);
    view->member_count = 0;
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *copy = &group->copies[i];
        if (copy->is_assigned || copy->polled.is_member) {
            REQUIRE(world, view->member_count < GROUP_REPLICAS_MAX, "too many members");
            struct member_view *member = &view->members[view->member_count++];
            *member = copy->polled;
            member->id = copy->id;
            member->is_listed = copy->is_listed;
        }
    }
}

static void observe(struct world *world)
{
    for (size_t i = 0; i < world->topology.jobs.count; i++) {
        struct group *group = group_get(world, world->topology.jobs.items[i].group_id);
        if (group->poll_ms > world->now_ms + BUSY_POLL_MS) {
            group->poll_ms = world->now_ms + BUSY_POLL_MS - world->step_ms;
        }
    }
    view_nodes(world);
    world->group_views.count = 0;
    for (size_t i = 0; i < world->groups.count; i++) {
        view_group(world, world->groups.items[i]);
    }
    world->view = (struct cluster_view){.now_ms = world->now_ms,
                                        .shard_count = world->shard_count,
                                        .nodes = world->node_views.items,
                                        .groups = world->group_views.items,
                                        .group_count = world->group_views.count};
}

static void execute_actions(struct world *world)
{
    static const char *const names[] = {"add_learner", "promote", "remove", "set_address",
                                        "transfer",    "join",    "leave"};
    bool config_changed = false;
    bool joins_are_lost = rng_chance(&world->rng, world->mishap_percent, 100);
    for (size_t i = 0; i < world->plan.actions.count; i++) {
        const struct action *action = &world->plan.actions.items[i];
        bool is_lost = action->kind == ACTION_JOIN
                           ? joins_are_lost
                           : rng_chance(&world->rng, world->mishap_percent, 100);
        world_trace(world, "action %s group=%" PRIu64 " replica=%" PRIu64 "%s", names[action->kind],
                    action->group_id, action->replica_id, is_lost ? " lost" : "");
        group_get(world, action->group_id)->polled_committed = false;
        if (is_lost) {
            continue;
        }
        group_execute(world, action);
        config_changed |= action->kind == ACTION_JOIN || action->kind == ACTION_LEAVE;
        if (rng_chance(&world->rng, world->mishap_percent, 100)) {
            ARRAY_PUSH(&world->late_actions,
                       (struct late_action){*action, world->now_ms + rng_below(&world->rng, 500)});
        }
    }
    if (config_changed) {
        shards_rebalance(world);
    }
}

static void repeat_actions(struct world *world)
{
    for (size_t i = world->late_actions.count; i-- > 0;) {
        if (world->now_ms >= world->late_actions.items[i].time_ms) {
            group_execute(world, &world->late_actions.items[i].action);
            ARRAY_REMOVE(&world->late_actions, i);
        }
    }
}

static uint64_t cpu_ns(void)
{
    struct timespec time = {0};
    (void)clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
    return (uint64_t)time.tv_sec * 1000000000 + (uint64_t)time.tv_nsec;
}

static void run_planner(struct world *world)
{
    bool is_timed = world->machine_count >= 100; /* the clock costs more than a small round */
    uint64_t start_ns = is_timed ? cpu_ns() : 0;
    plan_round(&world->topology, &world->view, &world->plan);
    if (is_timed) {
        ARRAY_PUSH(&world->round_ns, cpu_ns() - start_ns);
    }
}

void driver_step(struct world *world)
{
    repeat_actions(world);
    uint64_t leader_id = group_get(world, 0)->leader_id;
    if (leader_id != world->controller_id && leader_id != 0) {
        take_office(world);
    }
    world->controller_id = leader_id;
    if (leader_id == 0) {
        return;
    }
    observe(world);
    machines_follow_topology(world);
    run_planner(world);
    /* Failovers are most harmful in rounds that do something. */
    bool fails = world->failover_odds != 0 &&
                 rng_chance(&world->rng, world->plan.changed ? 100 : 1, world->failover_odds);
    if (fails && rng_chance(&world->rng, 1, 2)) {
        load(world);
        take_office(world);
        return;
    }
    if (world->plan.changed) {
        driver_commit(world);
    }
    rules_check_round(world);
    if (!fails || rng_chance(&world->rng, 1, 2)) {
        execute_actions(world);
    }
    if (fails) {
        take_office(world);
    }
}
