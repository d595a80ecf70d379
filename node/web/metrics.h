/* Merges the metrics of a node's replicas, so that Prometheus needs one target for each machine. */
#ifndef AGENT_WEB_METRICS_H
#define AGENT_WEB_METRICS_H

#include "base/bytes.h"

struct metrics_source {
    uint64_t group_id; /* 0: a controller */
    uint64_t replica_id;
    uint16_t port;       /* serves /metrics over HTTP on 127.0.0.1; 0: it is down */
    const char *gateway; /* its name, or NULL for a replica */
};

/* Scrapes all sources in parallel, for two seconds at most, and appends one valid exposition in
 * which each sample identifies its replica. The gauge shardkv_replica_up says which sources
 * answered with valid text; the others contribute no samples. Any thread.
 *
 * Each sample has the labels `group` and `server`. `server` is "g1-2" for replica 2 of group 1, and
 * "c2" for controller 2. The label `replica` keeps its meaning: the follower that a leader's sample
 * describes. For a gateway, both labels are its name. */
void metrics_merge(const struct metrics_source *sources, size_t count, struct buf *out);

#endif
