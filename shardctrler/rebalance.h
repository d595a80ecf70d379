/* How shards are spread over groups: pure, deterministic, with the fewest moves. */
#ifndef SHARDCTRLER_REBALANCE_H
#define SHARDCTRLER_REBALANCE_H

#include <stddef.h>
#include <stdint.h>

/* Replicas must come to the same config from the same log, also while they run different versions, and
 * when a log of former times is read again. So a log says from where on newer rules hold
 * (config_state.h). */
enum rebalance_rules {
    /* Of the first release: whoever held nothing but shards without an owner gets the odd one by its
     * id alone, and one of those shards may move for nothing. */
    REBALANCE_RULES_FIRST,
    REBALANCE_RULES_HELD,
};

/* Rewrites owners[0 .. shard_count-1] so that every shard belongs to one of `groups` (ascending
 * ids) and the numbers of shards of two groups differ by at most one. Only shards whose owner is
 * not in `groups`, and as few others as that needs, change. A shard without an owner goes back to
 * the group in sources[] that still has its data, when that costs no other move. No groups: every
 * owner becomes 0. */
void rebalance(enum rebalance_rules rules, uint64_t *owners, const uint64_t *sources,
               uint32_t shard_count, const uint64_t *groups, size_t group_count);
/* For range shards, whose sizes differ too much to balance them by count. Only shards whose owner is
 * not in `groups` change: each returns to its source as above, or goes to the group with the fewest. */
void rebalance_orphans(uint64_t *owners, const uint64_t *sources, uint32_t shard_count,
                       const uint64_t *groups, size_t group_count);

#endif
