/* Controller/Grants: advisory locks in the leader's memory, with which Redis gateways take turns on a
 * hot key (docs/reference/grpc-streams.md). Thread-safe. */
#ifndef SHARDCTRLER_GRANTS_H
#define SHARDCTRLER_GRANTS_H

#include "base/rpc/rpc.h"

struct auth;
struct grants;

struct grants *grants_create(struct auth *auth); /* `auth` may be NULL */
void grants_destroy(struct grants *grants);      /* after its streams have closed */
void grants_set_leading(struct grants *grants, bool leading);
extern const struct rpc_stream_events grants_events; /* the context is a struct grants */

#endif
