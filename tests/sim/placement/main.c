/* The scenarios of the placement simulator, and its command line.
 *
 *   Swarm         small clusters with deaths, zone outages, failed replicas, unfit machines,
 *                 operator commands, lost and repeated actions, stale views and controller
 *                 failovers
 *   LostMajority  a group loses two of three machines; the survivor must keep its data
 *   Unfit         each fitness signal on all machines, on one, and only while it leads; leaders
 *                 must leave in 10 s and not oscillate
 *   Resize        3 machines grow to 5 and shrink back, in one zone or in a zone each
 *   Thousand      1,000 machines in 3 zones, about 100 restarts and deaths, and two zone outages
 *
 * "Necessary copying" is the bytes on each machine that is removed or stays away longer than the
 * waiting time, plus the even share of each machine that joins or returns after that time. A
 * zone outage restarts the waiting time. A machine that returns at once with a new disk counts
 * once. Copied bytes include shard migrations, once for each replica.
 *
 * Thousand may copy 1.2 times the necessary bytes during deaths, zone outages and replacements.
 * Growth and Resize have no limit: resizing a small cluster creates or retires groups, and a
 * migrating shard is copied to all replicas of its new group. In Thousand, a machine holds about
 * three replicas, so one more or less puts it far from even, and new machines receive less than
 * their share. */
#include "world.h"

#include <inttypes.h>
#include <stdio.h>

static void add_machines(struct world *world, uint32_t count, uint32_t weight)
{
    for (uint32_t i = 0; i < count; i++) {
        (void)machine_add(world, world->machine_count % world->zone_count, weight);
    }
}

static void start_cluster(struct world *world, uint32_t machines, uint32_t weight)
{
    world->topology.settings.initial_nodes = machines;
    add_machines(world, 1, weight);
    group_seed_voter(world, group_get(world, 0), 1, &world->machines[0]);
    add_machines(world, machines - 1, weight);
}

static void start_by_hand(struct world *world)
{
    world->topology.settings.adopts = true;
    for (uint64_t id = rng_between(&world->rng, 2, 4); id-- > 0;) {
        for (uint64_t replica_id = 1; replica_id <= 3; replica_id++) {
            group_seed_voter(world, group_get(world, id), replica_id, NULL);
        }
    }
    shards_rebalance(world);
    add_machines(world, 5, 1);
}

/* The first group waits for the nodes that were named at initialization, even if they are lost. */
static bool has_group(const struct world *world)
{
    for (size_t i = 1; i < world->groups.count; i++) {
        if (world->groups.items[i]->is_joined) {
            return true;
        }
    }
    return false;
}

static void run_swarm(struct world *world)
{
    struct rng *rng = &world->rng;
    world->zone_count = (uint32_t)rng_between(rng, 1, 4);
    world->shard_count = rng_chance(rng, 1, 4) ? 16 : 64;
    world->shard_bytes = rng_between(rng, 1, 200) << 20;
    world->mishap_percent = (uint32_t)rng_below(rng, 30);
    world->topology.settings.repair_after_ms = rng_between(rng, 10, 60) * SECOND;
    world->topology.settings.replicas = rng_chance(rng, 1, 4) ? 5 : 3;
    world->failover_odds = rng_chance(rng, 1, 2) ? 2000 : 0;
    if (rng_chance(rng, 1, 6)) {
        start_by_hand(world);
    } else {
        start_cluster(world, (uint32_t)rng_between(rng, 1, 8), (uint32_t)rng_between(rng, 1, 2));
    }
    uint64_t gap_ms = rng_chance(rng, 1, 2) ? 4 * SECOND : MINUTE;
    for (uint64_t left = rng_between(rng, 1, 30); left > 0; left--) {
        world_run(world, rng_below(rng, gap_ms));
        faults_inject(world);
    }
    faults_end(world);
    add_machines(world, has_group(world) ? 0 : 5, 1);
    goal_settle(world);
}

/* Whatever the operator removes, the survivor of a lost majority keeps its data and its group. */
static void run_lost_majority(struct world *world)
{
    world->zone_count = 3;
    world->shard_count = 64;
    world->topology.settings.repair_after_ms = 20 * SECOND;
    start_cluster(world, 12, 1);
    goal_settle(world);
    struct group *group = group_get(world, rng_between(&world->rng, 1, 12));
    uint64_t survivor_id = group->copies[2].id;
    for (uint32_t i = 0; i < 2; i++) {
        machine_stop(world, group->copies[i].machine, NEVER);
    }
    world_run(world, rng_below(&world->rng, MINUTE));
    for (uint32_t i = 0; i < 3; i++) {
        if (rng_chance(&world->rng, 2, 3)) {
            machine_set_mode(world, group->copies[i].machine, TOPOLOGY_REMOVING);
        }
    }
    world_run(world, 5 * MINUTE);
    const struct copy *survivor = group_find(group, survivor_id);
    REQUIRE(world, survivor != NULL && copy_runs(survivor) && group->shards > 0,
            "the survivor of a lost majority is gone");
    REQUIRE(world, world->controller_id == 0 || world->plan.waiting[0] != '\0',
            "a lost majority is not reported");
}

