/* Copies the source's changes from a watch on all keys. Every revision changes a key, so a gap in the
 * revisions shows that events were lost. */
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/import/internal.h"

#include <pthread.h>
#include <stdatomic.h>

enum { QUEUE_BYTES = 1024 * 1024, COMMIT_CHANGES = 480, POLL_MS = 5, SILENCE_MS = 10 * 1000 };

struct replies {
    ARRAY(struct bytes) list;
    struct message_arena arena;
};

struct import_watch {
    struct rpc_stream *stream;
    ARRAY(struct etcd_key_value) changes;
    int64_t revision;             /* of the last event */
    bool is_partial;              /* that revision may have further events */
    struct import_records leased; /* the deleted keys that had a lease, in the current advance */
    bool has_failed;
    atomic_bool is_closed;

    pthread_mutex_t lock;
    struct replies queue; /* the stream is paused while it has QUEUE_BYTES */
};

/* These two run on gRPC's thread. */
static bool on_message(void *context, struct rpc_stream *stream, struct bytes message,
                       struct blob *owner)
{
    (void)stream;
    (void)owner;
    struct import_watch *watch = context;
    pthread_mutex_lock(&watch->lock);
    ARRAY_PUSH(&watch->queue.list, message_arena_copy(&watch->queue.arena, message));
    bool has_space = watch->queue.arena.bytes < QUEUE_BYTES;
    pthread_mutex_unlock(&watch->lock);
    return has_space;
}

static void on_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)stream;
    (void)error;
    (void)text;
    struct import_watch *watch = context;
    watch->is_closed = true;
}

struct import_watch *import__watch_open(int64_t revision)
{
    static const struct rpc_stream_events events = {.message = on_message, .closed = on_closed};
    struct import_watch *watch = mem_calloc(1, sizeof(*watch));
    pthread_mutex_init(&watch->lock, NULL);
    watch->revision = revision;
    int error = rpc_stream_open(import__source_channel(), "/etcdserverpb.Watch/Watch", &events,
                                watch, QUEUE_BYTES, &watch->stream);
    if (error != 0) {
        import__fail("cannot watch the source: %s", err_text(error));
    }
    struct etcd_watch_create_request create = {.key = IMPORT_UNBOUNDED,
                                               .range_end = IMPORT_UNBOUNDED,
                                               .start_revision = revision + 1,
                                               .fragment = true};
    const struct etcd_watch_request request = {
        .create_request = &create, .request_union_case = ETCD_WATCH_REQUEST_CREATE_REQUEST};
    struct buf message = {0};
    message_encode(&etcd_watch_request_type, &request, &message);
    if (rpc_stream_send(watch->stream, &message) != 0) {
        rpc_stream_cancel(watch->stream);
    }
    buf_deinit(&message);
    return watch;
}

static void replies_deinit(struct replies *replies)
{
    ARRAY_DEINIT(&replies->list);
    message_arena_deinit(&replies->arena);
}

void import__watch_close(struct import_watch *watch)
{
    rpc_stream_cancel(watch->stream);
    while (!watch->is_closed) {
        fiber_sleep_ms(POLL_MS);
    }
    rpc_stream_unref(watch->stream);
    replies_deinit(&watch->queue);
    ARRAY_DEINIT(&watch->changes);
    pthread_mutex_destroy(&watch->lock);
    free(watch);
}

static void flush(struct import_watch *watch)
{
    int64_t complete = watch->revision - watch->is_partial;
    if (watch->changes.count > 0 || complete > import__target_head()->compacted) {
        import__target_write(watch->changes.items, watch->changes.count, complete);
        watch->changes.count = 0;
    }
}

static void note_change(struct import_watch *watch, const struct etcd_key_value *kv)
{
    struct etcd_record former;
    if (kv->version == 0 &&
        etcd_index_get(import__target_index(), kv->key, kv->mod_revision, &former) &&
        former.lease != 0) {
        import__records_add(&watch->leased, former);
    } else {
        import_quiet_note_write(import__quiet(), kv->key, loop_monotonic_ms());
    }
}

/* Leases keep expiring after the clients have stopped. A deletion is a client's if its lease remains. */
static void classify_deletions(struct import_records *leased, struct import_records *expired)
{
    struct import_records alive = {0};
    import__source_find_leases(leased, &alive);
    import__sort_by_lease(&alive);
    for (size_t i = 0; i < leased->list.count; i++) {
        const struct etcd_record *record = &leased->list.items[i];
        if (import__has_lease(&alive, record)) {
            import_quiet_note_write(import__quiet(), record->key, loop_monotonic_ms());
        } else if (expired != NULL) {
            import__records_add(expired, *record);
        }
    }
    import__records_deinit(&alive);
    import__records_deinit(leased);
    *leased = (struct import_records){0};
}

static bool apply(struct import_watch *watch, struct bytes reply, struct message_arena *arena)
{
    const char *why = NULL;
    const struct etcd_watch_response *response =
        message_decode(&etcd_watch_response_type, reply, arena, &why);
    if (response == NULL || response->canceled) {
        return false;
    }
    for (size_t i = 0; i < response->events_count; i++) {
        const struct etcd_key_value *kv = response->events[i].kv;
        if (kv == NULL || kv->mod_revision < watch->revision ||
            kv->mod_revision > watch->revision + 1 ||
            (kv->version == 0) != (response->events[i].type == ETCD_EVENT_TYPE_DELETE)) {
            return false;
        }
        note_change(watch, kv);
        watch->revision = kv->mod_revision;
        watch->is_partial = true;
        ARRAY_PUSH(&watch->changes, *kv);
        if (watch->changes.count == COMMIT_CHANGES) {
            flush(watch);
        }
    }
    watch->is_partial = response->fragment;
    return true;
}

static struct replies take_replies(struct import_watch *watch)
{
    pthread_mutex_lock(&watch->lock);
    struct replies replies = watch->queue;
    watch->queue = (struct replies){0};
    pthread_mutex_unlock(&watch->lock);
    if (replies.arena.bytes >= QUEUE_BYTES) {
        rpc_stream_resume(watch->stream);
    }
    return replies;
}

bool import__watch_advance(struct import_watch *watch, int64_t *revision,
                           struct import_records *expired)
{
    bool ok = *revision >= watch->revision && !watch->is_closed && !watch->has_failed;
    for (unsigned silent_ms = 0; ok && (watch->revision < *revision || watch->is_partial);) {
        struct replies replies = take_replies(watch);
        for (size_t i = 0; ok && i < replies.list.count; i++) {
            ok = apply(watch, replies.list.items[i], &replies.arena);
        }
        flush(watch);
        silent_ms = replies.list.count > 0 ? 0 : silent_ms + POLL_MS;
        replies_deinit(&replies);
        if (silent_ms > 0) {
            ok = silent_ms < SILENCE_MS && !watch->is_closed;
            fiber_sleep_ms(POLL_MS);
        }
    }
    classify_deletions(&watch->leased, expired);
    watch->has_failed = !ok;
    *revision = watch->revision;
    return ok;
}
