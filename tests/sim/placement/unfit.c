/* Half-broken machines: their evidence, and the scenario for rule 8 of plan.h. */
#include "world.h"

#include <inttypes.h>

bool machine_has_defect(const struct world *world, const struct machine *machine,
                        enum fitness_signal signal)
{
    return machine != NULL && world->now_ms < machine->defects_until_ms[signal];
}

struct node_vitals machine_vitals(const struct world *world, const struct machine *machine)
{
    return (struct node_vitals){
        .is_unreachable = machine_has_defect(world, machine, FITNESS_UNREACHABLE),
        .sync_us = machine_has_defect(world, machine, FITNESS_SYNC_LATENCY) ? 400000 : 2000,
        .clock_offset_ms = machine_has_defect(world, machine, FITNESS_CLOCK_OFFSET) ? -MINUTE : 30,
        .memory_stall_percent =
            machine_has_defect(world, machine, FITNESS_MEMORY_PRESSURE) ? 40 : 1,
        .certificate_expires_ms =
            machine_has_defect(world, machine, FITNESS_CERTIFICATE) ? 1 : NEVER,
    };
}

static uint32_t count_replicas(const struct world *world, const struct machine *machine,
                               bool only_leaders)
{
    uint32_t count = 0;
    for (size_t i = 0; i < world->topology.replicas.count; i++) {
        const struct topology_replica *replica = &world->topology.replicas.items[i];
        count +=
            replica->node_id == machine->node.id &&
            (!only_leaders || world->groups.items[replica->group_id]->leader_id == replica->id);
    }
    return count;
}

static void require_no_leaders_for(struct world *world, const struct machine *machine, uint64_t ms)
{
    for (uint64_t end_ms = world->now_ms + ms; world->now_ms < end_ms; world_step(world)) {
        REQUIRE(world, count_replicas(world, machine, true) == 0, "the unfit machine leads");
    }
}

static void break_all(struct world *world, enum fitness_signal signal)
{
    uint64_t last_job_id = world->topology.last_job_id;
    for (uint32_t i = 0; i < world->machine_count; i++) {
        world->machines[i].defects_until_ms[signal] =
            world->now_ms + 10 * MINUTE + rng_below(&world->rng, SECOND);
    }
    world_run(world, 12 * MINUTE);
    REQUIRE(world, world->topology.last_job_id == last_job_id, "equally bad machines cause jobs");
}

static void break_one(struct world *world, struct machine *machine, enum fitness_signal signal)
{
    uint32_t replicas = count_replicas(world, machine, false);
    machine->defects_until_ms[signal] = NEVER;
    world_run(world, 10 * SECOND);
    for (int i = 0; i < 3; i++) { /* it comes and goes */
        machine->defects_until_ms[signal] = world->now_ms + 5 * SECOND;
        require_no_leaders_for(world, machine, 25 * SECOND);
    }
    REQUIRE(world, count_replicas(world, machine, false) == replicas, "replicas move too early");
    machine->defects_until_ms[signal] = NEVER;
    for (uint64_t end_ms = world->now_ms + 4 * MINUTE; count_replicas(world, machine, false) > 0;) {
        require_no_leaders_for(world, machine, SECOND);
        REQUIRE(world, world->now_ms < end_ms, "the unfit machine keeps replicas");
    }
    machine->defects_until_ms[signal] = 0;
    require_no_leaders_for(world, machine, 25 * SECOND);
    goal_settle(world);
}

static void break_while_it_leads(struct world *world, struct machine *machine)
{
    uint32_t returns = 0;
    bool led = true;
    for (uint64_t end_ms = world->now_ms + 30 * MINUTE; world->now_ms < end_ms; world_step(world)) {
        bool leads = count_replicas(world, machine, true) > 0;
        machine->defects_until_ms[FITNESS_SYNC_LATENCY] = leads ? NEVER : 0;
        returns += leads && !led;
        led = leads;
    }
    REQUIRE(world, returns >= 1 && returns <= 8, "leaders return %u times in 30 minutes", returns);
    machine->defects_until_ms[FITNESS_SYNC_LATENCY] = 0;
    machine_stop(world, machine, world->now_ms + SECOND); /* a restart shortens the wait */
    goal_settle(world);
}

void unfit_run(struct world *world)
{
    enum fitness_signal signal = (enum fitness_signal)(world->seed % FITNESS_SIGNAL_COUNT);
    struct machine *machine = &world->machines[rng_below(&world->rng, world->machine_count)];
    break_all(world, signal);
    world_run(world, FITNESS_RELAPSE_MS);
    break_one(world, machine, signal);
    break_while_it_leads(world, machine);
}
