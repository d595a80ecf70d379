/* Raft groups, reduced to what raft/core/membership.c accepts: one change at a time, which takes
 * effect at once and may be undone if its leader fails before the commit. */
#include "world.h"

#include <inttypes.h>
#include <stdio.h>

struct group *group_get(struct world *world, uint64_t id)
{
    while (world->groups.count <= id) {
        struct group *group = mem_calloc(1, sizeof(*group));
        group->id = world->groups.count;
        ARRAY_PUSH(&world->groups, group);
    }
    return world->groups.items[id];
}

struct copy *group_find(struct group *group, uint64_t id)
{
    for (uint32_t i = 0; i < group->copy_count; i++) {
        if (group->copies[i].id == id) {
            return &group->copies[i];
        }
    }
    return NULL;
}

struct copy *group_add_copy(struct world *world, struct group *group, uint64_t id)
{
    REQUIRE(world, group->copy_count < COPIES_MAX, "group %" PRIu64 " piles up copies", group->id);
    struct copy *copy = &group->copies[group->copy_count++];
    *copy = (struct copy){.id = id};
    return copy;
}

void group_seed_voter(struct world *world, struct group *group, uint64_t id,
                      struct machine *machine)
{
    struct copy *copy = group_add_copy(world, group, id);
    copy->role = copy->committed_role = ROLE_VOTER;
    copy->is_stored = copy->has_data = true;
    group->is_bootstrapped = group->has_joined = group->is_joined = true;
    (void)snprintf(copy->address, ADDRESS_BYTES_MAX, "by-hand:%" PRIu64, 7000 + id);
    if (machine != NULL) {
        copy->machine = machine;
        copy->port_offset = TOPOLOGY_PORT_FIRST;
        machine->stored_ports |= UINT64_C(1) << copy->port_offset;
        topology_address(machine->node.address, copy->port_offset, copy->address);
        topology_add_replica(
            &world->topology,
            &(struct topology_replica){group->id, id, machine->node.id, copy->port_offset});
        driver_commit(world);
    }
}

uint64_t group_bytes(const struct world *world, const struct group *group)
{
    return group->shards * world->shard_bytes;
}

bool copy_runs(const struct copy *copy)
{
    return copy->is_stored && !copy->has_failed &&
           (copy->machine == NULL || (copy->machine->is_up && copy->is_assigned));
}

bool copy_is_lost(const struct copy *copy)
{
    return copy->has_failed || (copy->machine != NULL && machine_is_lost(copy->machine));
}

bool group_survives(const struct group *group, const struct machine *machine,
                    const struct copy *copy)
{
    int margin = 0;
    int committed_margin = 0;
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *other = &group->copies[i];
        bool is_left = other != copy && (machine == NULL || other->machine != machine) &&
                       !copy_is_lost(other) && other->has_data;
        margin += other->role != ROLE_VOTER ? 0 : is_left ? 1 : -1;
        committed_margin += other->committed_role != ROLE_VOTER ? 0 : is_left ? 1 : -1;
    }
    return margin > 0 && committed_margin > 0;
}

static bool has_quorum(const struct group *group, const struct copy *without)
{
    int margin = 0;
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *copy = &group->copies[i];
        if (copy->role == ROLE_VOTER && copy != without) {
            bool runs = copy_runs(copy);
            if (!runs && !group->has_led) {
                return false; /* a group starts only with all its first members */
            }
            margin += runs ? 1 : -1;
        }
    }
    return margin > 0;
}

static void change_role(struct world *world, struct group *group, struct copy *copy, enum role role)
{
    copy->role = role;
    copy->contact_ms = world->now_ms;
    group->commit_ms = world->now_ms + rng_between(&world->rng, 1, 250);
}

static void set_leader(struct world *world, struct group *group, uint64_t id)
{
    world_trace(world, "leader group=%" PRIu64 " replica=%" PRIu64, group->id, id);
    group->leader_id = id;
    group->has_led = group->has_led || id != 0;
    group->election_ms = world->now_ms + rng_between(&world->rng, 500, 2 * SECOND);
    for (uint32_t i = 0; i < group->copy_count; i++) {
        group->copies[i].contact_ms = world->now_ms;
        group->copies[i].received_bytes = 0;
    }
}

