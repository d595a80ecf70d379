/* The embedded libshardkv clients through which a server forwards calls: one for each credential in
 * use, and one for all anonymous callers. Leaders authorize, audit and charge a client's commands
 * to its caller (server/auth/forwarded.h).
 *
 * Clients run on the server's RPC threads. They are created on first use and closed when idle.
 * Thread-safe; only api_clients_destroy blocks. */
#ifndef API_CLIENTS_H
#define API_CLIENTS_H

#include "client/shardkv.h"
#include "server/auth/auth.h"

struct api_clients;
struct api_client;

struct api_clients_options {
    struct rpc *rpc;         /* the server's; it and `auth` must outlive the clients */
    struct auth *auth;       /* NULL: all callers are anonymous */
    const char *controllers; /* "host:port,host:port"; copied */
    uint64_t cluster_id;
    uint32_t clients_max; /* 0: 1,024 */
    uint64_t idle_ns;     /* 0: five minutes */
};
struct api_clients *api_clients_create(const struct api_clients_options *options); /* gives */
/* Call it with every config that the server learns. Calls are refused until the first. Copies. */
void api_clients_set_config(struct api_clients *clients, const struct config *config);
/* Replaces the ID against which the cluster names of callers are checked. */
void api_clients_set_cluster_id(struct api_clients *clients, uint64_t cluster_id);
/* Refuses new calls, and completes outstanding commands as if their deadlines had passed. */
void api_clients_stop(struct api_clients *clients);
/* takes; waits until every client is released. */
void api_clients_destroy(struct api_clients *clients);

/* gives a reference. ERR_UNAVAILABLE: no config yet. ERR_BUSY: `clients_max` other clients are in
 * use, or the caller's memory budget is exhausted. ERR_SHUTDOWN. A NULL `caller` is anonymous. */
int api_clients_acquire(struct api_clients *clients, const struct rpc_caller *caller,
                        struct api_client **out) MUST_USE;
/* The same from a handler, unless the caller expects another cluster. NULL: the call or stream has
 * been failed as not executed. */
struct api_client *api_clients_for_call(struct api_clients *clients, struct rpc_call *call);
struct api_client *api_clients_for_stream(struct api_clients *clients, struct rpc_stream *stream);
size_t api_clients_count(struct api_clients *clients);
struct rpc *api_clients_rpc(const struct api_clients *clients);

void api_client_ref(struct api_client *client);
void api_client_release(struct api_client *client); /* allowed in the client's callbacks */
struct skv_client *api_client_library(const struct api_client *client);
/* The scope of request IDs: the user's name, or "" if the caller is not a user. */
const char *api_client_user(const struct api_client *client);

#endif
