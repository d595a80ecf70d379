/* Machines: their processes and disks. */
#include "world.h"

#include <inttypes.h>
#include <stdio.h>

static struct machine *create(struct world *world, uint32_t zone, uint32_t weight)
{
    REQUIRE(world, world->machine_count < MACHINES_MAX, "too many machines");
    uint32_t index = world->machine_count++;
    struct machine *machine = &world->machines[index];
    *machine = (struct machine){
        .node = {.id = rng_between(&world->rng, 1, UINT32_MAX) * MACHINES_MAX + index,
                 .cores = 4 * weight,
                 .memory_bytes = (uint64_t)weight << 33},
        .zone = zone,
        .weight = weight,
        .is_up = true,
        .since_ms = world->now_ms,
    };
    (void)snprintf(machine->node.address, ADDRESS_BYTES_MAX, "m%u-z%u:7400", index, zone);
    (void)snprintf(machine->node.zone, TOPOLOGY_ZONE_BYTES_MAX, "z%u", zone);
    return machine;
}

static struct machine *enroll(struct world *world, struct machine *machine)
{
    world_trace(world, "join %s weight=%u", machine->node.address, machine->weight);
    machine->is_registered = true;
    (void)topology_add_node(&world->topology, &machine->node);
    driver_commit(world);
    return machine;
}

struct machine *machine_add(struct world *world, uint32_t zone, uint32_t weight)
{
    return enroll(world, create(world, zone, weight));
}

struct machine *machine_reinstall(struct world *world, const struct machine *lost)
{
    struct machine *machine = create(world, lost->zone, lost->weight);
    memcpy(machine->node.address, lost->node.address, ADDRESS_BYTES_MAX);
    return enroll(world, machine);
}

struct machine *machine_of(const struct world *world, uint64_t node_id)
{
    return &world->machines[node_id % MACHINES_MAX];
}

void machine_stop(struct world *world, struct machine *machine, uint64_t returns_ms)
{
    world_trace(world, "stop %s until=%" PRId64, machine->node.address,
                returns_ms == NEVER ? -1 : (int64_t)(returns_ms / SECOND));
    machine->is_up = false;
    machine->since_ms = world->now_ms;
    machine->returns_ms = returns_ms;
}

void machine_set_mode(struct world *world, const struct machine *machine, enum topology_mode mode)
{
    static const char *const commands[] = {"activate", "drain", "remove"};
    struct topology_node *node = topology_find_node(&world->topology, machine->node.id);
    if (node != NULL && node->mode != mode) {
        world_trace(world, "%s %s", commands[mode], node->address);
        node->mode = mode;
        driver_commit(world);
    }
}

bool machine_is_lost(const struct machine *machine)
{
    return !machine->is_up && machine->returns_ms == NEVER;
}

bool machine_stays(const struct world *world, const struct machine *machine)
{
    const struct topology_node *node = topology_find_node(&world->topology, machine->node.id);
    return node != NULL && node->mode != TOPOLOGY_REMOVING && !machine_is_lost(machine);
}

uint64_t machine_bytes(const struct world *world, const struct machine *machine)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < world->topology.replicas.count; i++) {
        const struct topology_replica *replica = &world->topology.replicas.items[i];
        if (replica->node_id == machine->node.id && replica->group_id < world->groups.count) {
            struct group *group = world->groups.items[replica->group_id];
            const struct copy *copy = group_find(group, replica->id);
            bytes += copy != NULL && copy->has_data ? group_bytes(world, group) : 0;
        }
    }
    return bytes;
}

uint64_t machine_even_bytes(const struct world *world, const struct machine *machine)
{
    uint64_t weights = 0;
    for (uint32_t i = 0; i < world->machine_count; i++) {
        weights += machine_stays(world, &world->machines[i]) ? world->machines[i].weight : 0;
    }
    uint64_t total = world->shard_count * world->shard_bytes * rules_voters_wanted(world, 1);
    return weights == 0 ? 0 : total * machine->weight / weights;
}

void machines_step(struct world *world)
{
    for (uint32_t i = 0; i < world->machine_count; i++) {
        struct machine *machine = &world->machines[i];
        const struct topology_node *node = topology_find_node(&world->topology, machine->node.id);
        if (node == NULL && machine->is_registered) {
            machine->is_registered = false;
            machine_stop(world, machine, NEVER);
        } else if (node != NULL && !machine->is_up && world->now_ms >= machine->returns_ms) {
            world_trace(world, "start %s", machine->node.address);
            machine->is_up = true;
            machine->since_ms = world->now_ms;
            if (node->mode == TOPOLOGY_DRAINED) {
                machine_set_mode(world, machine, TOPOLOGY_ACTIVE);
            }
        }
    }
}

static void bootstrap(struct world *world, struct group *group)
{
    REQUIRE(world, !group->has_joined, "group %" PRIu64 " is bootstrapped again", group->id);
    for (uint32_t i = 0; i < group->copy_count && !group->is_bootstrapped; i++) {
        struct copy *copy = &group->copies[i];
        copy->role = copy->committed_role = ROLE_VOTER;
        copy->has_data = true;
        topology_address(copy->machine->node.address, copy->port_offset, copy->address);
    }
    group->is_bootstrapped = true;
}

static void start_copy(struct world *world, struct group *group, struct copy *copy)
{
    bool bootstraps = false;
    const struct topology_replica *replica =
        topology_find_replica(&world->topology, group->id, copy->id);
    if (!topology_replica_runs(&world->topology, replica, &bootstraps)) {
        return;
    }
    uint64_t port = UINT64_C(1) << copy->port_offset;
    if ((copy->machine->stored_ports & port) != 0) {
        return; /* the planner had not heard of a replica that started and was canceled at once */
    }
    copy->machine->stored_ports |= port;
    copy->is_stored = true;
    if (bootstraps) {
        bootstrap(world, group);
    }
}

static void clean_up_copy(struct world *world, const struct group *group, struct copy *copy)
{
    const struct topology_replica stored = {group->id, copy->id, copy->machine->node.id,
                                            copy->port_offset};
    if (plan_may_delete(&world->topology, &world->view, &stored)) {
        world_trace(world, "delete group=%" PRIu64 " replica=%" PRIu64, group->id, copy->id);
        rules_check_deletion(world, group, copy);
        copy->is_stored = copy->has_data = false;
        copy->machine->stored_ports &= ~(UINT64_C(1) << copy->port_offset);
    }
}

static void follow_group(struct world *world, struct group *group)
{
    for (uint32_t i = group->copy_count; i-- > 0;) {
        struct copy *copy = &group->copies[i];
        if (copy->machine != NULL && copy->machine->is_up &&
            copy->machine->heard_ms == world->now_ms) {
            if (copy->is_assigned && !copy->is_stored) {
                start_copy(world, group, copy);
            } else if (copy->is_stored) {
                clean_up_copy(world, group, copy);
            }
        }
        bool is_stored = copy->is_stored && copy->machine != NULL && !copy_is_lost(copy);
        is_stored = is_stored || (copy->is_stored && copy->has_failed);
        if (!copy->is_assigned && !is_stored && copy->role == ROLE_NONE &&
            copy->committed_role == ROLE_NONE && !copy->is_listed && !copy->polled.is_member) {
            *copy = group->copies[--group->copy_count];
        }
    }
}

void machines_follow_topology(struct world *world)
{
    for (size_t i = 0; i < world->groups.count; i++) {
        follow_group(world, world->groups.items[i]);
    }
}
