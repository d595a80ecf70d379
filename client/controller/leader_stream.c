#include "client/controller/leader_stream.h"

#include "client/client_internal.h"
#include "client/controller/controller_internal.h"

struct rpc_stream *client_open_leader_stream(struct skv_client *client, const char *method,
                                             const struct rpc_stream_events *events, void *context)
{
    struct controller_client *controllers = client->controllers;
    const struct controller_watch *watch = &controllers->watch;
    struct rpc_channel *channel = NULL;
    struct rpc_stream *stream = NULL;
    pthread_mutex_lock(&controllers->mutex);
    bool is_open =
        watch->state == WATCH_OPEN &&
        controller__channel(controllers, watch->endpoint, &channel) == 0 &&
        rpc_stream_open(channel, method, events, context, RPC_MESSAGE_BYTES_MAX, &stream) == 0;
    pthread_mutex_unlock(&controllers->mutex);
    return is_open ? stream : NULL;
}
