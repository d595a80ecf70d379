/* Keeps machines that return after a recovery from forming their old majority again.
 *
 * A recovery gives a group a new instance ID, and the old one is then *superseded*. Each node stores the
 * superseded IDs in node.json, and fetches its neighbors' before it starts its replicas. It repeats
 * that every few seconds while it or another node lacks contact with its controllers, and otherwise
 * rarely. It stops a replica of a superseded instance, and moves it to DATA/superseded, because it may
 * have writes that the recovery has discarded. Main thread. */
#ifndef NODE_RECOVERY_FENCE_H
#define NODE_RECOVERY_FENCE_H

#include "node/agent_internal.h"

/* As the functions of recovery.h with the same verbs. */
struct fence *fence_create(struct agent *agent);
int fence_add_methods(struct fence *fence, struct rpc_server *server) MUST_USE;
void fence_start(struct fence *fence);
void fence_tend(struct fence *fence);
void fence_stop(struct fence *fence);
void fence_destroy(struct fence *fence);

/* Before a replica is recovered. `instance_id` counts as superseded once the replica in `dir` has
 * another one, so a crash cannot separate the two. */
int fence_prepare(const char *dir, uint64_t instance_id) MUST_USE;
/* Adds the array `instance_ids`, which may be NULL, and the prepared IDs. Sets their replicas aside. */
void fence_enforce(struct fence *fence, const json_t *instance_ids);

#endif
