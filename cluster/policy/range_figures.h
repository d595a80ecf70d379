/* Adds up the range statistics of a cluster's replicas. Pure. */
#ifndef CLUSTER_POLICY_RANGE_FIGURES_H
#define CLUSTER_POLICY_RANGE_FIGURES_H

#include "cluster/policy/range_plan.h"
#include "proto/ranges/range_info.h"

struct range_figures {
    const struct config *config;
    struct range_stats *shards;      /* by shard; the keys borrow from the statuses */
    struct range_stats *hash_shards; /* parallel to config->groups */
    uint64_t *key_loads;             /* by shard: of the replica that chose the load median */
};

void range_figures_init(struct range_figures *figures, const struct config *config);
void range_figures_deinit(struct range_figures *figures);
/* Ignores the figures of ranges whose bounds differ from the config's. */
void range_figures_add(struct range_figures *figures, const struct msg_status_response *status,
                       bool is_leader);
struct range_totals range_figures_totals(const struct range_figures *figures);

struct range_policy range_policy_of(const struct range_settings *settings);
/* How many ranges fit into a map whose bounds are as long as those of this one. */
uint32_t range_capacity(const struct shard_map *map);

#endif
