/* Derives a shard map from the groups' copies, whatever splits, merges and migrations they have lost
 * (docs/internals/ordered-prefixes.md). For map_plan.c. Pure. */
#ifndef POLICY_MAP_REPAIR_H
#define POLICY_MAP_REPAIR_H

#include "cluster/policy/map_plan.h"

/* `newest` provides the prefixes, and `version` is above that of every known map. `out` must be zeroed.
 * False: see out->problem. */
bool map_repair_plan(const struct plan_input *input, const struct shard_map *newest,
                     uint64_t version, struct map_plan *out);

#endif
