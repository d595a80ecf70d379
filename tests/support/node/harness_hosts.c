/* See harness_hosts.h. Each group keeps its own clock, and harness__hosts_step advances all of them
 * together. The events of the hosts are on the first group's clock. */
#include "support/node/harness_hosts.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "raft/replica/replica_internal.h"
#include "raft/wal/shared_log.h"
#include "raft/wal/wal_internal.h"
#include "support/node/harness_internal.h"

#include <stdio.h>
#include <stdlib.h>

#define BUNDLE_NS (40 * SIM_US) /* below the shortest delay of a network */

/* Segments in use, recycled and spare segments, member files, and the base file with its successor. */
enum {
    SHARED_FILES_MAX =
        SHARED_LOG_SEGMENTS_MAX + SHARED_LOG_CHECKPOINT_SEGMENTS + 2 + HARNESS_GROUPS_MAX + 2
};

struct bundle {
    const struct harness *first_sender;
    uint64_t leaves_ns;
    struct harness_route route;
};

/* A replica's log after its last persist job that succeeded. */
struct acknowledged {
    struct raft_hard_state state;
    struct raft_position last;
};

struct host {
    struct harness_hosts *hosts;
    struct fake_vfs *disk;
    struct shared_log *log; /* NULL: the host is down */
    struct confirm_board *confirm_board;
    uint64_t epoch; /* as in a slot */
    bool has_failed;
    bool is_commit_planned;
    bool is_maintenance_planned;
    uint64_t maintenance_delay_ns;
    struct slot *slots[HARNESS_GROUPS_MAX];
    struct acknowledged acknowledged[HARNESS_GROUPS_MAX];
    struct bundle bundles[HARNESS_HOST_COUNT]; /* the newest to each host */
};

struct harness_hosts {
    struct harness *groups[HARNESS_GROUPS_MAX];
    uint32_t group_count;
    enum fake_crash on_halt;
    struct host hosts[HARNESS_HOST_COUNT];
    struct harness_hosts_counters counters;
};

static struct host *host_of(const struct slot *slot)
{
    return &slot->harness->hosts->hosts[slot->number];
}

/* ---- time ---- */

bool harness__hosts_step(struct harness_hosts *hosts, uint64_t limit_ns)
{
    struct sim_clock *next = &hosts->groups[0]->clock;
    uint64_t next_ns = UINT64_MAX;
    for (uint32_t i = 0; i < hosts->group_count; i++) {
        struct sim_clock *clock = &hosts->groups[i]->clock;
        if (clock->count > 0 && clock->heap[0].at_ns < next_ns) {
            next = clock;
            next_ns = clock->heap[0].at_ns;
        }
    }
    for (uint32_t i = 0; i < hosts->group_count; i++) {
        hosts->groups[i]->clock.now_ns = min_of(next_ns, limit_ns);
    }
    return sim_clock_step(next, limit_ns);
}

static void plan(struct host *host, sim_event_fn run, uint64_t delay_ns)
{
    struct sim_clock *clock = &host->hosts->groups[0]->clock;
    sim_clock_add(clock, &(struct sim_event){.at_ns = clock->now_ns + delay_ns,
                                             .run = run,
                                             .context = host,
                                             .tag = host->epoch});
}

/* ---- commits and checkpoints ---- */

static void count_file(void *context, const char *)
{
    ++*(size_t *)context;
}

static void run_maintenance(void *context, void *, uint64_t epoch)
{
    struct host *host = context;
    if (host->epoch != epoch) {
        return;
    }
    const struct vfs *vfs = fake_vfs_vfs(host->disk);
    size_t file_count = 0;
    if (vfs->list(vfs->context, HARNESS_SHARED_DIR, count_file, &file_count) == 0) {
        ASSERT_CMP(file_count, <=, SHARED_FILES_MAX);
    }
    bool was_available = shared_log_is_available(host->log);
    host->is_maintenance_planned = false;
    shared_log_maintain(host->log);
    host->hosts->counters.full_log_count += !was_available && shared_log_is_available(host->log);
    harness__hosts_settle(host->hosts);
}

