/* A libshardkv client inside a server. It has no threads and no config watch of its own: the server
 * supplies configs, and the client queries the controllers only when its config proves stale. */
#ifndef CLIENT_EMBEDDED_H
#define CLIENT_EMBEDDED_H

#include "base/rpc/rpc.h"
#include "client/shardkv.h"
#include "proto/config.h"

struct client_embedding {
    struct rpc *groups_rpc; /* taken, also on failure; see base/rpc/delegate.h */
    struct rpc *controllers_rpc;
    const char *controllers;
    uint64_t cluster_id;
    const struct config *config;
};
/* gives *out. Does not block. ERR_INVALID: bad controller addresses. */
int client_embedded_open(const struct client_embedding *embedding,
                         struct skv_client **out) MUST_USE;
/* These two neither block nor run callbacks. */
void client_embedded_set_config(struct skv_client *client, const struct config *config);
/* Refuses new commands, and completes the others as if their deadlines had passed. */
void client_embedded_stop(struct skv_client *client);
/* takes. Blocks, so never call it from a callback. */
void client_embedded_close(struct skv_client *client);

#endif
