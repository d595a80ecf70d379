/* The shard map of rebuilt configs (config_plan.h). Pure.
 *
 * It is the newest known map. A group that lags is at most one transfer behind for each of its shards,
 * and performs that transfer with its next config. A recovered group may have lost more. Its bounds then
 * replace the newer ones, unless another group has received some of those keys. In that case, *bridge*
 * maps make it split those keys off, so that it can drop them. */
#ifndef POLICY_MAP_PLAN_H
#define POLICY_MAP_PLAN_H

#include "cluster/policy/config_plan.h"

/* A range shard that a group will create or extend. */
struct planned_shard {
    uint64_t group;  /* 0: none */
    uint64_t number; /* of the config with its transfer; 0: it starts as an empty spare */
};

struct map_plan {
    const struct shard_map *map;
    bool is_new;                  /* no group has this map yet */
    struct planned_shard *shards; /* [map->shard_count] */
    /* The map of one group at config `bridge_number`, and those of the next configs; or none. */
    ARRAY(const struct shard_map *) bridge;
    uint64_t bridge_number;
    char problem[TEXT_BYTES_MAX];
};

/* False, with out->problem: no map fits the groups. Deinitialize `out` in either case. */
bool map_plan_make(const struct plan_input *input, uint32_t hash_count, struct map_plan *out);
const struct shard_map *map_plan_at(const struct map_plan *plan, uint64_t config_number);
void map_plan_deinit(struct map_plan *plan);

#endif
