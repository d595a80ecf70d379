/* Ends each fence, on the leading controller. It adds the prefix once every hash shard is known to have
 * none of its keys, and otherwise removes the fence. A new leader restarts the check. */
#ifndef SHARDCTRLER_ORDERED_FENCE_DRIVER_H
#define SHARDCTRLER_ORDERED_FENCE_DRIVER_H

#include "raft/runtime/node.h"
#include "shardctrler/config_machine.h"

struct fence_driver;

/* gives *out, which has a thread of its own. */
int fence_driver_create(struct rpc *rpc, uint64_t cluster_id, struct node *node,
                        struct config_machine *machine, struct fence_driver **out) MUST_USE;
void fence_driver_destroy(struct fence_driver *driver); /* NULL is fine */

#endif
