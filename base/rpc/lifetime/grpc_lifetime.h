/* Initializes gRPC and shuts it down. A forked child starts a new gRPC (grpc_globals.h), and must
 * neither use nor release what its parent acquired. Any thread. */
#ifndef RPC_GRPC_LIFETIME_H
#define RPC_GRPC_LIFETIME_H

#include "base/error.h"

/* ERR_UNSUPPORTED: this is a forked child whose gRPC cannot be reset, because it is linked
 * statically or because the application has started it too. */
int rpc__grpc_acquire(void) MUST_USE;
/* Once for each acquire. A shutdown that takes over a second continues in the background. */
void rpc__grpc_release(void);

#endif
