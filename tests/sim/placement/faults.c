/* Random faults and operator commands. No permanent fault takes a group's majority, so every run
 * must end in a healthy cluster. */
#include "world.h"

#include <inttypes.h>
#include <stdio.h>

static uint32_t count_staying(const struct world *world)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < world->machine_count; i++) {
        count += machine_stays(world, &world->machines[i]);
    }
    return count;
}

/* Adoption needs as many nodes as the replication factor. */
static bool may_shrink(const struct world *world)
{
    return count_staying(world) > (world->topology.settings.adopts ? 5 : 1);
}

bool faults_may_lose(const struct world *world, const struct machine *machine)
{
    for (size_t i = 0; i < world->groups.count; i++) {
        const struct group *group = world->groups.items[i];
        size_t assigned = 0;
        (void)topology_group(&world->topology, group->id, &assigned);
        if ((group->is_joined || (group->has_led && assigned > 0)) &&
            !group_survives(group, machine, NULL)) {
            return false;
        }
    }
    return may_shrink(world);
}

void faults_stop_zone(struct world *world, uint32_t zone, uint64_t duration_ms, uint64_t stagger_ms)
{
    for (uint32_t i = 0; i < world->machine_count; i++) {
        struct machine *machine = &world->machines[i];
        if (machine->zone == zone && machine->is_up) {
            machine_stop(world, machine,
                         world->now_ms + duration_ms + rng_below(&world->rng, stagger_ms));
        }
    }
}

static void fail_replica(struct world *world)
{
    struct group *group = world->groups.items[rng_below(&world->rng, world->groups.count)];
    if (group->copy_count == 0) {
        return;
    }
    struct copy *copy = &group->copies[rng_below(&world->rng, group->copy_count)];
    if (copy->machine != NULL && group_survives(group, NULL, copy)) {
        world_trace(world, "fail group=%" PRIu64 " replica=%" PRIu64, group->id, copy->id);
        copy->has_failed = true;
    }
}

static void command_jobs(struct world *world)
{
    struct topology *topology = &world->topology;
    if (topology->jobs.count == 0 || rng_chance(&world->rng, 1, 3)) {
        topology->settings.paused = !topology->settings.paused && rng_chance(&world->rng, 1, 2);
        world_trace(world, "paused=%d", topology->settings.paused);
    } else {
        struct topology_job *job =
            &topology->jobs.items[rng_below(&world->rng, topology->jobs.count)];
        if (job->paused || topology->settings.paused) {
            job->single_step = true;
        } else {
            job->paused = true;
        }
        world_trace(world, "job %" PRIu64 " %s", job->id, job->single_step ? "steps" : "pauses");
    }
    driver_commit(world);
}

static void change_address(struct world *world, struct machine *machine)
{
    world_trace(world, "readdress %s", machine->node.address);
    (void)snprintf(machine->node.address, ADDRESS_BYTES_MAX, "m%td-z%u-%" PRIu64 ":7400",
                   machine - world->machines, machine->zone, world->now_ms / SECOND);
    memcpy(topology_find_node(&world->topology, machine->node.id)->address, machine->node.address,
           ADDRESS_BYTES_MAX);
    driver_commit(world);
}

static void lose_machine(struct world *world, struct machine *machine)
{
    machine_stop(world, machine, NEVER);
    uint64_t sequel = rng_below(&world->rng, 4);
    world_run(world, rng_below(&world->rng, 2 * world->topology.settings.repair_after_ms));
    if (sequel == 0) {
        (void)machine_reinstall(world, machine);
    } else if (sequel == 1) {
        (void)machine_add(world, machine->zone, machine->weight);
    }
    if (sequel == 1 || sequel == 2) {
        machine_set_mode(world, machine, TOPOLOGY_REMOVING);
    }
}

static void hit_machine(struct world *world, struct machine *machine)
{
    uint64_t kind = rng_below(&world->rng, 14);
    uint64_t after_ms = world->topology.settings.repair_after_ms;
    if (kind < 4 && machine->is_up) {
        machine_stop(world, machine,
                     world->now_ms + rng_below(&world->rng, kind < 2 ? after_ms : 4 * after_ms));
    } else if (kind >= 4 && kind < 7 && faults_may_lose(world, machine)) {
        lose_machine(world, machine);
    } else if (!machine_stays(world, machine)) {
        return;
    } else if (kind == 7) {
        machine_set_mode(world, machine, TOPOLOGY_DRAINED);
    } else if (kind == 8 && may_shrink(world)) {
        machine_set_mode(world, machine, TOPOLOGY_REMOVING);
    } else if (kind == 9 && machine->is_up) {
        change_address(world, machine);
    } else if (kind >= 10) {
        uint64_t signal =
            kind == 10 ? FITNESS_DISK_SPACE : rng_below(&world->rng, FITNESS_SIGNAL_COUNT);
        world_trace(world, "defect %s signal=%" PRIu64, machine->node.address, signal);
        machine->defects_until_ms[signal] = world->now_ms + rng_below(&world->rng, 3 * after_ms);
    }
}

void faults_inject(struct world *world)
{
    struct rng *rng = &world->rng;
    struct topology *topology = &world->topology;
    uint64_t after_ms = topology->settings.repair_after_ms;
    uint32_t zone = (uint32_t)rng_below(rng, world->zone_count);
    uint64_t kind = rng_below(rng, 20);
    if (kind < 10) {
        size_t index = rng_below(rng, topology->nodes.count);
        struct machine *machine = machine_of(world, topology->nodes.items[index].id);
        if (!machine_is_lost(machine)) {
            hit_machine(world, machine);
        }
    } else if (kind < 12) {
        (void)machine_add(world, zone, rng_chance(rng, 1, 3) ? 2 : 1);
    } else if (kind < 13) {
        faults_stop_zone(world, zone, rng_below(rng, 3 * after_ms), after_ms / 2);
    } else if (kind < 15) {
        fail_replica(world);
    } else if (kind < 17) {
        topology->settings.replicas = 1 + 2 * (uint32_t)rng_below(rng, 3);
        world_trace(world, "replicas=%u", topology->settings.replicas);
        driver_commit(world);
    } else {
        command_jobs(world);
    }
}

void faults_end(struct world *world)
{
    world_trace(world, "the faults end");
    world->topology.settings.paused = false;
    for (size_t i = 0; i < world->topology.jobs.count; i++) {
        world->topology.jobs.items[i].paused = false;
    }
    for (size_t i = 0; i < world->topology.nodes.count; i++) {
        struct topology_node *node = &world->topology.nodes.items[i];
        node->mode = node->mode == TOPOLOGY_DRAINED ? TOPOLOGY_ACTIVE : node->mode;
    }
    driver_commit(world);
    for (uint32_t i = 0; i < world->machine_count; i++) {
        memset(world->machines[i].defects_until_ms, 0, sizeof(world->machines[i].defects_until_ms));
        while (!world->machines[i].is_up && !machine_is_lost(&world->machines[i])) {
            world_step(world);
        }
    }
}
