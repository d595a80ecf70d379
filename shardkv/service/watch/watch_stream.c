/* Kv.Watch's streams: what clients do becomes events in the hub's inbox. On the rpc's threads. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "base/assert.h"
#include "base/codec.h"
#include "proto/methods.h"
#include "server/auth/auth.h"

#include <stdlib.h>
#include <string.h>

enum { REQUESTS_MAX = 1024 };

/* Returns watch_event.pauses. */
static bool post(struct key_watch *hub, struct watcher *watcher, enum watch_event_kind kind,
                 const struct msg_watch_keys_request *request)
{
    size_t name_size = request != NULL ? request->name.size : 0;
    struct watch_event *event = mem_alloc(sizeof(*event) + name_size);
    uint64_t account = watcher->memory.account;
    *event = (struct watch_event){.item = {.account = account, .context = event},
                                  .memory = charge_for_memory(account),
                                  .kind = kind,
                                  .watcher = watcher};
    bool pauses = request != NULL && !charge_set(&event->memory, sizeof(*event) + name_size);
    event->pauses = pauses;
    if (request != NULL) {
        event->request = *request;
        event->request.progress = BYTES_EMPTY;
        event->request.name = bytes_of(event + 1, name_size);
        if (name_size > 0) {
            memcpy(event + 1, request->name.data, name_size);
        }
    }
    pthread_mutex_lock(&hub->mutex);
    fair_queue_push(&hub->inbox, &event->item);
    pthread_mutex_unlock(&hub->mutex);
    key_watch_wake(hub);
    return pauses;
}

static struct journal_horizon horizon_of(struct key_watch *hub)
{
    return (struct journal_horizon){.recent = change_log_recent(hub->changes),
                                    .finished_bytes = kv_machine_finished_bytes(hub->options.machine),
                                    .now_ms = node_log_time(hub->options.node)};
}

bool key_watch_journal_lags(struct key_watch *hub)
{
    return journal_readers_lag(&hub->journals, horizon_of(hub));
}

static void take_progress(struct key_watch *hub, struct rpc_stream *stream,
                          const struct msg_watch_keys_request *request)
{
    char why[RPC_ERROR_TEXT_BYTES_MAX];
    if ((request->cluster_id != 0 && request->cluster_id != hub->options.cluster_id) ||
        (auth_is_on(hub->guard) &&
         auth_judge_read(hub->options.auth, rpc_stream_caller(stream), METHOD_KV_WATCH,
                         &(struct roles_range){.prefix = BYTES_EMPTY}, why) != 0)) {
        return;
    }
    uint64_t unread = change_log_end(hub->changes);
    struct reader reader = reader_of(request->progress);
    while (reader_left(&reader) > 0) {
        uint64_t shard = get_varint(&reader);
        uint64_t after = get_varint(&reader);
        if (reader.failed || shard >= SHARD_COUNT_MAX) {
            rpc_stream_cancel(stream);
            return;
        }
        uint64_t place = change_log_place_after(hub->changes, (uint32_t)shard, after);
        unread = place < unread ? place : unread;
    }
    const struct journal_report report = {
        .stream = stream, .id = request->reader_id, .unread = unread};
    journal_readers_report(&hub->journals, report, horizon_of(hub));
}

static int watch_opened(void *context, struct rpc_stream *stream)
{
    struct key_watch *hub = context;
    uint64_t account = rpc_stream_account(stream);
    struct watcher *watcher = mem_calloc(1, sizeof(*watcher));
    watcher->stream = rpc_stream_ref(stream);
    watcher->caller = rpc_stream_caller(stream);
    watcher->slots = charge_for_slots(&hub->slots, account);
    watcher->names = charge_for_slots(&hub->names, account);
    watcher->memory = charge_for_memory(account);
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
    if (request.positions && request.progress.size > 0) {
        take_progress(context, stream, &request);
        return true;
    }
    bool pause = atomic_fetch_add(&watcher->waiting, 1) + 1 >= REQUESTS_MAX;
    pause = post(context, watcher, WATCH_REQUEST, &request) || pause;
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
    struct key_watch *hub = context;
    journal_readers_close(&hub->journals, stream, node_log_time(hub->options.node));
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
