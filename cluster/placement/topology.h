/* The topology: the nodes of a cluster, the replicas assigned to them, and the jobs that change the
 * assignment. The controllers replicate it as one value. Pure; not thread-safe.
 *
 * A node is a `shardkv node` process. It owns TOPOLOGY_PORTS ports, from the port of its address:
 *
 *     + 0        clients and other nodes
 *     + 1        enrollment with a join token
 *     + 2..49    its replicas
 *     + 50       the metrics of its Redis gateway, on loopback
 *     + 52..99   the metrics of those replicas, on loopback
 *
 * Group 0 is the controllers. A group without a replica in the topology is run by hand. */
#ifndef PLACEMENT_TOPOLOGY_H
#define PLACEMENT_TOPOLOGY_H

#include "base/bytes.h"
#include "base/containers/array.h"
#include "base/error.h"
#include "proto/limits.h"

enum {
    TOPOLOGY_NODES_MAX = 4096,
    TOPOLOGY_HISTORY_MAX = 100,
    TOPOLOGY_TOKENS_MAX = 64,
    TOPOLOGY_RETIRED_MAX = 4096,
    TOPOLOGY_REMOVED_MAX = 1024,
    TOPOLOGY_ZONE_BYTES_MAX = 64, /* with the NUL */
    TOPOLOGY_TOKEN_KEY_BYTES = 32,

    TOPOLOGY_PORT_DEFAULT = 7400,
    TOPOLOGY_PORTS = 100,
    TOPOLOGY_PORT_ENROLL = 1,
    TOPOLOGY_PORT_FIRST = 2,
    TOPOLOGY_PORT_END = 50, /* after the last replica's */
    /* For the replica host's trunk. No new replica gets it, but one from 0.4 may have it. */
    TOPOLOGY_PORT_TRUNK = TOPOLOGY_PORT_END - 1,
    TOPOLOGY_NODE_REPLICAS_MAX = TOPOLOGY_PORT_END - TOPOLOGY_PORT_FIRST,
};

/* Placement leaves this much of a memory budget to an idle node and controller. */
#define TOPOLOGY_NODE_OVERHEAD_BYTES ((uint64_t)64 << 20)
#define TOPOLOGY_REPLICA_BYTES_MIN   ((uint64_t)128 << 20)

/* The numbers of all enums in this file are stored. */
enum topology_mode {
    TOPOLOGY_ACTIVE = 0,
    TOPOLOGY_DRAINED = 1,  /* keeps its replicas, but leads nothing and receives nothing */
    TOPOLOGY_REMOVING = 2, /* is emptied, and then forgotten */
};

struct topology_node {
    uint64_t id; /* random; identifies the data directory */
    char address[ADDRESS_BYTES_MAX];
    char zone[TOPOLOGY_ZONE_BYTES_MAX];
    uint32_t cores;
    uint64_t memory_bytes;
    enum topology_mode mode;
    uint64_t drained_run_id; /* a drain ends when the node reports another process */
    bool dead;               /* silent for repair_after_ms; cleared when it reports again */
    uint32_t unfit_signals;  /* the bits of fitness.h that it has had since it was last fit */
    bool is_displaced;       /* another node has moved to its address; its own is not known yet */
};

struct topology_replica {
    uint64_t group_id;
    uint64_t id; /* never reused */
    uint64_t node_id;
    uint32_t port_offset;
};

