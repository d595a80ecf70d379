/* The field `ranges` of the cluster report and of `shardctl status` (docs/reference/cluster-report.md).
 * It has no bounds, because they are user data, and reports go into support bundles. */
#ifndef CLUSTER_CONTROL_RANGE_REPORT_H
#define CLUSTER_CONTROL_RANGE_REPORT_H

#include "cluster/policy/range_figures.h"

#include <jansson.h>

json_t *range_report(const struct range_figures *figures,
                     const struct range_info *info); /* gives */

/* Appends the ordered prefix of a shard, if it has one, with \xNN for unprintable bytes, and a NUL. */
void range_prefix_text(const struct shard_map *map, uint32_t shard, struct buf *out);

#endif