static void run_unfit(struct world *world)
{
    world->zone_count = 1;
    world->shard_count = 64;
    world->shard_bytes = 16 << 20;
    world->topology.settings.repair_after_ms = 2 * MINUTE;
    start_cluster(world, (uint32_t)rng_between(&world->rng, 4, 7), 1);
    goal_settle(world);
    unfit_run(world);
}

/* Prints the figures since the last report. */
static double report(struct world *world, const char *phase)
{
    struct spread spread = goal_spread(world);
    double ratio = (double)world->copied_bytes / (double)world->necessary_bytes;
    printf("seed %" PRIu64 " %s: copied %.2f times the necessary %" PRIu64
           " GiB; bytes within %.0f %% of even, leaders within %.0f %%\n",
           world->seed, phase, ratio, world->necessary_bytes >> 30, 100 * spread.bytes,
           100 * spread.leaders);
    world->copied_bytes = world->necessary_bytes = 0;
    return ratio;
}

static void grow(struct world *world, uint32_t count, uint32_t weight)
{
    add_machines(world, count, weight);
    world->necessary_bytes +=
        count * machine_even_bytes(world, &world->machines[world->machine_count - 1]);
    goal_settle(world);
}

static void require_even(const struct world *world)
{
    struct spread spread = goal_spread(world);
    REQUIRE(world, spread.bytes <= 0.2, "bytes are %.2f from even", spread.bytes);
    REQUIRE(world, spread.leaders <= 0.2, "leaders are %.2f from even", spread.leaders);
}

static void run_resize(struct world *world)
{
    uint32_t weight = 1 + (uint32_t)(world->seed % 4);
    world->zone_count = world->seed / 4 % 2 == 0 ? 1 : 5;
    world->shard_count = 256;
    world->shard_bytes = 64 << 20;
    world->mishap_percent = 5;
    start_cluster(world, 3, weight);
    goal_settle(world);
    require_even(world);
    grow(world, 2, weight);
    (void)report(world, "3 to 5");
    require_even(world);
    uint64_t first = rng_below(&world->rng, 5);
    for (uint64_t i = first; i < first + 2; i++) {
        world->necessary_bytes += machine_bytes(world, &world->machines[i % 5]);
        machine_set_mode(world, &world->machines[i % 5], TOPOLOGY_REMOVING);
    }
    goal_settle(world);
    (void)report(world, "5 to 3");
    require_even(world);
}

/* Counts the necessary copying, as the heading comment defines it. */
static void account(struct world *world, uint64_t outage_end_ms)
{
    for (uint32_t i = 0; i < world->machine_count; i++) {
        struct machine *machine = &world->machines[i];
        uint64_t since_ms = machine->since_ms > outage_end_ms ? machine->since_ms : outage_end_ms;
        if (machine->is_up && machine->is_written_off) {
            machine->is_written_off = false;
            world->necessary_bytes += machine_even_bytes(world, machine);
        } else if (!machine->is_up && !machine->is_written_off &&
                   world->now_ms >= since_ms + world->topology.settings.repair_after_ms) {
            machine->is_written_off = true;
            world->necessary_bytes += machine_bytes(world, machine);
        }
    }
}

/* A short restart, a long absence, a death, or a new disk. */
static void strike(struct world *world)
{
    struct rng *rng = &world->rng;
    struct machine *machine = &world->machines[rng_below(rng, world->machine_count)];
    if (!machine->is_up || !faults_may_lose(world, machine)) {
        return;
    }
    uint64_t kind = rng_below(rng, 4);
    machine_stop(world, machine,
                 kind == 0   ? world->now_ms + rng_below(rng, 4 * MINUTE)
                 : kind == 1 ? world->now_ms + rng_between(rng, 7 * MINUTE, 20 * MINUTE)
                             : NEVER);
    if (kind == 3) {
        machine->is_written_off = true;
        world->necessary_bytes += machine_bytes(world, machine);
        (void)machine_reinstall(world, machine);
    }
}

static void replace_lost_machines(struct world *world)
{
    ARRAY(uint32_t) zones = {0};
    for (uint32_t i = 0; i < world->machine_count; i++) {
        const struct machine *machine = &world->machines[i];
        if (machine->is_registered && machine_is_lost(machine)) {
            machine_set_mode(world, machine, TOPOLOGY_REMOVING);
            ARRAY_PUSH(&zones, machine->zone);
        }
    }
    world_run(world, 5 * MINUTE);
    for (size_t i = 0; i < zones.count; i++) {
        world->necessary_bytes += machine_even_bytes(world, machine_add(world, zones.items[i], 1));
    }
    goal_settle(world);
    ARRAY_DEINIT(&zones);
}

