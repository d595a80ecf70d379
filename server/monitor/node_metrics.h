/* Where a replica stands in its group's log, as metrics. */
#ifndef MONITOR_NODE_METRICS_H
#define MONITOR_NODE_METRICS_H

#include "raft/runtime/node.h"

/* `group_id` becomes a label, 0 for the controllers. Any thread. */
void node_metrics_text(struct node *node, uint64_t group_id, struct buf *out);

#endif
