/* Server reflection (grpc.reflection.v1, and v1alpha for older clients): which services there
 * are, and the .proto files that describe them. So grpcurl and its like need nothing but the
 * address. */
#ifndef MONITOR_REFLECTION_H
#define MONITOR_REFLECTION_H

#include "base/error.h"
#include "proto/methods.h"
#include "base/rpc/rpc.h"

/* Before the server starts. */
int reflection_add_methods(struct rpc_server *server, enum method_server kind) MUST_USE;

#endif
