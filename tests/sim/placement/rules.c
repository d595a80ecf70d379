/* The rules of cluster/placement/plan.h, checked after every round without the planner's code. */
#include "world.h"

#include <inttypes.h>

uint32_t rules_voters_wanted(const struct world *world, uint64_t group_id)
{
    uint32_t nodes = 0;
    for (size_t i = 0; i < world->topology.nodes.count; i++) {
        nodes += world->topology.nodes.items[i].mode != TOPOLOGY_REMOVING;
    }
    uint32_t wanted = world->topology.settings.replicas;
    wanted = group_id == 0 && wanted < 3 ? 3 : wanted;
    return wanted < nodes ? wanted : nodes;
}

static const struct topology_job *job_that_removes(const struct world *world, uint64_t group_id,
                                                   uint64_t id)
{
    for (size_t i = 0; i < world->topology.jobs.count; i++) {
        const struct topology_job *job = &world->topology.jobs.items[i];
        if (job->group_id == group_id && job->old_id == id && job->kind != JOB_TRANSFER) {
            return job;
        }
    }
    return NULL;
}

static void check_group(const struct world *world, const struct group *group)
{
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *a = &group->copies[i];
        REQUIRE(world,
                a->is_assigned || a->machine == NULL || a->role != ROLE_VOTER || !group->is_joined,
                "voter %" PRIu64 " of group %" PRIu64 " is not in the topology", a->id, group->id);
        for (uint32_t k = 0; k < i && a->is_assigned; k++) {
            const struct copy *b = &group->copies[k];
            REQUIRE(world,
                    !b->is_assigned || a->machine != b->machine ||
                        job_that_removes(world, group->id, a->id) != NULL ||
                        job_that_removes(world, group->id, b->id) != NULL,
                    "rule 1: group %" PRIu64 " has two replicas on one machine", group->id);
        }
    }
}

/* Whether the new replica of a job shares its zone although a usable node offers a new zone. */
static void check_zone(struct world *world, const struct topology_job *job,
                       const struct copy *added)
{
    struct group *group = group_get(world, job->group_id);
    uint32_t beside[ZONES_MAX] = {0};
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *copy = &group->copies[i];
        if (copy->is_assigned && copy != added && copy->id != job->old_id) {
            beside[copy->machine->zone]++;
        }
    }
    const struct copy *old = group_find(group, job->old_id);
    bool is_optional =
        job->reason == JOB_BALANCE || job->reason == JOB_ZONES || job->reason == JOB_NODE_UNFIT;
    for (size_t i = 0; i < world->topology.nodes.count && beside[added->machine->zone] > 0; i++) {
        const struct topology_node *node = &world->topology.nodes.items[i];
        const struct machine *machine = machine_of(world, node->id);
        /* A move that leaves the number of zones as it is breaks nothing. */
        bool is_offered = is_optional
                              ? old != NULL && machine == old->machine
                              : !node->dead && node->mode != TOPOLOGY_REMOVING &&
                                    !machine_has_defect(world, machine, FITNESS_DISK_SPACE) &&
                                    !machine_has_defect(world, machine, FITNESS_UNREACHABLE);
        REQUIRE(world, !is_offered || beside[machine->zone] > 0,
                "rule 1: job %" PRIu64 " passes over the zone of %s", job->id, node->address);
    }
}

static void check_rate(const struct world *world, const struct topology_job *job)
{
    uint32_t incoming = 0;
    uint32_t outgoing = 0;
    const struct machine *ends[2] = {NULL, NULL};
    for (const struct topology_job *other = job;; other--) {
        struct group *group = world->groups.items[other->group_id];
        const struct copy *to = group_find(group, other->new_id);
        const struct copy *from = group_find(group, group->polled_leader_id);
        if (other == job) {
            ends[0] = to->machine;
            ends[1] = from != NULL ? from->machine : NULL;
        }
        if ((other->kind == JOB_REPLACE || other->kind == JOB_ADD) && other->group_id != 0 &&
            !other->paused && group->polled_leader_id != 0 && other->step <= JOB_STEP_CATCH_UP) {
            incoming += to != NULL && to->machine == ends[0];
            outgoing += from != NULL && from->machine != NULL && from->machine == ends[1];
        }
        if (other == world->topology.jobs.items) {
            break;
        }
    }
    REQUIRE(world, job->group_id == 0 || (incoming <= 2 && outgoing <= 2),
            "rule 5: job %" PRIu64 " makes %u incoming and %u outgoing copies", job->id, incoming,
            outgoing);
}

