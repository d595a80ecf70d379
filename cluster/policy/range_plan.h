/* Decides which ranges split, move and merge (docs/internals/ordered-prefixes.md). Pure.
 *
 * The caller runs a round every few seconds. A step may fail or be lost; a later round repeats it
 * if it is still useful. No shard takes part in two steps of a round. */
#ifndef CLUSTER_POLICY_RANGE_PLAN_H
#define CLUSTER_POLICY_RANGE_PLAN_H

#include "base/containers/array.h"
#include "proto/messages/messages.h"
#include "proto/ranges/range_stats.h"

enum {
    RANGE_PLAN_GROUP_MOVES_MAX = 4, /* concurrent migrations from and to one group */
    RANGE_PLAN_MOVES_MAX = 128,     /* per round, as the next */
    RANGE_PLAN_TRANSFERS_MAX = 128,
};

struct range_policy {
    uint64_t target_bytes;
    uint64_t hot_load; /* operations per second */
    uint64_t merge_after_ms;
};

struct range_group {
    uint64_t id;
    uint64_t hash_bytes;
    uint64_t hash_load;
    uint64_t usable_bytes; /* the disk space that migrations may fill; 0 if it is unhealthy */
    uint32_t migrations;   /* in progress, from or to it */
    bool may_migrate;      /* it has a leader, and no repair or other job */
    bool is_leaving;
    bool is_full; /* it should give ranges away */
    /* It is deleting a range. A config that brought it overlapping keys would wait for that. */
    bool is_dropping;
};

struct range_view {
    struct range_stats stats; /* without has_size, the planner uses the last known figures */
    uint32_t group;           /* the index of its owner, or of its migration's destination */
    uint64_t ttl_clock_ms;    /* as in ShardStatus */
    bool starts_prefix;
    bool is_ready; /* for a transfer or migration */
};

struct range_spare {
    uint32_t shard;
    uint32_t group;
    bool is_ready;
};

struct range_cluster {
    uint64_t now_ms; /* monotonic */
    struct range_policy policy;
    uint32_t shard_count;
    uint32_t new_shards_max;
    uint32_t ranges_max; /* that fit into the map */
    ARRAY(struct range_group) groups;
    ARRAY(struct range_view) ranges; /* in key order */
    ARRAY(struct range_spare) spares;
};

/* Zero it when a controller becomes the leader, and pass it to each round. */
struct range_plan {
    ARRAY(struct range_memory) memory; /* by shard */
    uint64_t acted_ms;                 /* the last round that had steps */
    /* Results of the last round: */
    struct range_policy limits;
    ARRAY(struct range_step) steps; /* without reported_config; the keys borrow from the views */
};

struct range_totals {
    uint64_t range_bytes, range_load;
    uint64_t hash_bytes, hash_load;
    uint32_t group_count;
    uint32_t ranges_max;
};
/* The size and load above which a range of such a cluster splits. */
struct range_policy range_plan_limits(struct range_policy policy,
                                      const struct range_totals *totals);

void range_plan_round(const struct range_cluster *cluster, struct range_plan *plan);
void range_plan_deinit(struct range_plan *plan);
void range_cluster_deinit(struct range_cluster *cluster);

/* Whether the planner started the migration. Such migrations may never cease, so nothing should wait
 * until there are none. */
bool range_job_is_routine(const struct config *config, const struct config_job *job);

#endif
