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
/* The same for a server that is not shardkv. Its calls carry the metadata `key`, a static string, even
 * over plaintext. NULL: `value` is not valid in metadata. */
struct rpc *rpc_delegate_create_foreign(struct rpc *base, const char *key, struct bytes value);

#endif
