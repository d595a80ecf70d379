/* Kv.Watch's streams: what clients do becomes events in the hub's inbox. On the rpc's threads. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

enum { REQUESTS_MAX = 1024 };

static void post(struct key_watch *hub, struct watcher *watcher, enum watch_event_kind kind,
                 const struct msg_watch_keys_request *request)
{
    size_t name_size = request != NULL ? request->name.size : 0;
    struct watch_event *event = mem_alloc(sizeof(*event) + name_size);
    *event = (struct watch_event){.kind = kind, .watcher = watcher};
    if (request != NULL) {
        event->request = *request;
        event->request.name = bytes_of(event + 1, name_size);
        if (name_size > 0) {
            memcpy(event + 1, request->name.data, name_size);
        }
    }
    pthread_mutex_lock(&hub->mutex);
    *hub->inbox_end = event;
    hub->inbox_end = &event->next;
    pthread_mutex_unlock(&hub->mutex);
    key_watch_wake(hub);
}

static int watch_opened(void *context, struct rpc_stream *stream)
{
    (void)context;
    struct watcher *watcher = mem_calloc(1, sizeof(*watcher));
    watcher->stream = rpc_stream_ref(stream);
    watcher->caller = rpc_stream_caller(stream);
    atomic_init(&watcher->waiting, 0);
    rpc_stream_set_user(stream, watcher);
    return 0;
}

static bool watch_message(void *context, struct rpc_stream *stream, struct bytes message,
                          struct blob *owner)
{
    (void)owner;
    struct watcher *watcher = rpc_stream_user(stream);
    struct msg_watch_keys_request request;
    if (msg_watch_keys_request_decode(message, &request) != 0) {
        rpc_stream_cancel(stream); /* there may not even be an id to answer to */
        return true;
    }
    bool pause = atomic_fetch_add(&watcher->waiting, 1) + 1 >= REQUESTS_MAX;
    post(context, watcher, WATCH_REQUEST, &request);
    return !pause; /* the job resumes it when it has taken them all */
}

static void watch_writable(void *context, struct rpc_stream *stream)
{
    post(context, rpc_stream_user(stream), WATCH_WRITABLE, NULL);
}

static void watch_finished(void *context, struct rpc_stream *stream)
{
    post(context, rpc_stream_user(stream), WATCH_FINISHED, NULL);
}

static void watch_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)error;
    (void)text;
    post(context, rpc_stream_user(stream), WATCH_CLOSED, NULL);
}

struct rpc_stream_events key_watch_events(void)
{
    return (struct rpc_stream_events){.opened = watch_opened,
                                      .message = watch_message,
                                      .writable = watch_writable,
                                      .closed = watch_closed,
                                      .finished = watch_finished};
}
