/* What the groups use of each quota (cluster/policy/quota.h), as their leaders tell it once a second. Only
 * in the leading controller's memory: a new leader knows it a second later, and until then says
 * which groups are missing. Thread-safe. */
#ifndef SHARDCTRLER_QUOTA_SUMS_H
#define SHARDCTRLER_QUOTA_SUMS_H

#include "base/clock.h"
#include "proto/config.h"
#include "cluster/policy/quota.h"

/* A group that has said nothing for so long is silent, and what it told counts no more. */
#define QUOTA_SUMS_SILENT_NS (5 * NS_PER_S)

struct quota_sums;

struct quota_sums *quota_sums_create(void); /* gives */
void quota_sums_destroy(struct quota_sums *sums);
/* `uses` as quota_uses_encode writes them; ERR_CORRUPT: they are none. Of a group that has no shard
 * in `config` nothing is kept. */
int quota_sums_take(struct quota_sums *sums, const struct config *config, uint64_t group_id,
                    struct bytes uses, uint64_t now_ns) MUST_USE;
/* Appends what all groups together use, encoded; returns how many that have shards in `config`
 * are silent. */
uint32_t quota_sums_tell(struct quota_sums *sums, const struct config *config, uint64_t now_ns,
                         struct buf *out);

#endif