/* As commit() in lanes.c: takes the shareable jobs at the front of each idle persist worker. */
static void run_commit(void *context, void *, uint64_t epoch)
{
    struct host *host = context;
    if (host->epoch != epoch) {
        return;
    }
    host->is_commit_planned = false;
    struct replica_job *jobs[HARNESS_GROUPS_MAX * HARNESS_PERSIST_BATCH_MAX];
    struct slot *members[HARNESS_GROUPS_MAX];
    size_t job_count = 0;
    size_t member_count = 0;
    for (uint32_t i = 0; i < host->hosts->group_count; i++) {
        struct slot_worker *worker = &host->slots[i]->workers[REPLICA_PERSIST];
        if (worker->running_count > 0 || worker->first == nullptr || !worker->first->can_share) {
            continue;
        }
        members[member_count++] = host->slots[i];
        while (worker->first != nullptr && worker->first->can_share &&
               worker->running_count < HARNESS_PERSIST_BATCH_MAX) {
            jobs[job_count++] = worker->first;
            worker->running[worker->running_count++] = worker->first;
            worker->first = worker->first->next;
        }
    }
    if (job_count == 0) {
        return;
    }
    replica_jobs_run_shared(jobs, job_count);
    if (!host->is_maintenance_planned) {
        host->is_maintenance_planned = true;
        plan(host, run_maintenance, host->maintenance_delay_ns);
    }
    harness__hosts_settle(host->hosts);
    for (size_t i = 0; i < member_count; i++) {
        if (members[i]->replica != nullptr) {
            harness__finish_jobs(members[i], &members[i]->workers[REPLICA_PERSIST]);
        }
    }
}

void harness__host_plan_commit(struct slot *slot)
{
    struct host *host = host_of(slot);
    const struct harness_latency *latency = &slot->harness->options.latency[REPLICA_PERSIST];
    if (!host->is_commit_planned) {
        host->is_commit_planned = true;
        plan(host, run_commit, rng_between(&slot->harness->rng, latency->min_ns, latency->max_ns));
    }
}

/* ---- what a replica has acknowledged ---- */

static struct acknowledged *acknowledged_of(const struct slot *slot)
{
    return &host_of(slot)->acknowledged[slot->harness->group_id - 1];
}

void harness__host_persisted(struct slot *slot)
{
    const struct wal *wal = slot->replica->persist.wal;
    *acknowledged_of(slot) = (struct acknowledged){wal->hard_state, wal->index.last};
}

/* Raft would repair most of these losses from the other replicas, and so hide them from clients. */
void harness__host_started(struct slot *slot)
{
    const struct wal *wal = slot->replica->persist.wal;
    const struct acknowledged *before = acknowledged_of(slot);
    ASSERT_CMP(wal->hard_state.term, >=, before->state.term);
    ASSERT_CMP(wal->index.last.index, >=, min_of(before->state.commit, before->last.index));
    if (wal->hard_state.term == before->state.term && before->state.voted_for != 0) {
        ASSERT_CMP(wal->hard_state.voted_for, ==, before->state.voted_for);
    }
    if (wal->hard_state.term == before->last.term) { /* only a later leader may truncate them */
        ASSERT_CMP(wal->index.last.index, >=, before->last.index);
    }
}

/* ---- bundles ---- */

struct harness_route harness__host_route(struct slot *from, uint32_t to)
{
    struct harness *harness = from->harness;
    struct bundle *bundle = &host_of(from)->bundles[to];
    if (harness->clock.now_ns >= bundle->leaves_ns) {
        *bundle = (struct bundle){.first_sender = harness,
                                  .leaves_ns = harness->clock.now_ns + BUNDLE_NS,
                                  .route = harness__draw_route(harness->network, from->number, to)};
    }
    harness->hosts->counters.bundled_frame_count += bundle->first_sender != harness;
    return bundle->route;
}

/* ---- starting and stopping ---- */

static void set_log(struct host *host, struct shared_log *log)
{
    host->log = log;
    host->epoch++;
    host->has_failed = false;
    host->is_commit_planned = false;
    host->is_maintenance_planned = false;
    for (uint32_t i = 0; i < host->hosts->group_count; i++) {
        host->slots[i]->shared_log = log;
    }
}

void harness_host_crash(struct harness_hosts *hosts, uint32_t number, enum fake_crash how)
{
    struct host *host = &hosts->hosts[number];
    fake_vfs_halt(host->disk);
    for (uint32_t i = 0; i < hosts->group_count; i++) {
        if (host->slots[i]->replica != nullptr) {
            harness__close(host->slots[i]);
        }
    }
    shared_log_close(host->log);
    set_log(host, nullptr);
    fake_vfs_crash_as(host->disk, how, &hosts->groups[0]->rng);
}

