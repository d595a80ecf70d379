/* The shard map of rebuilt configs (config_plan.h). Pure.
 *
 * It is the newest known map. A group that lags is at most one transfer behind for each of its shards,
 * and performs that transfer with its next config. A recovered group may have lost more. The map is then
 * derived from the surviving copies (map_repair.h). */
#ifndef POLICY_MAP_PLAN_H
#define POLICY_MAP_PLAN_H

#include "cluster/policy/config_plan.h"

/* A range shard that a group will create, extend or keep. */
struct planned_shard {
    uint64_t group;  /* 0: none */
    uint64_t number; /* of the config from which it owns the shard; 0: the shard starts empty */
    uint64_t source; /* of a migration under that config; 0: none */
};

struct map_plan {
    const struct shard_map *map;
    bool is_new;                  /* no group has this map yet */
    struct planned_shard *shards; /* [map->shard_count] */
    /* `map` with repairs, for all configs but the last; NULL: none. `shards` then describes every range
     * shard, and one without a group is lost. */
    const struct shard_map *repair_map;
    char problem[TEXT_BYTES_MAX];
};

/* False, with out->problem: no map fits the groups. Deinitialize `out` in either case. */
bool map_plan_make(const struct plan_input *input, uint32_t hash_count, struct map_plan *out);
void map_plan_deinit(struct map_plan *plan);

#endif