static int compare_numbers(const void *left, const void *right)
{
    uint64_t a = *(const uint64_t *)left;
    uint64_t b = *(const uint64_t *)right;
    return (a > b) - (a < b);
}

static void run_thousand(struct world *world)
{
    world->zone_count = 3;
    world->shard_count = SHARD_COUNT_MAX;
    world->shard_bytes = 256 << 20;
    world->mishap_percent = 5;
    world->busy_step_ms = SECOND;
    world->idle_step_ms = 2500;
    start_cluster(world, 1000, 1);
    goal_settle(world);
    world->copied_bytes = 0;
    uint64_t outage_end_ms = 0;
    for (uint32_t turn = 0; turn < 130; turn++) {
        if (turn == 25 || turn == 70) {
            uint64_t duration_ms = rng_between(&world->rng, 6 * MINUTE, 10 * MINUTE);
            faults_stop_zone(world, (uint32_t)rng_below(&world->rng, 3), duration_ms, 2 * MINUTE);
            outage_end_ms = world->now_ms + duration_ms;
        } else if (turn < 100) {
            strike(world);
        }
        world_run(world, rng_between(&world->rng, 10 * SECOND, 50 * SECOND));
        account(world, outage_end_ms);
    }
    faults_end(world);
    goal_settle(world);
    account(world, outage_end_ms);
    double ratio = report(world, "deaths and zone outages");
    REQUIRE(world, ratio <= 1.2, "it copied %.2f times the necessary bytes", ratio);
    replace_lost_machines(world);
    ratio = report(world, "lost machines removed, then new ones added");
    REQUIRE(world, ratio <= 1.2, "it copied %.2f times the necessary bytes", ratio);
    grow(world, 100, 1);
    (void)report(world, "100 more machines");
    qsort(world->round_ns.items, world->round_ns.count, sizeof(uint64_t), compare_numbers);
    size_t middle = world->round_ns.count / 2;
    printf("seed %" PRIu64 ": %zu rounds, median %.2f ms, worst %.2f ms of CPU time\n", world->seed,
           world->round_ns.count, (double)world->round_ns.items[middle] / 1e6,
           (double)world->round_ns.items[world->round_ns.count - 1] / 1e6);
}

static const struct scenario {
    const char *name;
    void (*run)(struct world *world);
} scenarios[] = {
    {"Swarm", run_swarm},   {"LostMajority", run_lost_majority}, {"Unfit", run_unfit},
    {"Resize", run_resize}, {"Thousand", run_thousand},
};

static void run_seeds(const struct scenario *scenario, uint64_t first, uint64_t count, bool traces)
{
    uint64_t jobs[JOB_REASON_COUNT] = {0};
    for (uint64_t i = 0; i < count; i++) {
        struct world world = {.scenario = scenario->name, .seed = first + i, .traces = traces};
        world_init(&world);
        scenario->run(&world);
        for (int reason = JOB_NODE_DEAD; reason < JOB_REASON_COUNT; reason++) {
            jobs[reason] += world.jobs_by_reason[reason];
        }
        world_deinit(&world);
    }
    printf("%" PRIu64 " seeds passed; jobs:", count);
    for (int reason = JOB_NODE_DEAD; reason < JOB_REASON_COUNT; reason++) {
        printf(" %s=%" PRIu64, job_reason_name((enum job_reason)reason), jobs[reason]);
    }
    printf("\n");
}

int main(int argc, char **argv)
{
    uint64_t seed = 1;
    uint64_t seeds = 1;
    bool traces = false;
    bool is_valid = argc >= 2;
    for (int i = 2; i < argc; i++) {
        if (strcmp(argv[i], "--trace") == 0) {
            traces = true;
        } else if (strcmp(argv[i], "--seed") == 0 && i + 1 < argc) {
            seed = strtoull(argv[++i], NULL, 10);
        } else if (strcmp(argv[i], "--seeds") == 0 && i + 1 < argc) {
            seeds = strtoull(argv[++i], NULL, 10);
        } else {
            is_valid = false;
        }
    }
    for (size_t i = 0; is_valid && i < sizeof(scenarios) / sizeof(scenarios[0]); i++) {
        if (strcmp(argv[1], scenarios[i].name) == 0) {
            run_seeds(&scenarios[i], seed, seeds, traces);
            return 0;
        }
    }
    fprintf(stderr, "usage: placement_sim Swarm|LostMajority|Unfit|Resize|Thousand [--seed N] "
                    "[--seeds COUNT] [--trace]\n");
    return 2;
}
