/* Replica placement: one pure function from the topology and an observation of the cluster to the
 * next topology and the actions to take. The controller leader and the simulator call it in rounds.
 *
 * The caller must replicate the new topology before it executes the actions. An action may be lost,
 * fail or run twice; a later round repeats it for as long as it is needed. After an action on a
 * group has been sent, the caller must clear members_committed until it has observed the result.
 * A group's view may be stale, but must never go back to an older membership, such as that of a
 * deposed leader: the planner takes a replica that is no member out of the topology.
 *
 * Rules
 *   1. A group's replicas are on different nodes, and in as many zones as have usable nodes. During
 *      a replacement, the old replica does not count.
 *   2. A group has `replicas` voters, or one on each node if there are fewer nodes. The controllers
 *      have at least three.
 *   3. A voter is removed only if the remaining active voters are a majority, and only after its
 *      replacement votes. A group without a leader is never changed or bootstrapped again.
 *   4. A node is dead after repair_after_ms of silence. No node is declared dead, and no repair
 *      starts, while several nodes are silent that are a whole zone or more than a quarter of all.
 *      The waiting time then restarts. Nodes that the operator removes are exempt, and so is a
 *      silent node whose address another node has taken.
 *   5. A node receives at most PLAN_COPIES_MAX replicas at a time, and sends as many. Repairs come
 *      before balancing. Jobs that are paused alone, or whose group has lost its majority, do not
 *      count, and may exceed the limit when they resume.
 *   6. The number of groups follows the sum of the nodes' weights. Above a quarter of the shards,
 *      it grows only to half of the hash shards and then to all, so that groups stay equal, and only
 *      from a sum of 8. A dead node keeps its weight until it is removed, so a death only copies its
 *      replicas. Groups are retired only when there are more than 5 % too many.
 *   7. Replicas and leaders move only if that lowers the sum of count * count / weight over the
 *      nodes, so balancing ends.
 *   8. A node is unfit once a signal of fitness.h has lasted, and until all have been absent for a
 *      while. It receives nothing that a fit node could take. While it has a signal that most nodes
 *      lack, it gives its leaders to better nodes, and after repair_after_ms its replicas. */
#ifndef PLACEMENT_PLAN_H
#define PLACEMENT_PLAN_H

#include "cluster/placement/fitness.h"
#include "cluster/placement/topology.h"

enum {
    PLAN_SILENT_MS = 3000, /* three missed heartbeats: the node is not up */
    PLAN_STABLE_MS = 2000, /* a node is up for this long before balancing uses it */
    PLAN_STEP_MS = 30000,  /* for starting a replica or transferring leadership */
    PLAN_AVOID_MS = 60000, /* after a job has failed on a node, others are preferred */
    PLAN_COPIES_MAX = 2,
    PLAN_JOBS_MAX = 64,
};

struct node_view {
    bool heard;         /* by this controller leader */
    uint64_t silent_ms; /* since the last heartbeat, or since the leader took office */
    uint64_t up_ms;     /* since its last silence or restart */
    uint64_t disk_free_bytes;
    bool disk_full;
    uint64_t stored_ports; /* a bit for the port offset of each replica on its disk */
    struct node_vitals vitals;
};

/* A member of the Raft group, a replica in the topology, or both. */
struct member_view {
    uint64_t id;
    bool responds;           /* its process answers the controller */
    uint64_t failed_ms;      /* for how long the group's leader has not heard from it */
    uint64_t unreachable_ms; /* for how long its group has heard from it, but not the controller */
    uint64_t lagging_ms;     /* for how long it has been an active voter that has not caught up */
    bool is_listed;          /* in the newest config; always false for controllers */
    /* According to the group's leader, and all false without one: */
    bool is_member;
    bool is_learner;
    bool is_active;
    bool caught_up;
    char address[ADDRESS_BYTES_MAX];
};

struct group_view {
    uint64_t id;
    uint64_t leader_id;     /* 0: no leader has answered lately */
    bool members_committed; /* the leader has no membership change in progress */
    bool is_joined;         /* in the newest config and not departed; true for the controllers */
    bool is_leaving;
    bool is_migrating; /* sends or receives shards, or still stores some after leaving */
    bool is_released;  /* not joined, and no other group needs it */
    uint64_t bytes;
    uint32_t member_count;
    struct member_view members[GROUP_REPLICAS_MAX];
};

struct cluster_view {
    uint64_t now_ms;      /* Unix time */
    uint64_t instance_id; /* of the controllers; `recover` changes it */
    uint32_t shard_count; /* hash shards */
    uint32_t range_count;
    const struct node_view *nodes; /* parallel to topology.nodes */
    /* By ascending id: the controllers, each joined group, and each group with replicas in the
     * topology. */
    const struct group_view *groups;
    size_t group_count;
};

enum action_kind {
    ACTION_ADD_LEARNER,
    ACTION_PROMOTE,
    ACTION_REMOVE,
    ACTION_SET_ADDRESS,
    ACTION_TRANSFER, /* leadership to replica_id */
    ACTION_JOIN,     /* with the group's replicas in the topology; all of a round in one request */
    ACTION_LEAVE,
};
struct action {
    enum action_kind kind;
    uint64_t group_id;
    uint64_t replica_id;
};

struct plan_failure {
    uint64_t node_id;
    uint64_t time_ms;
};

/* Zero it when a controller becomes the leader, and pass it to each round. */
struct plan {
    uint64_t mass_failure_ms;            /* the last time at which rule 4 applied; 0: never */
    ARRAY(struct plan_failure) failures; /* nodes on which a job has failed recently */
    ARRAY(struct node_fitness) fitness;  /* by ascending node_id */
    /* Results of the last round: */
    uint64_t round_ms;
    uint32_t common_signals; /* that most nodes have */
    bool changed;            /* the topology */
    ARRAY(struct action) actions;
    char waiting[TEXT_BYTES_MAX]; /* why necessary work cannot start; "": there is none */
};

void plan_round(struct topology *topology, const struct cluster_view *view, struct plan *plan);
void plan_deinit(struct plan *plan);
/* Keeps all waiting times when the clock of cluster_view.now_ms has jumped. */
void plan_shift_times(struct topology *topology, struct plan *plan, int64_t step_ms);
/* The signals that an unfit node had in the last round. 0: it is fit, recovering or silent. */
uint32_t plan_failing_signals(const struct plan *plan, const struct topology_node *node);

/* Whether a node may delete a replica that it stores. True only if the topology does not assign
 * that replica, and its group is retired, or has a leader and all its voters without it. */
bool plan_may_delete(const struct topology *topology, const struct cluster_view *view,
                     const struct topology_replica *stored);

/* The number of voters that a group should have: rule 2. */
uint32_t plan_voters_wanted(const struct topology *topology, uint64_t group_id);

/* NULL: there is none. */
const struct group_view *cluster_view_group(const struct cluster_view *view, uint64_t id);
const struct member_view *group_view_member(const struct group_view *group, uint64_t id);
static inline bool node_view_is_up(const struct node_view *node)
{
    return node->heard && node->silent_ms < PLAN_SILENT_MS;
}

#endif