enum job_kind {
    JOB_REPLACE = 1,  /* START, ADD_LEARNER, CATCH_UP, PROMOTE, REMOVE */
    JOB_ADD = 2,      /* START, ADD_LEARNER, CATCH_UP, PROMOTE */
    JOB_REMOVE = 3,   /* REMOVE */
    JOB_CREATE = 4,   /* of a group: START, JOIN */
    JOB_RETIRE = 5,   /* of a group: LEAVE */
    JOB_TRANSFER = 6, /* of leadership: TRANSFER */
    JOB_READDRESS = 7 /* SET_ADDRESS */
};
enum job_step {
    JOB_STEP_START = 1,
    JOB_STEP_ADD_LEARNER = 2,
    JOB_STEP_CATCH_UP = 3,
    JOB_STEP_PROMOTE = 4,
    JOB_STEP_REMOVE = 5,
    JOB_STEP_JOIN = 6,
    JOB_STEP_LEAVE = 7,
    JOB_STEP_TRANSFER = 8,
    JOB_STEP_SET_ADDRESS = 9,
    JOB_STEP_DONE = 10,
    JOB_STEP_CANCELED = 11,
};
enum job_reason {
    JOB_NODE_DEAD = 1,
    JOB_REPLICA_FAILED = 2,
    JOB_NODE_REMOVED = 3,
    JOB_REPLICA_COUNT = 4,
    JOB_ZONES = 5,
    JOB_BALANCE = 6,
    JOB_CAPACITY = 7,
    JOB_NODE_DRAINED = 8,
    JOB_ADOPTION = 9,
    JOB_ADDRESS_CHANGED = 10,
    JOB_NODE_UNFIT = 11, /* format 1 stores JOB_BALANCE instead */
    JOB_REASON_COUNT
};
enum job_cancel {
    JOB_CANCEL_NONE = 0, /* also in format 1 */
    JOB_CANCEL_TARGET_GONE = 1,
    JOB_CANCEL_TARGET_FULL = 2,
    JOB_CANCEL_TARGET_UNFIT = 3,
    JOB_CANCEL_NOT_STARTED = 4,
    JOB_CANCEL_NO_RESPONSE = 5,
    JOB_CANCEL_NOT_A_MEMBER = 6,
    JOB_CANCEL_SOURCE_RETURNED = 7,
    JOB_CANCEL_VOTER_NEEDED = 8,
    JOB_CANCEL_GROUP_GONE = 9,
    JOB_CANCEL_NO_LEADER = 10,
    JOB_CANCEL_LEADER_CHANGED = 11,
    JOB_CANCEL_TIMED_OUT = 12,
    JOB_CANCEL_RECOVERY = 13,
    JOB_CANCEL_COUNT
};

struct topology_job {
    uint64_t id;
    enum job_kind kind;
    enum job_step step;
    enum job_reason reason;
    enum job_cancel cancel;
    uint64_t group_id;
    uint64_t old_id; /* the replica that is removed or gives up leadership; 0: none */
    uint64_t new_id; /* the replica that is added, takes leadership or has moved; 0: none */
    char from[ADDRESS_BYTES_MAX]; /* the nodes of these two, for the operator */
    char to[ADDRESS_BYTES_MAX];
    bool paused;
    bool single_step;    /* runs despite a pause until its current step is complete */
    uint64_t started_ms; /* Unix time */
    uint64_t step_ms;    /* when the step began or was resumed; 0 while the job is paused */
};

struct topology_settings {
    uint32_t replicas;      /* the replication factor: 1, 3 or 5 */
    uint32_t initial_nodes; /* that were named at initialization */
    uint64_t repair_after_ms;
    uint64_t repair_bytes_per_s; /* of each Raft snapshot */
    uint64_t certificate_ttl_ms;
    bool paused; /* jobs are planned, but do not run */
    bool adopts; /* groups that are run by hand are moved to nodes */
};

struct topology_token {
    uint8_t key[TOPOLOGY_TOKEN_KEY_BYTES]; /* derived from the token; a secret itself */
    uint64_t expires_ms;
    bool is_initial;     /* may also fetch the administrator's certificate */
    uint64_t created_ms; /* 0: not known */
};

/* State of other modules that is replicated with the topology. Each change of the topology repeats it. */
enum topology_section {
    TOPOLOGY_SECTION_BACKUPS = 0,
    TOPOLOGY_SECTION_CERTIFICATES = 1,
    TOPOLOGY_SECTION_COUNT
};
enum { TOPOLOGY_SECTION_BYTES_MAX = 4 * 1024 * 1024 };

