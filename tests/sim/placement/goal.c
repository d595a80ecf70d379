/* The state that a cluster must reach once the faults have ended. */
#include "world.h"

#include <inttypes.h>

struct load {
    uint32_t replicas;
    uint32_t leaders;
};

static uint32_t count_bits(uint32_t bits)
{
    return (uint32_t)__builtin_popcount(bits);
}

static void check_group(const struct world *world, const struct group *group, uint32_t zones,
                        struct load *loads)
{
    uint32_t voters = 0;
    uint32_t used_zones = 0;
    /* A group that lost its majority while it retired is abandoned, and its data is kept. */
    bool is_abandoned =
        group->has_joined && !group->is_joined && !topology_is_retired(&world->topology, group->id);
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *copy = &group->copies[i];
        if (!group->is_joined || copy->role != ROLE_VOTER) {
            REQUIRE(world,
                    !copy->is_assigned && (!group->is_joined || copy->role == ROLE_NONE) &&
                        (!copy->is_stored || is_abandoned || copy->machine == NULL ||
                         !copy->machine->is_up),
                    "replica %" PRIu64 " of group %" PRIu64 " is left over", copy->id, group->id);
            continue;
        }
        REQUIRE(world, copy->machine != NULL && copy_runs(copy),
                "voter %" PRIu64 " of group %" PRIu64 " is not replaced", copy->id, group->id);
        char address[ADDRESS_BYTES_MAX];
        topology_address(copy->machine->node.address, copy->port_offset, address);
        REQUIRE(world, strcmp(address, copy->address) == 0, "%s is outdated", copy->address);
        voters++;
        used_zones |= 1U << copy->machine->zone;
        struct load *load = &loads[copy->machine - world->machines];
        load->replicas += group->id != 0;
        load->leaders += group->id != 0 && copy->id == group->leader_id;
    }
    if (group->is_joined) {
        REQUIRE(world, voters == rules_voters_wanted(world, group->id),
                "rule 2: group %" PRIu64 " has %u voters", group->id, voters);
        REQUIRE(world, count_bits(used_zones) == (voters < zones ? voters : zones),
                "rule 1: group %" PRIu64 " is in %u zones", group->id, count_bits(used_zones));
    }
}

static bool move_helps(uint32_t from_count, const struct machine *from, uint32_t to_count,
                       const struct machine *to)
{
    return (2 * from_count - 1) * to->weight > (2 * to_count + 1) * from->weight;
}

/* No single transfer of leadership, and no move of a replica within a zone, may be left to do. */
static void check_balance(const struct world *world, const struct group *group,
                          const struct load *loads)
{
    for (uint32_t i = 0; i < group->copy_count; i++) {
        const struct copy *copy = &group->copies[i];
        const struct machine *from = copy->machine;
        for (uint32_t k = 0; k < world->machine_count && copy->role == ROLE_VOTER; k++) {
            const struct machine *to = &world->machines[k];
            const struct load *load = &loads[from - world->machines];
            bool is_member = false;
            for (uint32_t m = 0; m < group->copy_count; m++) {
                is_member |= group->copies[m].machine == to && group->copies[m].role == ROLE_VOTER;
            }
            REQUIRE(world,
                    is_member || !to->is_up || to->zone != from->zone ||
                        !move_helps(load->replicas, from, loads[k].replicas, to),
                    "rule 7: %s should take a replica from %s", to->node.address,
                    from->node.address);
            REQUIRE(world,
                    !is_member || copy->id != group->leader_id ||
                        !move_helps(load->leaders, from, loads[k].leaders, to),
                    "rule 7: %s should take a leader from %s", to->node.address,
                    from->node.address);
        }
    }
}

