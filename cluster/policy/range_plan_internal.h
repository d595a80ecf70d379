/* What range_plan.c (splits and merges) and range_moves.c (balancing) share. */
#ifndef CLUSTER_POLICY_RANGE_PLAN_INTERNAL_H
#define CLUSTER_POLICY_RANGE_PLAN_INTERNAL_H

#include "cluster/policy/range_plan.h"

enum dimension { BY_BYTES, BY_LOAD, DIMENSIONS };

/* What the planner remembers about a shard. */
struct range_memory {
    uint64_t version;
    uint64_t group_id;
    uint64_t planned_group_id;
    double weight[DIMENSIONS]; /* without sequential load, which soon passes on */
    uint64_t active_ms;        /* when it last changed its bounds, grew or had load */
    uint64_t active_bytes;     /* its size then */
    uint64_t stays_until_ms;
    uint64_t last_bytes;    /* the previous measurement; UINT64_MAX: none is comparable */
    uint64_t former_groups; /* of the recent moves; a bit for each ID modulo 64 */
    uint32_t recent_moves;
    uint64_t awaits_writer_until_ms;
    enum write_order planned_ahead; /* a split ahead of such writes was planned */
    bool planned_merge;
    bool needs_group; /* it is the new part of that split */
    bool had_rows;    /* within its present bounds */
    bool is_taken;    /* by a step of this round, or not ready for one */
};

/* A range that could move when the round began. The copies save a cache miss per comparison. */
struct candidate {
    const struct range_view *range;
    double weight[DIMENSIONS];
    bool has_ordered_writes;
};

struct group_tally {
    double weight[DIMENSIONS]; /* once all migrations have finished */
    double usable_bytes;
    uint32_t migrations;
    bool awaits_spare;
    ARRAY(struct candidate) candidates;
    ARRAY(uint32_t) spares; /* that are ready */
};

struct range_round {
    const struct range_cluster *cluster;
    struct range_plan *plan;
    struct group_tally *groups; /* parallel to the cluster's */
    double mean_load;
    /* The few ranges that later steps examine, because a pass over all of them takes milliseconds. */
    ARRAY(const struct range_view *) unplaced;  /* with needs_group */
    ARRAY(const struct range_view *) oversized; /* in size or load, or with ordered writes */
    ARRAY(const struct range_view *) mergeable; /* small enough to merge with the lower neighbor */
    uint32_t moves, splits, merges, new_shards;
};

static inline struct range_memory *range__memory(const struct range_round *round,
                                                 const struct range_view *range)
{
    return &round->plan->memory.items[range->stats.shard];
}

bool range__group_is_free(const struct range_round *round, uint32_t group);
bool range__may_move(const struct range_round *round, const struct range_view *range, uint32_t to);
void range__move(struct range_round *round, const struct range_view *range, uint32_t to,
                 enum config_job_why why);
/* Moves the new parts of splits ahead, and the ranges of full groups. */
void range__place(struct range_round *round);
void range__balance(struct range_round *round, enum dimension dimension);

#endif
