/* The protocol that a process with TLS uses for each target, and the list of its channels.
 * Internal to base/rpc/. Thread-safe. The lock of the routes is taken before a channel's. */
#ifndef RPC_ROUTES_H
#define RPC_ROUTES_H

#include "base/rpc/rpc_internal.h"

/* Shared by all channels to one target. It lives as long as the rpc. */
struct rpc__route {
    char *target;
    /* Counts the changes of protocol. An odd number means plaintext, if that is allowed. */
    _Atomic uint32_t epoch;
};

struct rpc__routes;
struct rpc__routes *rpc__routes_create(void);         /* gives */
void rpc__routes_destroy(struct rpc__routes *routes); /* takes */
struct rpc__routes *rpc__tls_routes(const struct rpc *rpc);

/* Lists the channel, and sets its route. */
void rpc__routes_add(struct rpc__routes *routes, struct rpc_channel *channel);
void rpc__routes_remove(struct rpc__routes *routes, struct rpc_channel *channel);
void rpc__routes_add_plaintext_user(struct rpc__routes *routes);
/* Returns whether it was the last one. Does nothing if there is none. */
bool rpc__routes_remove_plaintext_user(struct rpc__routes *routes);
bool rpc__routes_allow_plaintext(const struct rpc__routes *routes);
/* Ends outgoing streams with ERR_UNAVAILABLE, so that their owners open them again. */
void rpc__routes_end_streams(struct rpc__routes *routes, bool plaintext_only, const char *reason);
/* How often rpc__routes_end_streams has been called. */
uint32_t rpc__routes_end_count(const struct rpc__routes *routes);

static inline bool rpc__epoch_is_plaintext(uint32_t epoch)
{
    return epoch % 2 == 1;
}

/* Changes the protocol, unless another channel has done so since `epoch`. */
static inline void rpc__route_switch(struct rpc__route *route, uint32_t epoch)
{
    (void)atomic_compare_exchange_strong(&route->epoch, &epoch, epoch + 1);
}

#endif
