/* The Controller service (proto/shardkv.proto) and Admin.Status over one node. Thread-safe; nothing
 * here blocks. */
#ifndef SHARDCTRLER_SERVICE_H
#define SHARDCTRLER_SERVICE_H

#include "base/error.h"
#include "raft/runtime/node.h"
#include "shardctrler/config_machine.h"

struct auth;
struct rpc_server;
struct service;

struct service_options {
    uint64_t cluster_id;
    uint32_t shard_count; /* proposed when this replica leads a cluster that is not created yet */
    struct auth *auth;    /* is told of users, roles and groups; NULL: there are no rights here */
    /* Receives each new shard map, if `auth` is set. It must not block. May be NULL. */
    void (*config_applied)(void *context, const struct config *config);
    void *context;
    const char *certificate_file; /* of this server; NULL without TLS */
};

struct service *service_create(const struct service_options *options,
                               struct config_machine *machine); /* gives */
/* What the node tells of its role; pass it to node_create. */
struct node_observer service_observer(struct service *service);
/* Adds the methods. Before the server starts. The node must outlive every call. */
int service_attach(struct service *service, struct node *node, struct rpc_server *server) MUST_USE;
/* Moves the queries and watches of clients from the RPC and apply threads to threads that accounts
 * share fairly. Start them before the server, and stop them after the server and the node. */
int service_start_workers(struct service *service) MUST_USE;
void service_stop_workers(struct service *service);
/* A server.access_tick whose context is the service. It reads `certificate_file`. */
void service_access_tick(void *context, bool changed);
/* After the node stopped and the server was shut down. */
void service_destroy(struct service *service);

#endif
