/* What the groups use of each quota (cluster/policy/quota.h), as their leaders report it, and the
 * grants of storage allowances (shardkv/service/quota/allowance.h).
 *
 * A grant comes out of the space that no group uses or holds. A silent group keeps what it last
 * reported. Until a group's new leader has counted its rows, it is taken to use all that its
 * predecessor used or held.
 *
 * This is only in the leading controller's memory. A new leader learns it from the next reports.
 * Thread-safe. */
#ifndef SHARDCTRLER_QUOTA_SUMS_H
#define SHARDCTRLER_QUOTA_SUMS_H

#include "base/clock.h"
#include "cluster/policy/quota.h"
#include "proto/config.h"

/* A group that has not reported for so long is silent, and its rates no longer count. */
#define QUOTA_SUMS_SILENT_NS (5 * NS_PER_S)
/* Grants wait so long for a group whose usage is unknown. Then it counts with what is known. */
#define QUOTA_SUMS_UNKNOWN_NS (3 * NS_PER_S)

struct quota_sums;

struct quota_report {
    uint64_t term; /* the controller's; reports of another term are forgotten */
    uint64_t group_id;
    struct bytes uses; /* as quota_uses_encode writes them */
    uint64_t now_ns;
};

struct quota_sums *quota_sums_create(void); /* gives */
void quota_sums_destroy(struct quota_sums *sums);
/* Takes a report, and answers as quota_sums_tell does, with the group's grants. ERR_CORRUPT: `uses`
 * cannot be decoded. */
int quota_sums_exchange(struct quota_sums *sums, const struct config *config,
                        struct quota_report report, struct buf *out, uint32_t *silent) MUST_USE;
/* Appends what all groups together use, encoded; returns how many that have shards in `config`
 * are silent. */
uint32_t quota_sums_tell(struct quota_sums *sums, const struct config *config, uint64_t now_ns,
                         struct buf *out);

#endif
