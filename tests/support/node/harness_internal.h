/* What the harness's files share. */
#ifndef TESTS_NODE_HARNESS_INTERNAL_H
#define TESTS_NODE_HARNESS_INTERNAL_H

#include "base/rng.h"
#include "support/node/harness.h"

enum { HARNESS_PERSIST_BATCH_MAX = 64 };

struct slot_worker {
    struct replica_job *first; /* waiting, in order of submission */
    struct replica_job *last;
    struct replica_job *running[HARNESS_PERSIST_BATCH_MAX];
    size_t running_count;
};

struct slot {
    struct harness *harness;
    uint32_t number;
    uint64_t epoch; /* events of an earlier life carry another */
    struct fake_vfs *disk;
    struct shared_log *shared_log; /* of its host; NULL: none */
    struct confirm_board *confirm_board; /* the same */
    struct clock clock;
    struct replica *replica; /* NULL: down */
    struct state_machine machine;
    struct state_machine checked; /* what the replica sees: `machine`, watched */
    struct state_machine_ops watch_ops;
    struct raft_position applied; /* as the watcher saw it */
    uint64_t time_ms;             /* log time of the newest command */
    struct slot_worker workers[REPLICA_WORKER_COUNT];
    struct harness_latency latency[REPLICA_WORKER_COUNT];
    bool poll_planned;
    bool stopping; /* it is neither ticked nor polled */
    bool fatal;
    bool waiting; /* starts without members */
    bool reads_only;
    uint32_t reads; /* then it says that it reads up to this level */
    bool connected;
    char why[1024];
};

/* What was applied at an index, by whoever came first. */
struct applied_entry {
    uint64_t term;
    uint32_t checksum; /* of its commands and their time */
    uint64_t time_ms;
    bool known;
};

/* What the network does with a frame, or with all frames of a bundle. */
struct harness_route {
    unsigned copy_count; /* 0: it is lost */
    uint64_t arrival_ns[2];
};

struct harness {
    struct harness_options options;
    struct harness_hosts *hosts; /* NULL: each replica has a machine of its own */
    struct harness *network;     /* whose links and `net` it uses: its own, or the first group's */
    uint64_t group_id;
    char dir[32];
    struct sim_clock clock;
    struct rng rng;
    struct rng net_rng;
    struct harness_net net;
    struct slot slots[HARNESS_SLOTS_MAX];
    bool cut[HARNESS_SLOTS_MAX][HARNESS_SLOTS_MAX];
    uint64_t newest_ns[HARNESS_SLOTS_MAX][HARNESS_SLOTS_MAX];
    struct applied_entry *applied; /* by index */
    size_t applied_capacity;
    uint64_t split_id;        /* see harness_expect_split; 0: none */
    uint64_t *leader_of_term; /* by term: replica id, 0: none seen */
    size_t term_capacity;
    struct harness_counters counters;
    char addresses[HARNESS_SLOTS_MAX][32];
};

/* harness.c */
void harness__plan_poll(struct slot *slot);
/* Returns the worker's running jobs, which have run, to the replica. */
void harness__finish_jobs(struct slot *slot, struct slot_worker *worker);
/* Destroys the replica and its jobs. The disk keeps working. */
void harness__close(struct slot *slot);

/* harness_hosts.c; only for a harness with `hosts` */
/* As sim_clock_step, for the clocks of all groups. */
bool harness__hosts_step(struct harness_hosts *hosts, uint64_t limit_ns);
/* Crashes the hosts whose disks have halted, and closes the replicas that have failed. */
void harness__hosts_settle(struct harness_hosts *hosts);
void harness__host_plan_commit(struct slot *slot);
/* Records what the replica has acknowledged, and checks that it still has it after a start. */
void harness__host_persisted(struct slot *slot);
void harness__host_started(struct slot *slot);
/* The route of the bundle that a frame joins if it is sent now. */
struct harness_route harness__host_route(struct slot *from, uint32_t to);

/* harness_net.c */
void harness__send(struct slot *from, uint64_t peer, struct buf *frame);
struct harness_route harness__draw_route(struct harness *harness, uint32_t from, uint32_t to);

/* harness_check.c */
void harness__watch(struct slot *slot);
void harness__check_slot(struct slot *slot);
void harness__check_deinit(struct harness *harness);

#endif
