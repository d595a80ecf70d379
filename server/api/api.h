/* The service shardkv.api.v1.KeyValue (proto/shardkv_api.proto), which data servers and controllers
 * both serve. It forwards each call through an embedded libshardkv client (clients.h), and has no
 * threads or connections until it is first called. Main thread, unless stated otherwise. */
#ifndef API_API_H
#define API_API_H

#include "server/api/clients.h"

struct api;

struct api *api_create(const struct api_clients_options *options); /* gives */
/* Before the server starts. */
int api_add_methods(struct api *api, struct rpc_server *server) MUST_USE;
/* Supplies a config that the server has learned, so that calls need no controller. Any thread. */
void api_set_config(struct api *api, const struct config *config);
/* For a server that learns its cluster after api_create. Any thread. */
void api_set_cluster_id(struct api *api, uint64_t cluster_id);
/* Refuses new calls, waits up to `grace_ns` for unary calls, and ends the rest with their outcome.
 * Call it before the local replica stops, which may be the leader that they wait for. */
void api_stop(struct api *api, uint64_t grace_ns);
/* takes; after the server has shut down. NULL is fine. */
void api_destroy(struct api *api);

#endif
