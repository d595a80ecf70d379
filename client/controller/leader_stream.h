/* Further streams to the controller that sends a client its configs. Any thread. */
#ifndef CLIENT_CONTROLLER_LEADER_STREAM_H
#define CLIENT_CONTROLLER_LEADER_STREAM_H

#include "base/rpc/rpc.h"
#include "client/shardkv.h"

/* Gives, as rpc_stream_open. NULL: the client is not connected to any. The stream does not
 * follow a failover, and must have closed before skv_close. */
struct rpc_stream *client_open_leader_stream(struct skv_client *client, const char *method,
                                             const struct rpc_stream_events *events, void *context);

#endif
