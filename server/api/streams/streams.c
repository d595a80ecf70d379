/* The RPC handlers, which turn calls into tasks. They run on RPC threads. */
#include "server/api/streams/streams.h"

#include "proto/methods.h"
#include "server/api/status.h"
#include "server/api/streams/task.h"

static bool start_stream(const struct task_kind *kind, struct api_streams *streams,
                         struct rpc_stream *stream, struct bytes request, struct blob *owner)
{
    if (rpc_stream_user(stream) != NULL) {
        rpc_stream_cancel(stream); /* these methods take a single request */
        return true;
    }
    struct api_client *client = api_clients_for_stream(api_streams_clients(streams), stream);
    if (client == NULL) {
        return false;
    }
    rpc_stream_limit_queue(stream, UINT64_C(2) * TASK_RESPONSE_BYTES);
    task_start(&(struct task){.kind = kind,
                              .streams = streams,
                              .client = client,
                              .stream = stream,
                              .owner = owner,
                              .request = request,
                              .deadline_ns = rpc_stream_deadline_ns(stream)});
    return true;
}

static bool on_scan(void *context, struct rpc_stream *stream, struct bytes request,
                    struct blob *owner)
{
    return start_stream(&API_SCAN_TASK, context, stream, request, owner);
}

static bool on_watch(void *context, struct rpc_stream *stream, struct bytes request,
                     struct blob *owner)
{
    return start_stream(&API_WATCH_TASK, context, stream, request, owner);
}

static bool on_delete_range(void *context, struct rpc_stream *stream, struct bytes request,
                            struct blob *owner)
{
    return start_stream(&API_DELETE_RANGE_TASK, context, stream, request, owner);
}

static bool on_snapshot(void *context, struct rpc_stream *stream, struct bytes request,
                        struct blob *owner)
{
    return start_stream(&API_SNAPSHOT_STREAM_TASK, context, stream, request, owner);
}

static bool on_interact(void *context, struct rpc_stream *stream, struct bytes request,
                        struct blob *owner)
{
    if (rpc_stream_user(stream) == NULL) {
        (void)rpc_stream_set_in_doubt(stream, api_interact_is_resolve(request));
        if (!start_stream(&API_INTERACT_TASK, context, stream, BYTES_EMPTY, NULL)) {
            return false;
        }
    }
    task_deliver(rpc_stream_user(stream), owner);
    return false;
}

static void on_writable(void *context, struct rpc_stream *stream)
{
    (void)context;
    task_wake(rpc_stream_user(stream));
}

static void on_half_close(void *context, struct rpc_stream *stream)
{
    (void)context;
    struct task *task = rpc_stream_user(stream);
    if (task == NULL) {
        api_stream_fail(stream, SKV_INVALID, SKV_NOT_DONE, "the call has no request message");
    } else if (task->kind == &API_INTERACT_TASK) {
        task_deliver(task, NULL);
    }
}

static void on_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)context;
    (void)error;
    (void)text;
    if (rpc_stream_user(stream) != NULL) {
        task_cancel(rpc_stream_user(stream));
    }
}

int api_streams_add_methods(struct api_streams *streams, struct rpc_server *server)
{
    struct rpc_stream_events events = {.message = on_scan,
                                       .writable = on_writable,
                                       .closed = on_closed,
                                       .finished = on_half_close};
    int error = rpc_server_add_stream(server, METHOD_API_SCAN, &events, streams);
    if (error == 0) {
        events.message = on_watch;
        error = rpc_server_add_stream(server, METHOD_API_WATCH, &events, streams);
    }
    if (error == 0) {
        events.message = on_delete_range;
        error = rpc_server_add_stream(server, METHOD_API_DELETE_RANGE, &events, streams);
    }
    if (error == 0) {
        events.message = on_snapshot;
        error = rpc_server_add_stream(server, METHOD_API_SNAPSHOT_STREAM, &events, streams);
    }
    if (error == 0) {
        events.message = on_interact;
        error = rpc_server_add_stream(server, METHOD_API_INTERACT, &events, streams);
    }
    return error;
}

void api_snapshot_read(void *context, struct rpc_call *call, struct bytes request,
                       struct blob *owner)
{
    struct api_client *client = api_clients_for_call(api_streams_clients(context), call);
    if (client != NULL) {
        task_start(&(struct task){.kind = &API_SNAPSHOT_READ_TASK,
                                  .streams = context,
                                  .client = client,
                                  .call = call,
                                  .owner = owner,
                                  .request = request,
                                  .deadline_ns = rpc_call_deadline_ns(call)});
    }
}