static void check_goal(const struct world *world)
{
    uint32_t zones = 0;
    uint32_t live_weight = 0;
    uint32_t all_weight = 0;
    for (size_t i = 0; i < world->topology.nodes.count; i++) {
        const struct topology_node *node = &world->topology.nodes.items[i];
        const struct machine *machine = machine_of(world, node->id);
        REQUIRE(world, node->mode != TOPOLOGY_REMOVING, "%s is not removed", node->address);
        zones |= machine->is_up ? 1U << machine->zone : 0;
        live_weight += machine->is_up ? machine->weight : 0;
        all_weight += machine->weight;
    }
    struct load loads[MACHINES_MAX] = {0};
    uint32_t groups = 0;
    for (size_t i = 0; i < world->groups.count; i++) {
        check_group(world, world->groups.items[i], count_bits(zones), loads);
        groups += i > 0 && world->groups.items[i]->is_joined;
    }
    for (size_t i = 1; i < world->groups.count; i++) {
        if (world->groups.items[i]->is_joined) {
            check_balance(world, world->groups.items[i], loads);
        }
    }
    uint32_t most = world->shard_count / 4 < 1000 ? world->shard_count / 4 : 1000;
    uint32_t least = live_weight < most ? live_weight : most;
    for (uint32_t step = world->shard_count / 2; step <= world->shard_count; step *= 2) {
        least = live_weight >= 8 && live_weight >= step ? step : least;
    }
    most = all_weight >= 8 && most < 1000 ? world->shard_count : most;
    REQUIRE(world, groups >= least && groups * 100 <= all_weight * 105 && groups <= most,
            "rule 6: %u groups for a weight of %u", groups, live_weight);
    REQUIRE(world, world->plan.waiting[0] == '\0', "it still waits: %s", world->plan.waiting);
}

/* What the planner asks of the operator when it cannot go on alone. */
static bool follow_advice(struct world *world)
{
    bool found = false;
    world_trace(world, "waiting: %s", world->plan.waiting);
    for (uint32_t i = 0; i < world->machine_count; i++) {
        struct machine *machine = &world->machines[i];
        if (machine->is_registered && machine_is_lost(machine)) {
            machine_set_mode(world, machine, TOPOLOGY_REMOVING);
            found = true;
        } else if (machine->is_up && strstr(world->plan.waiting, machine->node.address) != NULL &&
                   strstr(world->plan.waiting, "stop it") != NULL) {
            machine_stop(world, machine, NEVER);
            found = true;
        }
    }
    return found;
}

static void run_until_idle(struct world *world)
{
    /* A failover and the end of a mass failure both restart the waiting time. */
    uint64_t idle_ms = 2 * world->topology.settings.repair_after_ms + PLAN_AVOID_MS + 10 * SECOND;
    uint64_t deadline_ms = world->now_ms + 120 * MINUTE;
    for (world->busy_ms = world->now_ms; world->now_ms - world->busy_ms < idle_ms;) {
        REQUIRE(world, world->now_ms < deadline_ms, "jobs never end");
        world_step(world);
    }
}

void goal_settle(struct world *world)
{
    world->failover_odds = 0;
    run_until_idle(world);
    for (int i = 0; i < 5 && world->plan.waiting[0] != '\0' && follow_advice(world); i++) {
        run_until_idle(world);
    }
    check_goal(world);
    uint64_t last_job_id = world->topology.last_job_id;
    world->failover_odds = 200;
    world_run(world, 2 * world->topology.settings.repair_after_ms + PLAN_AVOID_MS);
    world->failover_odds = 0;
    world_run(world, 5 * SECOND);
    REQUIRE(world, world->topology.last_job_id == last_job_id, "a job starts in a quiet cluster");
}

static double widen(double spread, double value, double even)
{
    double deviation = (value > even ? value - even : even - value) / even;
    return deviation > spread ? deviation : spread;
}

struct spread goal_spread(const struct world *world)
{
    uint32_t leaders[MACHINES_MAX] = {0};
    double groups = 0;
    double weights = 0;
    for (size_t i = 1; i < world->groups.count; i++) {
        struct group *group = world->groups.items[i];
        const struct copy *leader = group_find(group, group->leader_id);
        if (group->is_joined && leader != NULL && leader->machine != NULL) {
            leaders[leader->machine - world->machines]++;
            groups++;
        }
    }
    for (uint32_t i = 0; i < world->machine_count; i++) {
        weights += machine_stays(world, &world->machines[i]) ? world->machines[i].weight : 0;
    }
    struct spread spread = {0};
    for (uint32_t i = 0; i < world->machine_count; i++) {
        const struct machine *machine = &world->machines[i];
        if (machine_stays(world, machine)) {
            spread.bytes = widen(spread.bytes, (double)machine_bytes(world, machine),
                                 (double)machine_even_bytes(world, machine));
            spread.leaders = widen(spread.leaders, leaders[i], groups * machine->weight / weights);
        }
    }
    return spread;
}
