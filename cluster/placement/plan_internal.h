/* The working state of one planning round, shared by the plan_*.c files. */
#ifndef PLACEMENT_PLAN_INTERNAL_H
#define PLACEMENT_PLAN_INTERNAL_H

#include "cluster/placement/plan.h"

/* The counts describe the cluster as it will be once the jobs are done. They omit the controllers
 * and retiring groups. */
struct node_state {
    struct topology_node *node;
    const struct node_view *view;
    uint32_t zone; /* an index below round.zone_count */
    uint32_t weight;
    uint32_t replicas;
    uint32_t leaders;
    uint32_t incoming; /* copies in progress */
    uint32_t outgoing;
    bool is_up;
    bool is_usable;   /* neither dead nor being removed */
    bool accepts;     /* up and active, so it can take replicas and leadership now */
    bool is_avoided;  /* plan.failures names it */
    uint32_t signals; /* of fitness.h, in this round */
    bool is_fit;      /* by its verdict, and without a signal */
    bool loses_leaders;
    bool loses_replicas;
};

struct group_state {
    const struct group_view *view;
    struct node_state *nodes[GROUP_REPLICAS_MAX]; /* of view->members; NULL: run by hand */
    bool is_busy;                                 /* with a job that changes its members */
    bool is_transferring;
    bool is_creating;
    bool is_retiring;
    bool is_managed; /* has a replica in the topology */
    bool is_lost;    /* has no leader, and no majority of its replicas on nodes that are alive */
};

struct round {
    struct topology *topology;
    const struct cluster_view *view;
    struct plan *plan;
    struct node_state *nodes;   /* parallel to topology->nodes */
    struct group_state *groups; /* parallel to view->groups */
    uint32_t zone_count;
    uint32_t staying_count; /* nodes that are not being removed */
    bool holds_repairs;     /* rule 4 */
    bool is_repairing;      /* some job restores redundancy or empties a node */
    bool has_foreign_data;  /* some replica of a data group is not run by a node */
};

/* Some of a group's nodes. */
struct node_set {
    uint32_t count;
    struct node_state *items[GROUP_REPLICAS_MAX];
};

/* plan.c */
struct node_state *plan__node_of(const struct round *round, uint64_t group_id, uint64_t replica_id);
struct group_state *plan__group(const struct round *round, uint64_t id);
/* Keeps the first reason of a round. */
void plan__wait(struct round *round, const char *format, ...) __attribute__((format(printf, 2, 3)));
bool plan__majority_is_dead(const struct round *round, const struct group_view *group);
uint64_t plan__elapsed_ms(const struct round *round, uint64_t since_ms);
uint32_t plan__voters_wanted(const struct round *round, uint64_t group_id);
/* Faster than plan__node_of, but valid only after the jobs have advanced. */
static inline struct node_state *plan__member_node(const struct group_state *group,
                                                   const struct member_view *member)
{
    return group->nodes[member - group->view->members];
}
/* The change in count * count / weight when a count grows from `count` by one. */
static inline double plan__cost(uint32_t count, uint32_t weight)
{
    return (2.0 * count + 1.0) / weight;
}

/* Whether optional moves may go to the node. */
static inline bool plan__is_stable(const struct node_state *node)
{
    return node->accepts && node->is_fit && !node->is_avoided &&
           node->view->up_ms >= PLAN_STABLE_MS;
}

/* plan_fitness.c */
void plan__judge_fitness(struct round *round);

/* plan_jobs.c */
void plan__advance_jobs(struct round *round);
/* Adds a job at the first step of its kind, unless `job.step` is set, and updates the counts. */
void plan__start_job(struct round *round, struct topology_job job);
void plan__count_job(struct round *round, const struct topology_job *job);
static inline bool plan__may_start_job(const struct round *round)
{
    return round->topology->jobs.count < PLAN_JOBS_MAX;
}

/* plan_targets.c */
/* The nodes of a group's members, without the replica `except_id`. */
struct node_set plan__nodes_of(const struct round *round, const struct group_view *group,
                               uint64_t except_id);
bool plan__contains(const struct node_set *set, const struct node_state *node);
uint32_t plan__count_in_zone(const struct node_set *set, uint32_t zone);
bool plan__has_room(const struct node_state *node, const struct group_view *group);
/* Whether the replica would leave so little space that another node is the better place. */
bool plan__is_tight(const struct node_state *node, const struct group_view *group);
/* The best node for a new replica beside `others`, apart from `excluded`, which may be NULL. The
 * result may be unable to start it now; NULL means that no node could. */
struct node_state *plan__choose_node(const struct round *round, const struct group_view *group,
                                     const struct node_set *others,
                                     const struct node_state *excluded);
/* Gives the reason for waiting if there is none. */
bool plan__has_port(struct round *round, const struct node_state *node);
/* Adds a replica to the topology, and returns its ID. The node must have a free port. */
uint64_t plan__assign(struct round *round, uint64_t group_id, struct node_state *node);

/* plan_replicas.c */
void plan__repair(struct round *round);
void plan__spread_zones(struct round *round);
void plan__balance_replicas(struct round *round);

/* plan_groups.c */
void plan__retire_groups(struct round *round);
void plan__create_groups(struct round *round);

/* plan_leaders.c */
/* The voter that should lead instead of the current leader; 0: there is none. */
uint64_t plan__choose_leader(const struct round *round, const struct group_view *group);
void plan__move_leaders(struct round *round);

#endif