void harness__hosts_settle(struct harness_hosts *hosts)
{
    for (uint32_t number = 0; number < HARNESS_HOST_COUNT; number++) {
        struct host *host = &hosts->hosts[number];
        for (uint32_t i = 0; i < hosts->group_count; i++) {
            if (host->slots[i]->fatal && host->slots[i]->replica != nullptr) {
                hosts->groups[i]->counters.fatals += !fake_vfs_is_halted(host->disk);
                harness__close(host->slots[i]);
            }
        }
        if (fake_vfs_is_halted(host->disk)) {
            harness_host_crash(hosts, number, hosts->on_halt);
        } else if (host->has_failed) {
            harness_host_crash(hosts, number, FAKE_CRASH_KEEP);
        }
    }
}

static void note_failure(void *context, const char *)
{
    ((struct host *)context)->has_failed = true;
}

void harness_host_start(struct harness_hosts *hosts, uint32_t number)
{
    struct host *host = &hosts->hosts[number];
    if (host->log != nullptr) {
        return;
    }
    const struct shared_log_options options = {
        .vfs = fake_vfs_vfs(host->disk),
        .dir = HARNESS_SHARED_DIR,
        .segment_bytes = WAL_SEGMENT_BYTES_MIN,
        .fatal = note_failure,
        .context = host,
        .seed = rng_next(&hosts->groups[0]->rng) | 1,
        .has_no_thread = true,
    };
    struct shared_log *log;
    char why[256];
    int error = shared_log_open(&options, &log, why, sizeof(why));
    ASSERT_CMP(error, ==, 0);
    set_log(host, log);
    harness__hosts_settle(hosts);
}

void harness_host_stop(struct harness_hosts *hosts, uint32_t number)
{
    for (uint32_t i = 0; i < hosts->group_count; i++) {
        harness_stop(hosts->groups[i], number);
    }
    shared_log_close(hosts->hosts[number].log);
    set_log(&hosts->hosts[number], nullptr);
    harness__hosts_settle(hosts);
}

bool harness_host_is_up(const struct harness_hosts *hosts, uint32_t number)
{
    return hosts->hosts[number].log != nullptr;
}

void harness_host_delay_checkpoints(struct harness_hosts *hosts, uint32_t number, uint64_t delay_ns)
{
    hosts->hosts[number].maintenance_delay_ns = delay_ns;
}

/* The first group owns the disks. */
static void add_group(struct harness_hosts *hosts, struct harness_options options)
{
    uint32_t index = hosts->group_count++;
    options.seed = index == 0 ? options.seed : rng_next(&hosts->groups[0]->rng);
    struct harness *group = harness_create(&options);
    hosts->groups[index] = group;
    group->hosts = hosts;
    group->network = hosts->groups[0];
    group->options.seed = hosts->groups[0]->options.seed; /* which a violation prints */
    group->group_id = index + 1;
    (void)snprintf(group->dir, sizeof(group->dir), "group-%u", index + 1);
    for (uint32_t number = 0; number < HARNESS_HOST_COUNT; number++) {
        struct host *host = &hosts->hosts[number];
        if (index == 0) {
            *host = (struct host){.hosts = hosts,
                                  .disk = harness_disk(group, number),
                                  .confirm_board = confirm_board_create(0),
                                  .maintenance_delay_ns = 5 * SIM_MS};
        } else {
            harness_swap_disk(group, number, host->disk);
        }
        host->slots[index] = &group->slots[number];
        host->slots[index]->confirm_board = host->confirm_board;
    }
}

struct harness_hosts *harness_hosts_create(const struct harness_options *options,
                                           uint32_t group_count, enum fake_crash on_halt)
{
    ASSERT_CMP(options->slot_count, ==, HARNESS_HOST_COUNT);
    ASSERT_CMP(group_count, <=, HARNESS_GROUPS_MAX);
    struct harness_hosts *hosts = mem_calloc(1, sizeof(*hosts));
    hosts->on_halt = on_halt;
    while (hosts->group_count < group_count) {
        add_group(hosts, *options);
    }
    return hosts;
}

void harness_hosts_destroy(struct harness_hosts *hosts)
{
    for (uint32_t number = 0; number < HARNESS_HOST_COUNT; number++) {
        harness_host_crash(hosts, number, FAKE_CRASH_KEEP);
        confirm_board_destroy(hosts->hosts[number].confirm_board);
        for (uint32_t i = 1; i < hosts->group_count; i++) {
            hosts->groups[i]->slots[number].disk = nullptr;
        }
    }
    for (uint32_t i = 0; i < hosts->group_count; i++) {
        harness_destroy(hosts->groups[i]);
    }
    free(hosts);
}

struct harness *harness_hosts_group(struct harness_hosts *hosts, uint32_t group)
{
    return hosts->groups[group];
}

const struct harness_hosts_counters *harness_hosts_counters(const struct harness_hosts *hosts)
{
    return &hosts->counters;
}
