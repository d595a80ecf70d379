/* Calls that a server makes on behalf of one of its callers. */
#ifndef RPC_DELEGATE_H
#define RPC_DELEGATE_H

#include "base/rpc/rpc.h"

/* gives a handle that shares the threads and TLS state of `base`, which must outlive it. It supports
 * channels, timers and rpc_destroy, which waits only for its own channels.
 *
 * Its calls carry `token` and `forwarded` (see struct rpc_caller), except over plaintext, where
 * every caller is anonymous. Both are copied. Does not block. */
struct rpc *rpc_delegate_create(struct rpc *base, const char *token, struct bytes forwarded);

#endif
