/* grpc.health.v1.Health: whether this server serves.
 *
 *   the server as a whole (""), and services with methods that need a leader:
 *       SERVING while this replica is a full member of its group and knows who leads it
 *   the others (Health itself, reflection, what peers use): SERVING while the process answers
 *
 * All of them are NOT_SERVING from the moment the process is told to stop. */
#ifndef MONITOR_HEALTH_H
#define MONITOR_HEALTH_H

#include "proto/methods.h"
#include "raft/runtime/node.h"
#include "base/rpc/rpc.h"

struct health;

/* Whoever watches hears of a change within this time. */
#define HEALTH_LOOK_NS (100 * NS_PER_MS)

/* Before the server starts. gives *out; the node must outlive it. */
int health_create(struct rpc *rpc, struct rpc_server *server, struct node *node,
                  enum method_server kind, struct health **out) MUST_USE;
/* The same for the port of `shardkv node`, where `serves` decides for all but gRPC's own services.
 * It runs on RPC threads, and must not block. */
typedef bool (*health_serves_fn)(void *context);
int health_create_for_proxy(struct rpc *rpc, struct rpc_server *server, health_serves_fn serves,
                            void *context, struct health **out) MUST_USE;
/* The process was told to stop: tells everybody who watches. Any thread. */
void health_stop(struct health *health);
/* takes; after the server was shut down. NULL is fine. */
void health_destroy(struct health *health);

#endif
