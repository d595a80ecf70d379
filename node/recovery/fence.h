/* Keeps machines that return after a recovery from forming their old majority again.
 *
 * A recovery gives a group a new instance ID, and the old one is then *superseded*. Each node stores
 * the records of all recoveries (record.h) in DATA/recoveries.json, and sets the replicas of superseded
 * instances aside. Within the cluster, heartbeats and Node.Recover carry the records, and TLS
 * authenticates them. Lost machines get them from exchange.c, and verify the signatures. Main thread. */
#ifndef NODE_RECOVERY_FENCE_H
#define NODE_RECOVERY_FENCE_H

#include "node/agent_internal.h"

/* Of Node.Superseded, which needs no credentials. The keys of all records take 38 KiB. */
enum { FENCE_REQUEST_BYTES_MAX = 256 * 1024 };

/* As the functions of recovery.h with the same verbs. */
struct fence *fence_create(struct agent *agent);
int fence_add_methods(struct fence *fence, struct rpc_server *server) MUST_USE;
void fence_start(struct fence *fence);
void fence_tend(struct fence *fence);
void fence_stop(struct fence *fence);
void fence_destroy(struct fence *fence);

/* Before a replica is recovered by the step `request`. The record is created once the replica
 * in `dir` no longer has `instance_id`, so a crash cannot separate the two. */
int fence_prepare(const char *dir, uint64_t instance_id, const json_t *request) MUST_USE;
/* Adds the prepared records, and the trusted `records`, which may be NULL. Sets replicas aside. */
void fence_enforce(struct fence *fence, json_t *records);
json_t *fence_records(struct fence *fence); /* gives */
/* gives the addresses of the nodes that have called with an unregistered address. Not authenticated. */
json_t *fence_moved_nodes(struct fence *fence);
/* Completes a heartbeat's request. `fence` may be NULL. */
void fence_describe(struct fence *fence, json_t *body);

#endif