static void check_new_job(struct world *world, const struct topology_job *job)
{
    world_trace(world,
                "job %" PRIu64 " %s group=%" PRIu64 " old=%" PRIu64 " new=%" PRIu64 " %s>%s %s",
                job->id, job_kind_name(job->kind), job->group_id, job->old_id, job->new_id,
                job->from, job->to, job_reason_name(job->reason));
    world->jobs_by_reason[job->reason]++;
    struct group *group = group_get(world, job->group_id);
    REQUIRE(world, job->reason != JOB_NODE_DEAD || world->mass_failure_ms != world->now_ms,
            "rule 4: job %" PRIu64 " starts during a mass failure", job->id);
    if (job->reason == JOB_BALANCE || (job->reason == JOB_NODE_UNFIT && job->kind == JOB_REPLACE)) {
        uint64_t node_id = group_find(group, job->new_id)->machine->node.id;
        REQUIRE(world, topology_find_node(&world->topology, node_id)->unfit_signals == 0,
                "rule 8: job %" PRIu64 " uses an unfit node", job->id);
    }
    for (uint32_t i = 0; i < group->copy_count && job->step == JOB_STEP_START; i++) {
        const struct copy *copy = &group->copies[i];
        if (job->kind == JOB_CREATE || copy->id == job->new_id) {
            REQUIRE(world,
                    topology_find_node(&world->topology, copy->machine->node.id)->mode ==
                        TOPOLOGY_ACTIVE,
                    "job %" PRIu64 " uses a node that is drained or removed", job->id);
            check_zone(world, job, copy);
        }
    }
    if (job->step == JOB_STEP_START && job->kind != JOB_CREATE) {
        check_rate(world, job);
    }
}

static void check_removal(const struct world *world, const struct group_view *view, uint64_t id)
{
    uint32_t voters = 0;
    uint32_t active = 0;
    const struct member_view *old = NULL;
    const struct topology_job *job = job_that_removes(world, view->id, id);
    REQUIRE(world, job != NULL, "replica %" PRIu64 " is removed without a job", id);
    bool is_replaced = false;
    for (uint32_t i = 0; i < view->member_count; i++) {
        const struct member_view *member = &view->members[i];
        if (member->id == id) {
            old = member;
        } else if (member->is_member && !member->is_learner) {
            voters++;
            active += member->is_active;
            is_replaced = is_replaced || member->id == job->new_id;
        }
    }
    REQUIRE(world, old != NULL && 2 * active > voters,
            "rule 3: removing %" PRIu64 " leaves %u of %u voters active", id, active, voters);
    REQUIRE(world, job->kind != JOB_REPLACE || is_replaced,
            "rule 3: %" PRIu64 " is removed before its replacement votes", id);
    REQUIRE(world,
            is_replaced || old->is_learner || !old->is_active ||
                voters >= rules_voters_wanted(world, view->id),
            "rule 2: removing the healthy voter %" PRIu64 " leaves only %u", id, voters);
}

static void check_action(const struct world *world, const struct action *action)
{
    bool has_running_job = false;
    for (size_t i = 0; i < world->topology.jobs.count; i++) {
        const struct topology_job *job = &world->topology.jobs.items[i];
        has_running_job |= job->group_id == action->group_id &&
                           (job->single_step || !(job->paused || world->topology.settings.paused));
    }
    REQUIRE(world, has_running_job, "an action on group %" PRIu64 " has no running job",
            action->group_id);
    const struct group_view *view = cluster_view_group(&world->view, action->group_id);
    REQUIRE(world,
            action->kind == ACTION_LEAVE || (view->leader_id != 0 && view->members_committed),
            "rule 3: group %" PRIu64 " is changed without a steady leader", view->id);
    if (action->kind == ACTION_REMOVE) {
        check_removal(world, view, action->replica_id);
    }
}