struct topology {
    uint64_t cluster_uid; /* random; unlike an instance ID, it survives `recover` */
    uint64_t instance_id; /* of the controllers that planned the jobs */
    struct topology_settings settings;
    uint64_t last_group_id;
    uint64_t last_replica_id;
    uint64_t last_job_id;
    ARRAY(struct topology_node) nodes;       /* by ascending id */
    ARRAY(struct topology_replica) replicas; /* by ascending group_id, then id */
    ARRAY(struct topology_job) jobs;         /* by ascending id */
    ARRAY(struct topology_job) history;      /* finished jobs, oldest first */
    ARRAY(uint64_t) retired;                 /* groups whose data may be deleted */
    ARRAY(uint64_t) removed;                 /* nodes that may not enroll again */
    ARRAY(struct topology_token) tokens;
    struct buf ca_certificate; /* PEM; empty without a built-in CA */
    struct buf ca_key;
    struct buf sections[TOPOLOGY_SECTION_COUNT];
};

/* An empty topology with the default settings. */
void topology_init(struct topology *topology);
void topology_deinit(struct topology *topology);

/* Returned pointers live until the next change of that array. NULL: there is none. */
struct topology_node *topology_find_node(const struct topology *topology, uint64_t id);
struct topology_replica *topology_find_replica(const struct topology *topology, uint64_t group_id,
                                               uint64_t id);
/* The first of a group's replicas, which are adjacent. */
struct topology_replica *topology_group(const struct topology *topology, uint64_t group_id,
                                        size_t *count);
/* The ID must be new. */
struct topology_node *topology_add_node(struct topology *topology,
                                        const struct topology_node *node);
void topology_add_replica(struct topology *topology, const struct topology_replica *replica);
void topology_remove_replica(struct topology *topology, uint64_t group_id, uint64_t id);
bool topology_is_retired(const struct topology *topology, uint64_t group_id);
void topology_remove_node(struct topology *topology, size_t index);
bool topology_was_removed(const struct topology *topology, uint64_t node_id);

bool topology_job_runs(const struct topology *topology, const struct topology_job *job);
/* Whether the replica's node should run it. False while its job waits to be started. If
 * *bootstraps is set, the group is new, and its first members are its replicas in the topology. */
bool topology_replica_runs(const struct topology *topology, const struct topology_replica *replica,
                           bool *bootstraps);

/* The number of groups that a node should lead: one for every 4 cores and 4 GiB, and at least one.
 * Its ports limit that to 10 if groups have three replicas. */
uint32_t topology_node_weight(const struct topology_node *node, uint32_t replicas);
/* The number of data replicas that fit in its memory and ports. */
uint32_t topology_node_capacity(const struct topology_node *node);
/* "host:port" with `offset` added to the port. */
void topology_address(const char *node_address, uint32_t offset, char out[ADDRESS_BYTES_MAX]);
/* Appends the default port if `text` has none. ERR_INVALID: it is no address, or the node's ports
 * would exceed 65535. */
int topology_parse_address(struct bytes text, char out[ADDRESS_BYTES_MAX]) MUST_USE;
/* The host of an address, without brackets. */
void topology_host(const char *address, char out[ADDRESS_BYTES_MAX]);

/* Static storage. Names are part of the JSON output. */
const char *job_kind_name(enum job_kind kind);
const char *job_step_name(enum job_step step);
const char *job_reason_name(enum job_reason reason);
const char *job_reason_text(enum job_reason reason);
const char *job_cancel_text(enum job_cancel cancel);

/* Appends. Equal topologies give equal bytes. */
void topology_encode(const struct topology *topology, struct buf *out);
/* Initializes *out, which must be deinitialized in any case. Empty bytes are an empty topology.
 * ERR_CORRUPT. */
int topology_decode(struct bytes bytes, struct topology *out) MUST_USE;

#endif
