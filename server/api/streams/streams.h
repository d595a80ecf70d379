/* The streaming methods and SnapshotRead of the KeyValue service. They run as tasks (task.h) on
 * a bounded number of threads, which start on first use. */
#ifndef API_STREAMS_STREAMS_H
#define API_STREAMS_STREAMS_H

#include "server/api/clients.h"
#include "server/api/compression.h"

struct api_streams;

struct api_streams *api_streams_create(struct api_clients *clients,
                                       struct api_compression *compression); /* gives */
/* Adds the streaming methods. Before the server starts. */
int api_streams_add_methods(struct api_streams *streams, struct rpc_server *server) MUST_USE;
/* An rpc_unary_fn whose context is the api_streams. */
void api_snapshot_read(void *context, struct rpc_call *call, struct bytes request,
                       struct blob *owner);
/* Refuses new calls, and makes the running ones fail soon. Does not wait. */
void api_streams_stop(struct api_streams *streams);
/* takes; after the server has shut down, and before the clients are destroyed. */
void api_streams_destroy(struct api_streams *streams);

#endif