static void execute_on_leader(struct world *world, struct group *group, struct copy *copy,
                              enum action_kind kind)
{
    bool is_current = copy_runs(copy) && copy->has_data;
    if (kind == ACTION_ADD_LEARNER && copy->role == ROLE_NONE && copy->machine != NULL) {
        topology_address(copy->machine->node.address, copy->port_offset, copy->address);
        change_role(world, group, copy, ROLE_LEARNER);
    } else if (kind == ACTION_PROMOTE && copy->role == ROLE_LEARNER && is_current) {
        change_role(world, group, copy, ROLE_VOTER);
    } else if (kind == ACTION_REMOVE && copy->role != ROLE_NONE && has_quorum(group, copy)) {
        change_role(world, group, copy, ROLE_NONE);
    } else if (kind == ACTION_SET_ADDRESS && copy->role != ROLE_NONE && copy->machine != NULL) {
        topology_address(copy->machine->node.address, copy->port_offset, copy->address);
    } else if (kind == ACTION_TRANSFER && copy->role == ROLE_VOTER && is_current) {
        set_leader(world, group, copy->id);
    }
}

void group_execute(struct world *world, const struct action *action)
{
    struct group *group = group_get(world, action->group_id);
    struct copy *copy = group_find(group, action->replica_id);
    if (action->kind == ACTION_JOIN) {
        if (!group->has_joined) {
            group->is_joined = group->has_joined = true;
            for (uint32_t i = 0; i < group->copy_count; i++) {
                group->copies[i].is_listed = group->copies[i].is_assigned;
            }
        }
    } else if (action->kind == ACTION_LEAVE) {
        group->is_leaving = group->is_joined;
    } else if (copy != NULL && group->leader_id != 0 && group->commit_ms == 0) {
        execute_on_leader(world, group, copy, action->kind);
    }
}

static void elect(struct world *world, struct group *group)
{
    if (world->now_ms < group->election_ms || !has_quorum(group, NULL)) {
        return;
    }
    uint32_t first = (uint32_t)rng_below(&world->rng, group->copy_count);
    const struct copy *winner = NULL;
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *copy = &group->copies[(first + i) % group->copy_count];
        if (copy->role == ROLE_VOTER && copy_runs(copy) &&
            (winner == NULL || (!group->has_led && copy->id < winner->id))) {
            winner = copy;
        }
    }
    set_leader(world, group, winner != NULL ? winner->id : 0);
}

static void finish_change(struct group *group, bool commits)
{
    for (uint32_t i = 0; i < group->copy_count; i++) {
        struct copy *copy = &group->copies[i];
        copy->role = copy->committed_role = commits ? copy->role : copy->committed_role;
    }
    group->commit_ms = 0;
}

static void replicate(struct world *world, struct group *group, struct copy *copy)
{
    copy->contact_ms = world->now_ms;
    if (!copy->has_data && !machine_has_defect(world, copy->machine, FITNESS_DISK_SPACE)) {
        uint64_t total = group_bytes(world, group);
        uint64_t left = total > copy->received_bytes ? total - copy->received_bytes : 0;
        uint64_t most = world->topology.settings.repair_bytes_per_s * world->step_ms / SECOND;
        copy->received_bytes += left < most ? left : most;
        world->copied_bytes += left < most ? left : most;
        copy->has_data = left <= most;
    }
}

static void step_group(struct world *world, struct group *group)
{
    const struct copy *leader = group_find(group, group->leader_id);
    if (leader == NULL) {
        group->leader_id = 0;
        elect(world, group);
        return;
    }
    if (!copy_runs(leader) || !has_quorum(group, NULL) || leader->committed_role == ROLE_NONE) {
        if (rng_chance(&world->rng, 1, 2)) {
            finish_change(group, false);
        }
        set_leader(world, group, 0);
        return;
    }
    if (group->commit_ms != 0 && world->now_ms >= group->commit_ms) {
        finish_change(group, true);
        group->listing_ms = world->now_ms + rng_below(&world->rng, SECOND);
    }
    for (uint32_t i = 0; i < group->copy_count; i++) {
        struct copy *copy = &group->copies[i];
        if (copy->role != ROLE_NONE && copy_runs(copy)) {
            replicate(world, group, copy);
        }
        if (world->now_ms >= group->listing_ms && group->id != 0) {
            copy->is_listed = group->is_joined && copy->committed_role == ROLE_VOTER;
        }
    }
}

void groups_step(struct world *world)
{
    for (size_t i = 0; i < world->groups.count; i++) {
        step_group(world, world->groups.items[i]);
    }
}
