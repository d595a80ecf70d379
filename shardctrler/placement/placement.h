/* Runs the placement of replicas (cluster/placement/plan.h) on the controller leader, and serves the RPCs of
 * nodes. One thread owns all its state. It sleeps until the first node calls, so a cluster that is
 * run by hand pays nothing for it. docs/internals/placement.md describes the protocol. */
#ifndef SHARDCTRLER_PLACEMENT_PLACEMENT_H
#define SHARDCTRLER_PLACEMENT_PLACEMENT_H

#include "raft/runtime/node.h"
#include "server/auth/auth.h"
#include "shardctrler/config_machine.h"

struct placement;

struct placement_options {
    const char *cluster; /* its name; borrowed */
    uint64_t cluster_id;
    struct rpc *rpc;
    struct auth *auth;
    struct node *node;
    struct config_machine *machine;
    struct balancer *balancer; /* NULL: reports have no ranges */
};

/* gives *out, and adds the methods to `server`, which has not started yet. */
int placement_create(const struct placement_options *options, struct rpc_server *server,
                     struct placement **out) MUST_USE;
/* Answers the waiting calls and refuses further ones. Before the node stops. NULL is fine. */
void placement_stop(struct placement *placement);
/* After the server has shut down. NULL is fine. */
void placement_destroy(struct placement *placement);

#endif
