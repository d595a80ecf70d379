/* Maintains the list of hosts in the access rules (cluster/policy/hosts.h), on the leading controller.
 *
 * A host leaves the list when its last replica is removed, or its node. A group that has left still needs the
 * controllers to hand over its shards, so its hosts stay until every remaining group has reported
 * that it waits for none of them. */
#ifndef SHARDCTRLER_HOST_TRACKER_H
#define SHARDCTRLER_HOST_TRACKER_H

#include "raft/runtime/node.h"
#include "shardctrler/config_machine.h"

struct host_tracker;

/* gives *out, which has a thread of its own. */
int host_tracker_create(struct rpc *rpc, struct node *node, struct config_machine *machine,
                        struct host_tracker **out) MUST_USE;
void host_tracker_destroy(struct host_tracker *tracker); /* NULL is fine */

/* Appends the current members (hosts_encode), or nothing if no group or node is known. Does not block. */
void host_tracker_list(struct node *node, struct config_machine *machine, struct buf *out);

#endif
