/* Merges the metrics of a node's replicas, so that Prometheus needs one target for each machine. */
#ifndef AGENT_METRICS_H
#define AGENT_METRICS_H

#include "base/bytes.h"

struct metrics_source {
    uint64_t group_id; /* 0: a controller */
    uint64_t replica_id;
    uint16_t port; /* serves /metrics over HTTP on 127.0.0.1 */
};

/* Scrapes all sources in parallel, for two seconds at most, and appends one valid exposition in
 * which each sample identifies its replica. The gauge shardkv_replica_up says which sources
 * answered. Any thread. */
void metrics_merge(const struct metrics_source *sources, size_t count, struct buf *out);

#endif
