/* Destroys gRPC channels at a time when that leaks no connection.
 *
 * After the handshake, a connection attempt waits for the server's HTTP/2 SETTINGS frame. If the
 * channel is destroyed then and the frame arrives, gRPC 1.51 never frees the connection or its
 * descriptor (grpc/grpc#32071). The closer keeps such a channel until the attempt has ended.
 *
 * A failed channel reports TRANSIENT_FAILURE throughout its further attempts. With TLS, the
 * certificate check reveals them. Without TLS, only attempts before a failure are visible.
 *
 * Any thread may call these functions. */
#ifndef RPC_CLOSER_H
#define RPC_CLOSER_H

#include "base/rpc/rpc.h"

#include <grpc/grpc.h>

/* The connection attempts of one TLS channel. */
struct rpc__attempts;

/* gives two references: one for the channel's credentials, and one for rpc__closer_add. */
struct rpc__attempts *rpc__attempts_create(void);
void rpc__attempts_unref(void *context);
/* Call it as the last step of a handshake. False: the handshake must fail. */
bool rpc__attempts_admit(struct rpc__attempts *attempts);
/* Notes if the last attempt has succeeded, so that a later failure does not delay the closer.
 * `attempts` may be NULL. */
void rpc__attempts_review(struct rpc__attempts *attempts, grpc_channel *channel);

struct rpc__closer;

struct rpc__closer *rpc__closer_create(struct rpc *rpc); /* gives */
/* takes `channel` and `attempts`, which is NULL without TLS. It does not wait. */
void rpc__closer_add(struct rpc__closer *closer, grpc_channel *channel,
                     struct rpc__attempts *attempts);
/* takes. Waits up to 100 ms for the remaining attempts. A thread then waits for the rest, and keeps
 * gRPC running until they have ended. */
void rpc__closer_destroy(struct rpc__closer *closer);

#endif
