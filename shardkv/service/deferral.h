/* Defers a leader's client writes while a linearizable snapshot is being taken
 * (docs/internals/snapshots.md).
 *
 * A deferred write waits here, and is proposed in its order of arrival when the deferral ends. Its
 * client sees only latency. Each account's window (limits/admission.h) bounds the memory. Safety
 * does not depend on this module: a write that passes it makes the snapshot retry.
 *
 * Any thread. */
#ifndef SHARDKV_SERVICE_DEFERRAL_H
#define SHARDKV_SERVICE_DEFERRAL_H

#include "base/rpc/rpc.h"
#include "raft/runtime/node.h"

struct deferral;

/* gives. Without `rpc` or `clock` there is no timer, and no write is ever deferred. */
struct deferral *deferral_create(struct node *node, struct rpc *rpc, const struct clock *clock);
/* Waiting writes fail with ERR_SHUTDOWN. */
void deferral_destroy(struct deferral *deferral);

/* Writes wait until every snapshot that asked for it has called deferral_end, but no longer than
 * the `limit_ms` of the first one. A write that is not deferred precedes, in the log, whatever the
 * caller proposes after this call. */
void deferral_begin(struct deferral *deferral, uint64_t snapshot_id, uint32_t limit_ms);
/* An unknown id is ignored. May run the callbacks of writes that the node refuses. */
void deferral_end(struct deferral *deferral, uint64_t snapshot_id);

/* As node_propose. If the node refuses a deferred write, `done` gets the error. */
int deferral_propose(struct deferral *deferral, struct bytes payload, struct blob *owner,
                     node_done_fn done, void *context) MUST_USE;

#endif
