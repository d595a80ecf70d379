/* Random faults under a steady load, all drawn from one seed. */
#include "sim/host/world.h"

enum { FAULT_COUNT = 60 };

enum fault {
    FAULT_CRASH,
    FAULT_CRASH_AT_STEP,
    FAULT_POWER_OF_SEVERAL,
    FAULT_STOP_HOST,
    FAULT_STOP_REPLICA,
    FAULT_STOP_GROUP,
    FAULT_IDLE_GROUP,
    FAULT_SLOW_REPLICA,
    FAULT_SLOW_CHECKPOINTS,
    FAULT_TRANSFER,
    FAULT_PARTITION,
    FAULT_BAD_NETWORK,
    FAULT_DISK_ERROR,
    FAULT_DISK_FULL,
    FAULT_DEPOSE_UNNOTICED,
    FAULT_KIND_COUNT,
};

static void write_wave(void *context)
{
    struct world *world = context;
    uint64_t pause_ns = rng_between(harness_rng(world->first), SIM_MS, 20 * SIM_MS);
    world_write(world);
    world_read(world);
    harness_at(world->first, harness_now_ns(world->first) + pause_ns, write_wave, world);
}

static void ignore_result(void *, int)
{
}

static void set_slowness(struct harness *group, uint32_t host, uint64_t slowest_ns)
{
    for (enum replica_worker worker = 0; worker < REPLICA_WORKER_COUNT; worker++) {
        harness_set_latency(group, host, worker,
                            (struct harness_latency){slowest_ns / 5, slowest_ns});
    }
}

/* Only the followers see the leader's connections close, so they replace it before it steps down. */
static void depose_unnoticed(struct harness *group)
{
    int leader = harness_leader(group);
    if (leader < 0) {
        return;
    }
    harness_partition(group, 1U << leader);
    for (uint32_t host = 0; host < HARNESS_HOST_COUNT; host++) {
        if (host != (uint32_t)leader && harness_is_up(group, host)) {
            replica_peer_closed(harness_replica(group, host), (uint64_t)leader + 1);
        }
    }
}

static void inject(struct world *world, enum fault fault, uint32_t host, struct world_group *group)
{
    static const enum fake_op failing[] = {FAKE_SYNC,   FAKE_SYNC,   FAKE_WRITE,  FAKE_SYNC_DIR,
                                           FAKE_CREATE, FAKE_RENAME, FAKE_REMOVE, FAKE_OPEN};
    struct rng *rng = harness_rng(world->first);
    struct fake_vfs *disk = harness_disk(world->first, host);
    const struct harness_net bad = harness_net_unreliable();
    switch (fault) {
    case FAULT_CRASH:
        harness_host_crash(world->hosts, host,
                           rng_chance(rng, 1, 2) ? FAKE_CRASH_KEEP : FAKE_CRASH_ANY);
        break;
    case FAULT_CRASH_AT_STEP: /* during the next start, if the host is down */
        fake_vfs_halt_at(disk, rng_between(rng, 1, 60));
        break;
    case FAULT_POWER_OF_SEVERAL:
        for (uint32_t i = rng_chance(rng, 1, 2); i < HARNESS_HOST_COUNT; i++) {
            harness_host_crash(
                world->hosts, (host + i) % HARNESS_HOST_COUNT,
                (enum fake_crash)rng_between(rng, FAKE_CRASH_LOSE, FAKE_CRASH_PREFIX));
        }
        break;
    case FAULT_STOP_HOST:
        harness_host_stop(world->hosts, host);
        break;
    case FAULT_STOP_REPLICA:
        harness_stop(group->harness, host);
        break;
    case FAULT_STOP_GROUP:
        group->is_stopped = true;
        for (uint32_t i = 0; i < HARNESS_HOST_COUNT; i++) {
            harness_stop(group->harness, i);
        }
        break;
    case FAULT_IDLE_GROUP:
        group->is_idle = true;
        break;
    case FAULT_SLOW_REPLICA:
        set_slowness(group->harness, host, 100 * SIM_MS);
        break;
    case FAULT_SLOW_CHECKPOINTS:
        harness_host_delay_checkpoints(world->hosts, host, SIM_S);
        break;
    case FAULT_TRANSFER:
        for (uint32_t i = 0; i < HARNESS_HOST_COUNT; i++) { /* only the leader accepts it */
            harness_transfer(group->harness, i, host + 1, ignore_result, nullptr);
        }
        break;
    case FAULT_PARTITION:
        harness_partition(world->first, 1U << host);
        break;
    case FAULT_BAD_NETWORK:
        harness_set_net(world->first, &bad);
        break;
    case FAULT_DISK_ERROR:
        world->has_bad_disk[host] = true;
        const enum fake_op op = failing[rng_below(rng, sizeof(failing) / sizeof(failing[0]))];
        fake_vfs_fail(disk, op, rng_between(rng, 1, 20), ERR_IO);
        break;
    case FAULT_DISK_FULL:
        world->has_bad_disk[host] = true;
        fake_vfs_set_space(disk, fake_vfs_space_used(disk) + rng_below(rng, 100'000));
        break;
    case FAULT_DEPOSE_UNNOTICED:
        depose_unnoticed(group->harness);
        break;
    case FAULT_KIND_COUNT:
        break;
    }
}

/* Ends the lasting faults. A planned crash or disk error stays planned. */
static void repair(struct world *world)
{
    const struct harness_net good = harness_net_reliable();
    harness_set_net(world->first, &good);
    for (uint32_t host = 0; host < HARNESS_HOST_COUNT; host++) {
        fake_vfs_set_space(harness_disk(world->first, host), UINT64_MAX);
        harness_host_delay_checkpoints(world->hosts, host, 5 * SIM_MS);
        for (uint32_t i = 0; i < world->options.group_count; i++) {
            harness_heal(world->groups[i].harness);
            set_slowness(world->groups[i].harness, host, SIM_MS);
            world->groups[i].is_idle = false;
            world->groups[i].is_stopped = false;
        }
    }
}

void swarm_run(uint64_t seed)
{
    struct world world;
    world_init(&world, &(struct world_options){.seed = seed,
                                               .group_count = 3 + (seed % 2),
                                               .on_halt = FAKE_CRASH_ANY,
                                               .election_ticks = 15,
                                               .key_bytes = {100, 3900, 12000}});
    struct rng *rng = harness_rng(world.first);
    uint64_t enabled = rng_next(rng); /* without some faults, the others reach further */
    write_wave(&world);
    for (unsigned i = 0; i < FAULT_COUNT; i++) {
        if (rng_chance(rng, 1, 6)) {
            repair(&world);
        }
        for (uint32_t host = 0; host < HARNESS_HOST_COUNT; host++) {
            if (rng_chance(rng, 1, 2)) {
                world_start(&world, host);
            }
        }
        harness_run_for(world.first, rng_below(rng, 300 * SIM_MS));
        enum fault fault = (enum fault)rng_below(rng, FAULT_KIND_COUNT);
        uint32_t host = (uint32_t)rng_below(rng, HARNESS_HOST_COUNT);
        if ((enabled >> fault & 1) != 0) {
            inject(&world, fault, host, &world.groups[rng_below(rng, world.options.group_count)]);
        }
    }
    repair(&world);
    for (uint32_t host = 0; host < HARNESS_HOST_COUNT; host++) { /* also ends the planned faults */
        harness_host_crash(world.hosts, host, FAKE_CRASH_ANY);
    }
    world_finish(&world);
}