static void check_deaths(struct world *world)
{
    uint32_t all[ZONES_MAX + 1] = {0};
    uint32_t silent[ZONES_MAX + 1] = {0};
    const struct machine *declared = NULL;
    uint64_t after_ms = world->topology.settings.repair_after_ms;
    for (size_t i = 0; i < world->topology.nodes.count; i++) {
        const struct topology_node *node = &world->topology.nodes.items[i];
        const struct machine *machine = machine_of(world, node->id);
        if (node->mode == TOPOLOGY_REMOVING || (machine->was_dead && node->dead)) {
            continue;
        }
        uint64_t heard_ms = machine->heard_ms != 0 ? machine->heard_ms : world->office_ms;
        bool is_silent = !machine->is_up && world->now_ms - heard_ms >= PLAN_SILENT_MS;
        all[machine->zone]++;
        all[ZONES_MAX]++;
        silent[machine->zone] += is_silent;
        silent[ZONES_MAX] += is_silent;
        if (node->dead) {
            declared = machine;
            REQUIRE(world, world->now_ms - heard_ms >= after_ms, "rule 4: %s is dead too early",
                    node->address);
        }
    }
    bool is_mass = silent[ZONES_MAX] >= 2 && 4 * silent[ZONES_MAX] > all[ZONES_MAX];
    for (uint32_t i = 0; i < ZONES_MAX; i++) {
        is_mass = is_mass || (silent[i] >= 2 && silent[i] == all[i]);
    }
    world->mass_failure_ms = is_mass ? world->now_ms : world->mass_failure_ms;
    REQUIRE(world, !is_mass || world->plan.waiting[0] != '\0', "rule 4: no reason for waiting");
    REQUIRE(world, declared == NULL || world->now_ms - world->mass_failure_ms >= after_ms,
            "rule 4: %s is declared dead in a mass failure", declared->node.address);
}

static void check_ports(const struct world *world)
{
    uint64_t used[MACHINES_MAX];
    memset(used, 0, world->machine_count * sizeof(used[0]));
    for (size_t i = 0; i < world->topology.replicas.count; i++) {
        const struct topology_replica *replica = &world->topology.replicas.items[i];
        uint64_t *ports = &used[replica->node_id % MACHINES_MAX];
        REQUIRE(world, (*ports >> replica->port_offset & 1) == 0,
                "the port of replica %" PRIu64 " is assigned twice", replica->id);
        *ports |= UINT64_C(1) << replica->port_offset;
    }
}

void rules_check_round(struct world *world)
{
    check_deaths(world);
    for (size_t i = 0; i < world->topology.jobs.count; i++) {
        if (world->topology.jobs.items[i].id > world->checked_job_id) {
            check_new_job(world, &world->topology.jobs.items[i]);
        }
    }
    world->checked_job_id = world->topology.last_job_id;
    for (size_t i = 0; i < world->plan.actions.count; i++) {
        check_action(world, &world->plan.actions.items[i]);
    }
    if (world->plan.changed) {
        check_ports(world);
        for (size_t i = 0; i < world->topology.history.count; i++) {
            const struct topology_job *job = &world->topology.history.items[i];
            REQUIRE(world, (job->step == JOB_STEP_CANCELED) == (job->cancel != JOB_CANCEL_NONE),
                    "job %" PRIu64 " is canceled without a cause", job->id);
        }
        for (size_t i = 0; i < world->groups.count; i++) {
            check_group(world, world->groups.items[i]);
        }
    }
}

void rules_check_deletion(struct world *world, const struct group *group, const struct copy *copy)
{
    if (!group->is_joined && group->shards == 0) {
        return;
    }
    REQUIRE(world, copy->role != ROLE_VOTER && copy->committed_role != ROLE_VOTER,
            "voter %" PRIu64 " of group %" PRIu64 " is deleted", copy->id, group->id);
    uint32_t good = 0;
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *other = &group->copies[i];
        good += other->role == ROLE_VOTER && other->has_data && !copy_is_lost(other);
    }
    REQUIRE(world, good > 0, "the last good copy of group %" PRIu64 " is deleted", group->id);
}
