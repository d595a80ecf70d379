/* What the oracle checks and counts about range shards. */
#ifndef TESTS_SIM_RANGE_CHECKS_H
#define TESTS_SIM_RANGE_CHECKS_H

#include "shardkv/store/store.h"
#include "sim/cluster/cluster.h"
#include "sim/cluster/sometimes.h"

/* Fails if two groups serve the same key, or if one group has two copies of it. `other` may be NULL. */
void range_check_overlaps(const struct kv_table *table, const struct kv_table *other);
/* Fails unless each ordered row is within a copy's bounds, and each TTL is in the right expiry index. */
void range_check_rows(const struct kv_table *table, struct store store);

/* Counts a split or merge in which a shard has given up keys between two of its records. */
void range_count_transfer(const struct shard_record *before, const struct shard_record *after);

/* A leader whose crash would interrupt this step, from S_FAILOVER_FENCED to S_FAILOVER_RANGE_DROP, or NULL. */
struct server *range_leader_in_step(struct cluster *cluster, enum sometimes step);
/* Waits for such a leader, crashes it, and returns it. NULL after the timeout. */
struct server *range_crash_in_step(struct cluster *cluster, enum sometimes step,
                                   uint64_t timeout_ns);

#endif
