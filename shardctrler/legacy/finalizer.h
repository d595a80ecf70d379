/* Finalizes a cluster that was below cluster version 0.4 when it met this version.
 *
 * Each such group rises to 0.4 by itself, and its replicas then report `had_old_level`
 * (raft/replica/legacy/). If any replica reports that, the controller leader does what
 * `shardctl upgrade finish` does: it waits until every replica of every group answers and runs this
 * version, and finalizes the controllers and then the groups. Until then, servers and gateways of 0.4.0
 * keep working. A finalized cluster is not polled. */
#ifndef SHARDCTRLER_LEGACY_FINALIZER_H
#define SHARDCTRLER_LEGACY_FINALIZER_H

#include "base/rpc/rpc.h"
#include "raft/runtime/node.h"
#include "shardctrler/config_machine.h"

struct finalizer;

/* gives *out, which has a thread of its own. It borrows the other arguments. */
int finalizer_create(struct rpc *rpc, uint64_t cluster_id, struct node *node,
                     struct config_machine *machine, struct finalizer **out) MUST_USE;
/* NULL is fine. */
void finalizer_destroy(struct finalizer *finalizer);

#endif
