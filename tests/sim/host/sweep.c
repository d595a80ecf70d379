/* One fixed scenario, in which a crash replaces one disk step of one host. The short scenario covers
 * the bootstrap, commits, rotations, compactions, a checkpoint, and the replay after a power failure.
 * The long one continues with a replica that stops and returns, a kill, and a clean stop. */
#include "sim/host/world.h"

#include "base/assert.h"

enum { SCENARIO_SEED = 1, GROUP_COUNT = 3, QUIET_GROUP = 2, RESTARTED_GROUP = 1, ROUNDS_MAX = 40 };

struct sweep {
    struct world world;
    uint64_t step;
    uint32_t host;
    uint32_t victim_count; /* `host` and those after it */
    bool is_cut;
};

static bool cut_at_step(void *context, enum fake_op, const char *, uint64_t step)
{
    struct sweep *sweep = context;
    if (step != sweep->step) {
        return false;
    }
    for (uint32_t i = 1; i < sweep->victim_count; i++) {
        fake_vfs_halt(harness_disk(sweep->world.first, (sweep->host + i) % HARNESS_HOST_COUNT));
    }
    sweep->is_cut = true;
    return true;
}

static void write_rounds(struct sweep *sweep, unsigned count)
{
    for (unsigned i = 0; i < count && !sweep->is_cut; i++) {
        world_write(&sweep->world);
        harness_run_for(sweep->world.first, 3 * SIM_MS);
    }
}

static bool has_leader_or_is_cut(struct harness *group, void *context)
{
    return ((const struct sweep *)context)->is_cut || harness_leader(group) >= 0;
}

/* Starts what is down, and waits for leaders. */
static void start(struct sweep *sweep)
{
    struct world *world = &sweep->world;
    for (uint32_t host = 0; host < HARNESS_HOST_COUNT && !sweep->is_cut; host++) {
        world_start(world, host);
    }
    for (uint32_t i = 0; i < GROUP_COUNT; i++) {
        bool has_leader =
            harness_run_until(world->groups[i].harness, has_leader_or_is_cut, sweep, 10 * SIM_S);
        ASSERT(has_leader);
    }
}

static void restart(struct sweep *sweep, enum fake_crash how)
{
    if (!sweep->is_cut) {
        harness_host_crash(sweep->world.hosts, sweep->host, how);
        start(sweep);
    }
}

/* False once a checkpoint has run. */
static bool has_first_segment(const struct sweep *sweep)
{
    uint64_t size;
    return fake_vfs_file_size(harness_disk(sweep->world.first, sweep->host),
                              HARNESS_SHARED_DIR "/0000000000000001.wal", &size);
}

static void run_short_scenario(struct sweep *sweep)
{
    struct world *world = &sweep->world;
    start(sweep);
    write_rounds(sweep, 1);
    world->groups[QUIET_GROUP].is_idle = true; /* so that only the checkpoint syncs its log */
    for (unsigned i = 0; !sweep->is_cut && has_first_segment(sweep); i++) {
        ASSERT_CMP(i, <, ROUNDS_MAX);
        write_rounds(sweep, 1);
    }
    write_rounds(sweep, 2);
    world->groups[QUIET_GROUP].is_idle = false;
    restart(sweep, FAKE_CRASH_LOSE);
}

static void continue_scenario(struct sweep *sweep)
{
    struct world *world = &sweep->world;
    write_rounds(sweep, 4);
    if (!sweep->is_cut) {
        harness_stop(world->groups[RESTARTED_GROUP].harness, sweep->host);
    }
    write_rounds(sweep, 1);
    start(sweep);
    write_rounds(sweep, 3);
    restart(sweep, FAKE_CRASH_KEEP);
    write_rounds(sweep, 3);
    if (!sweep->is_cut) {
        harness_host_stop(world->hosts, sweep->host);
    }
}

bool sweep_run(uint64_t cut, bool is_long)
{
    static const enum fake_crash crashes[] = {FAKE_CRASH_LOSE, FAKE_CRASH_TEAR, FAKE_CRASH_PREFIX,
                                              FAKE_CRASH_KEEP};
    enum { KIND_COUNT = sizeof(crashes) / sizeof(crashes[0]) };
    static_assert(SWEEP_VARIANTS == HARNESS_HOST_COUNT * KIND_COUNT * HARNESS_HOST_COUNT);
    uint32_t variant = (uint32_t)(cut % SWEEP_VARIANTS);
    enum fake_crash how = crashes[variant / HARNESS_HOST_COUNT % KIND_COUNT];
    struct sweep sweep = {.step = cut / SWEEP_VARIANTS,
                          .host = variant / HARNESS_HOST_COUNT / KIND_COUNT,
                          .victim_count = 1 + (variant % HARNESS_HOST_COUNT)};
    struct world *world = &sweep.world;
    world_init(world, &(struct world_options){.seed = SCENARIO_SEED,
                                              .group_count = GROUP_COUNT,
                                              .on_halt = how,
                                              .election_ticks = 3,
                                              .key_bytes = {2000, 27000, 28000}});
    struct fake_vfs *disk = harness_disk(world->first, sweep.host);
    fake_vfs_set_crash_point(disk, cut_at_step, &sweep);
    run_short_scenario(&sweep);
    if (is_long) {
        continue_scenario(&sweep);
    }
    fake_vfs_set_crash_point(disk, nullptr, nullptr);
    if (how == FAKE_CRASH_KEEP) { /* the power may still fail before the logs are opened */
        harness_host_start(world->hosts, sweep.host);
        harness_host_crash(world->hosts, sweep.host, FAKE_CRASH_TEAR);
    }
    world_finish(world);
    return sweep.is_cut;
}
