/* Three replica hosts (support/node/harness_hosts.h) with a client for each group. A client appends
 * distinct numbers and never retries, so each acknowledged number must be stored exactly once. */
#ifndef TESTS_SIM_HOST_WORLD_H
#define TESTS_SIM_HOST_WORLD_H

#include "support/node/harness_hosts.h"

enum { WORLD_WRITES_MAX = 4096, WORLD_KEY_COUNT = 3 };

struct world_write {
    struct world_group *group;
    bool is_acknowledged;
};

struct world_group {
    struct harness *harness;
    bool is_idle;    /* its client sends nothing */
    bool is_stopped; /* world_start skips its replicas */
    uint32_t write_count;
    uint64_t acknowledged_index; /* the highest */
    struct world_write writes[WORLD_WRITES_MAX];
};

struct world_options {
    uint64_t seed;
    uint32_t group_count;
    enum fake_crash on_halt; /* how a disk that halts crashes */
    uint32_t election_ticks;
    /* Distinct. Writes use the keys in turn. Long keys fill the logs while the state stays small. */
    size_t key_bytes[WORLD_KEY_COUNT];
};

struct world {
    struct world_options options;
    struct harness_hosts *hosts;
    struct harness *first; /* for the time, the network, the disks and random numbers */
    struct world_group groups[HARNESS_GROUPS_MAX];
    bool has_bad_disk[HARNESS_HOST_COUNT]; /* its replicas may fail with a disk error */
};

/* Sums over all worlds that have ended. */
struct world_totals {
    uint64_t run_count;
    uint64_t acknowledged_count;
    uint64_t snapshot_count;
    uint64_t failed_replica_count;
    uint64_t bundled_frame_count;
    uint64_t full_log_count;
};
extern struct world_totals world_totals;

/* All hosts are down. */
void world_init(struct world *world, const struct world_options *options);
/* Starts the host and its replicas, as far as they are down. A replica may refuse to open only if
 * the host crashes meanwhile, or if a bad disk returns an error. */
void world_start(struct world *world, uint32_t host);
/* Each client that is not idle sends one write to its group's leader, if there is one. */
void world_write(struct world *world);
/* Each replica that takes itself for a leader gets a read, which must see all acknowledged writes. */
void world_read(struct world *world);
/* Call it once the faults have ended. Starts all replicas, checks that they become identical and
 * have every acknowledged write, and frees the world. */
void world_finish(struct world *world);

/* sweep.c. A cut is a disk step times SWEEP_VARIANTS, plus a variant. From the fastest to the slowest
 * digit, the variant says how many hosts crash, how they crash, and whose steps count. The first
 * SWEEP_POWER_VARIANTS are the power failures of host 0. Returns false if there is no such step. */
enum { SWEEP_POWER_VARIANTS = 9, SWEEP_VARIANTS = 36 };
bool sweep_run(uint64_t cut, bool is_long);

/* swarm.c */
void swarm_run(uint64_t seed);

#endif
