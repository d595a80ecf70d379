/* Forced recoveries and rebuilt configs in a move_world. */
#ifndef TESTS_RECOVERY_WORLD_H
#define TESTS_RECOVERY_WORLD_H

#include "unit/shardkv/move/move_world.h"

#include "cluster/policy/config_plan.h"

struct world *open_without_clients(uint64_t seed, struct seen *seen); /* gives */
/* From a replica that has only the first `kept` commands. */
void recover(struct world *world, uint32_t group, size_t kept);
void run_for(struct world *world, uint64_t span_ms);
void restore_configs(struct world *world, const struct config_plan *plan);

#endif
