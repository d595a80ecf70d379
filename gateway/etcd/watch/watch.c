/* The Watch service. A stream's requests wait for a sync, and then run in order.
 *
 * The feed sends to live watchers directly. A few worker fibers for each keyspace do all other work,
 * and serve the streams in turn. Only the worker that is serving a stream frees it or its watchers.
 *
 * A progress request waits until every watch of its stream has reached the request's revision.
 * Clients resume all watches after the response's revision, so no watch may be ahead of it. If
 * one is, each watch first gets its own notification. */
#include "base/clock.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/etcd/server/options.h"
#include "gateway/etcd/watch/response.h"

#include <sys/queue.h>

METRIC(etcd_watchers, GAUGE, "open etcd watches")
METRIC(etcd_slow_watchers, GAUGE, "etcd watches that are catching up from the history")

enum { WORKERS_MAX = 8, REQUESTS_MAX = 256, TICK_MS = 500 };
enum { WATCHER_BYTES = 512, WATCHER_WORK = 2000 }; /* including its topic */
enum { NO_WATCH_ID = -1 };

struct watcher {
    struct subscriber subscriber;
    struct stream *stream;
    int64_t id;
    size_t charged_bytes;
    uint64_t notify_ms; /* when a progress notification is due; 0: it wants none */
    TAILQ_ENTRY(watcher) behind_link, notify_link;
    bool is_behind, may_fragment;
};

struct request {
    STAILQ_ENTRY(request) link;
    struct subscription subscription;
    struct buf keys;
    int64_t id, start_revision;
    uint32_t kind;
    bool wants_progress, may_fragment;
};

struct stream {
    struct etcd_call *call;
    struct service *service;
    struct charge charge;
    struct hash_table watchers;
    TAILQ_HEAD(, watcher) behind;
    STAILQ_HEAD(, request) requests;
    size_t request_count;
    size_t synced_count, syncing_count; /* the first requests, and those after them */
    int64_t next_id;
    int64_t sent_revision; /* the highest in any response */
    int64_t start_max;     /* no watcher starts later */
    /* The revisions that the oldest and the newest unanswered progress request need; 0: none. */
    int64_t progress_first, progress_last;
    int64_t progress_each; /* the same for the oldest that no single watcher has answered */
    LIST_ENTRY(stream) link, progress_link;
    STAILQ_ENTRY(stream) ready_link;
    enum etcd_error error; /* ends the stream */
    bool is_scheduled, is_sending, has_sync_failed;
};

/* The streams of one keyspace. */
struct service {
    struct etcd_keyspace *keyspace;
    struct feed *feed;
    LIST_HEAD(, stream) streams, awaiting_progress;
    STAILQ_HEAD(, stream) ready;
    TAILQ_HEAD(, watcher) notified; /* by notify_ms */
    size_t worker_count;
    bool is_ticking;
};

static struct hash_table services;

static void schedule(struct stream *stream);

static void fail(struct stream *stream, enum etcd_error error)
{
    if (stream->error == ETCD_OK) {
        stream->error = error;
    }
    schedule(stream);
}

static bool can_send(const struct stream *stream)
{
    return stream->error == ETCD_OK && !stream->is_sending && !etcd_call_is_full(stream->call);
}

static const struct etcd_head *head_of(const struct stream *stream)
{
    return etcd_keyspace_head(stream->service->keyspace);
}

static void raise_to(int64_t *revision, int64_t minimum)
{
    if (*revision < minimum) {
        *revision = minimum;
    }
}

static void respond(struct stream *stream, int64_t revision, struct etcd_watch_response response)
{
    struct etcd_response_header header = etcd_keyspace_header(stream->service->keyspace, revision);
    response.header = &header;
    raise_to(&stream->sent_revision, revision);
    etcd_call_send(stream->call, &response);
}

/* ---- progress ---- */

/* A client resumes after the reported revision, so that must not precede a watcher's start. */
static bool has_future_watcher(struct stream *stream, int64_t revision)
{
    if (stream->start_max <= revision + 1) {
        return false;
    }
    for (size_t i = 0; i < hash_table_count(&stream->watchers); i++) {
        const struct watcher *watcher = hash_table_at(&stream->watchers, i);
        if (watcher->subscriber.next > revision + 1) {
            return true;
        }
    }
    stream->start_max = 0;
    return false;
}

/* A keyspace that was deleted and created again may be below `revision`. */
static bool has_reached(const struct stream *stream, int64_t revision)
{
    int64_t reached = feed_revision(stream->service->feed);
    return reached >= revision || reached == head_of(stream)->revision;
}

static void finish_progress(struct stream *stream, bool has_answered_all)
{
    stream->progress_first = stream->progress_each = has_answered_all ? 0 : stream->progress_last;
    if (has_answered_all) {
        LIST_REMOVE(stream, progress_link);
    }
}

static void answer_progress(struct stream *stream)
{
    if (stream->progress_first == 0 || stream->error != ETCD_OK || !TAILQ_EMPTY(&stream->behind) ||
        !has_reached(stream, stream->progress_first) ||
        !has_reached(stream, stream->sent_revision)) {
        return;
    }
    int64_t revision = feed_revision(stream->service->feed);
    if (!has_future_watcher(stream, revision)) {
        respond(stream, revision, (struct etcd_watch_response){.watch_id = NO_WATCH_ID});
    }
    finish_progress(stream, has_reached(stream, stream->progress_last));
}

/* The backlog may never end. One response for the stream would make the watchers that are ahead
 * repeat events after a reconnection. If there are any, each watcher reports its own revision. */
static void answer_progress_in_backlog(struct stream *stream)
{
    if (stream->progress_each == 0 || stream->error != ETCD_OK || TAILQ_EMPTY(&stream->behind)) {
        return;
    }
    int64_t common = feed_revision(stream->service->feed);
    for (const struct watcher *at = TAILQ_FIRST(&stream->behind); at != NULL;
         at = TAILQ_NEXT(at, behind_link)) {
        int64_t revision = subscriber_revision(&at->subscriber);
        common = revision < common ? revision : common;
        if (common < stream->progress_each) {
            return;
        }
    }
    if (common >= stream->sent_revision && !has_future_watcher(stream, common)) {
        respond(stream, common, (struct etcd_watch_response){.watch_id = NO_WATCH_ID});
        finish_progress(stream, common >= stream->progress_last);
        return;
    }
    stream->progress_each = common >= stream->progress_last ? 0 : stream->progress_last;
    for (size_t i = 0; i < hash_table_count(&stream->watchers); i++) {
        const struct watcher *watcher = hash_table_at(&stream->watchers, i);
        int64_t revision = subscriber_revision(&watcher->subscriber);
        if (revision != 0) {
            respond(stream, revision, (struct etcd_watch_response){.watch_id = watcher->id});
        }
        fiber_work(WATCHER_WORK);
    }
}

static void request_progress(struct stream *stream)
{
    stream->progress_last = head_of(stream)->revision;
    if (stream->progress_each == 0) {
        stream->progress_each = stream->progress_last;
    }
    if (stream->progress_first == 0) {
        stream->progress_first = stream->progress_last;
        LIST_INSERT_HEAD(&stream->service->awaiting_progress, stream, progress_link);
    }
    answer_progress(stream);
}

static void on_feed_advanced(void *context)
{
    struct service *service = context;
    struct stream *next;
    for (struct stream *at = LIST_FIRST(&service->awaiting_progress); at != NULL; at = next) {
        next = LIST_NEXT(at, progress_link);
        answer_progress(at);
    }
}

static void postpone_notification(struct watcher *watcher)
{
    struct service *service = watcher->stream->service;
    if (watcher->notify_ms != 0) {
        TAILQ_REMOVE(&service->notified, watcher, notify_link);
    }
    watcher->notify_ms = loop_monotonic_ms() + etcd_options()->progress_interval_ns / NS_PER_MS;
    TAILQ_INSERT_TAIL(&service->notified, watcher, notify_link);
}

static struct watcher *first_due(const struct service *service, uint64_t now_ms)
{
    struct watcher *watcher = TAILQ_FIRST(&service->notified);
    return watcher != NULL && watcher->notify_ms <= now_ms ? watcher : NULL;
}

static void notify_quiet_watchers(struct service *service)
{
    uint64_t now_ms = loop_monotonic_ms();
    if (first_due(service, now_ms) == NULL ||
        etcd_keyspace_await_sync(service->keyspace) != ETCD_OK) {
        return;
    }
    int64_t synced = etcd_keyspace_head(service->keyspace)->revision;
    for (struct watcher *watcher; (watcher = first_due(service, now_ms)) != NULL;) {
        if (!has_reached(watcher->stream, synced)) {
            fiber_sleep_ms(RETRY_DELAY_MS);
            continue;
        }
        int64_t revision = feed_revision(service->feed);
        if (watcher->subscriber.is_live && watcher->subscriber.next <= revision + 1 &&
            can_send(watcher->stream)) {
            respond(watcher->stream, revision,
                    (struct etcd_watch_response){.watch_id = watcher->id});
        }
        postpone_notification(watcher);
        fiber_work(WATCHER_WORK);
    }
}

/* ---- watchers ---- */

static void set_behind(struct watcher *watcher, bool is_behind)
{
    if (watcher->is_behind) {
        TAILQ_REMOVE(&watcher->stream->behind, watcher, behind_link);
    }
    if (is_behind) {
        TAILQ_INSERT_TAIL(&watcher->stream->behind, watcher, behind_link);
    }
    metric_set(&etcd_slow_watchers,
               metric_get(&etcd_slow_watchers) + is_behind - watcher->is_behind);
    watcher->is_behind = is_behind;
}

static void on_fell_behind(struct subscriber *subscriber)
{
    struct watcher *watcher = (struct watcher *)subscriber;
    set_behind(watcher, true);
    schedule(watcher->stream);
}

static bool deliver(struct subscriber *subscriber, const struct delivery *delivery)
{
    struct watcher *watcher = (struct watcher *)subscriber;
    struct stream *stream = watcher->stream;
    /* A replayed page is always sent. Otherwise live watchers could starve the others. */
    if (subscriber->is_live &&
        (!can_send(stream) || delivery_bytes(delivery) > LARGE_DELIVERY_BYTES)) {
        return false;
    }
    stream->is_sending = true;
    bool is_sent = watch_send_events(stream->call, watcher->id, watcher->may_fragment, delivery);
    stream->is_sending = false;
    if (!is_sent) {
        fail(stream, ETCD_NO_MEMORY);
        return false;
    }
    raise_to(&stream->sent_revision, delivery->page->last);
    if (watcher->notify_ms != 0) {
        postpone_notification(watcher);
    }
    return true;
}

static bool has_id(const void *item, const void *id)
{
    return ((const struct watcher *)item)->id == *(const int64_t *)id;
}

static struct watcher *find_watcher(const struct stream *stream, int64_t id)
{
    return hash_table_find(&stream->watchers, (uint64_t)id, has_id, &id);
}

static size_t bytes_of_request(struct etcd_keys keys)
{
    return WATCHER_BYTES + keys.key.size + keys.end.size;
}

static void add_watcher(struct stream *stream, const struct request *request, int64_t id)
{
    const struct etcd_head *head = head_of(stream);
    int64_t start = request->start_revision != 0 ? request->start_revision : head->revision + 1;
    struct watcher *watcher = mem_alloc(sizeof(*watcher));
    *watcher = (struct watcher){
        .subscriber = {.deliver = deliver,
                       .fell_behind = on_fell_behind,
                       .epoch = head->epoch,
                       .next = start > 0 ? start : 1,
                       .account = stream->charge.account},
        .stream = stream,
        .id = id,
        .charged_bytes = bytes_of_request(request->subscription.keys),
        .may_fragment = request->may_fragment,
    };
    charge_force(&stream->charge, stream->charge.amount + watcher->charged_bytes);
    hash_table_add(&stream->watchers, (uint64_t)id, watcher);
    metric_add(&etcd_watchers, 1);
    raise_to(&stream->start_max, start);
    subscriber_add(&watcher->subscriber, stream->service->feed, &request->subscription);
    set_behind(watcher, !subscriber_join(&watcher->subscriber));
    if (request->wants_progress) {
        postpone_notification(watcher);
    }
}

static void stop_watcher(struct watcher *watcher)
{
    struct stream *stream = watcher->stream;
    set_behind(watcher, false);
    if (watcher->notify_ms != 0) {
        TAILQ_REMOVE(&stream->service->notified, watcher, notify_link);
        watcher->notify_ms = 0;
    }
    subscriber_remove(&watcher->subscriber);
    watcher->subscriber.next = 0; /* it no longer delays progress responses */
}

static void remove_watcher(struct watcher *watcher)
{
    struct stream *stream = watcher->stream;
    stop_watcher(watcher);
    hash_table_remove(&stream->watchers, (uint64_t)watcher->id, watcher);
    metric_set(&etcd_watchers, metric_get(&etcd_watchers) - 1);
    charge_force(&stream->charge, stream->charge.amount - watcher->charged_bytes);
    free(watcher);
}

/* As in etcd, the header has no revision, and the ID stays in use until the client cancels it.
 * Clients ignore a compact_revision of 0. */
static void report_compaction(struct stream *stream, int64_t id)
{
    struct etcd_watch_response response = {.watch_id = id, .canceled = true, .compact_revision = 1};
    raise_to(&response.compact_revision, head_of(stream)->compacted);
    respond(stream, 0, response);
    stop_watcher(find_watcher(stream, id));
}

static void catch_up(struct stream *stream, struct watcher *watcher)
{
    enum etcd_error error = subscriber_catch_up(&watcher->subscriber);
    if (error == ETCD_OK) {
        set_behind(watcher, !watcher->subscriber.is_live);
    } else if (error == ETCD_COMPACTED) {
        report_compaction(stream, watcher->id);
    } else {
        fail(stream, error);
    }
}

/* ---- requests ---- */

static const char *refusal_of(const struct stream *stream, const struct request *request)
{
    struct etcd_keys keys = request->subscription.keys;
    if (keys.end.size > 0 && !etcd_keys_contain(keys, keys.key)) {
        return "mvcc: watcher range is empty";
    }
    if (request->id != 0 && find_watcher(stream, request->id) != NULL) {
        return "mvcc: duplicate watch ID provided on the WatchStream";
    }
    return request->id == NO_WATCH_ID ? "the watch ID -1 is reserved for progress responses" : NULL;
}

static void create_watch(struct stream *stream, const struct request *request)
{
    const struct etcd_head *head = head_of(stream);
    const char *refusal = refusal_of(stream, request);
    if (refusal != NULL) {
        respond(stream, head->revision,
                (struct etcd_watch_response){.watch_id = NO_WATCH_ID,
                                             .created = true,
                                             .canceled = true,
                                             .cancel_reason = bytes_of_string(refusal)});
        return;
    }
    int64_t id = request->id;
    if (id == 0) {
        do {
            id = stream->next_id++;
        } while (find_watcher(stream, id) != NULL);
    }
    respond(stream, head->revision, (struct etcd_watch_response){.watch_id = id, .created = true});
    add_watcher(stream, request, id);
    if (request->start_revision != 0 && request->start_revision < head->compacted) {
        report_compaction(stream, id);
    }
}

static void cancel_watch(struct stream *stream, int64_t id)
{
    struct watcher *watcher = find_watcher(stream, id);
    if (watcher != NULL) {
        remove_watcher(watcher);
        respond(stream, head_of(stream)->revision,
                (struct etcd_watch_response){.watch_id = id, .canceled = true});
    }
}

static void drop_request(struct stream *stream)
{
    struct request *request = STAILQ_FIRST(&stream->requests);
    STAILQ_REMOVE_HEAD(&stream->requests, link);
    stream->request_count--;
    charge_force(&stream->charge,
                 stream->charge.amount - bytes_of_request(request->subscription.keys));
    buf_deinit(&request->keys);
    free(request);
}

static void run_requests(struct stream *stream)
{
    for (; stream->synced_count > 0; stream->synced_count--) {
        const struct request *request = STAILQ_FIRST(&stream->requests);
        if (request->kind == ETCD_WATCH_REQUEST_CREATE_REQUEST) {
            create_watch(stream, request);
        } else if (request->kind == ETCD_WATCH_REQUEST_CANCEL_REQUEST) {
            cancel_watch(stream, request->id);
        } else {
            request_progress(stream);
        }
        drop_request(stream);
    }
    etcd_call_pause(stream->call, stream->request_count >= REQUESTS_MAX);
}

static void start_sync(struct stream *stream);

static void on_synced(void *context, enum etcd_error error)
{
    struct stream *stream = context;
    stream->synced_count += error == ETCD_OK ? stream->syncing_count : 0;
    stream->syncing_count = 0;
    stream->has_sync_failed = error != ETCD_OK;
    if (error != ETCD_OK && !etcd_error_is_transient(error)) {
        fail(stream, error);
    }
    start_sync(stream);
    schedule(stream);
}

static void start_sync(struct stream *stream)
{
    if (stream->error == ETCD_OK && !stream->has_sync_failed && stream->syncing_count == 0 &&
        stream->request_count > stream->synced_count) {
        stream->syncing_count = stream->request_count - stream->synced_count;
        etcd_keyspace_sync(stream->service->keyspace, on_synced, stream);
    }
}

static void copy_creation(struct request *request, const struct etcd_watch_create_request *create)
{
    struct bytes key = create->key.size > 0 ? create->key : bytes_of("", 1);
    buf_append_bytes(&request->keys, key);
    buf_append_bytes(&request->keys, create->range_end);
    struct subscription *subscription = &request->subscription;
    subscription->keys.key = bytes_of(request->keys.data, key.size);
    subscription->keys.end = bytes_of(request->keys.data + key.size, create->range_end.size);
    subscription->format = create->prev_kv ? EVENT_WITH_PREVIOUS : EVENT_PLAIN;
    for (size_t i = 0; i < create->filters_count; i++) {
        subscription->omits_puts |= create->filters[i] == ETCD_FILTER_TYPE_NOPUT;
        subscription->omits_deletes |= create->filters[i] == ETCD_FILTER_TYPE_NODELETE;
    }
    request->id = create->watch_id;
    request->start_revision = create->start_revision;
    request->wants_progress = create->progress_notify;
    request->may_fragment = create->fragment;
}

static void queue_request(struct stream *stream, const struct etcd_watch_request *message)
{
    struct request request = {.kind = message->request_union_case};
    if (request.kind == ETCD_WATCH_REQUEST_CREATE_REQUEST) {
        copy_creation(&request, message->create_request);
    } else if (request.kind == ETCD_WATCH_REQUEST_CANCEL_REQUEST) {
        request.id = message->cancel_request->watch_id;
    }
    if (!charge_set(&stream->charge,
                    stream->charge.amount + bytes_of_request(request.subscription.keys))) {
        buf_deinit(&request.keys);
        fail(stream, ETCD_NO_MEMORY);
        return;
    }
    struct request *queued = mem_dup(&request, sizeof(request));
    STAILQ_INSERT_TAIL(&stream->requests, queued, link);
    if (++stream->request_count >= REQUESTS_MAX) {
        etcd_call_pause(stream->call, true);
    }
    start_sync(stream);
}

/* ---- streams ---- */

static void close_stream(struct stream *stream)
{
    while (hash_table_count(&stream->watchers) > 0) {
        remove_watcher(hash_table_at(&stream->watchers, 0));
        fiber_work(WATCHER_WORK);
    }
    while (stream->request_count > 0) {
        drop_request(stream);
    }
    if (stream->progress_first != 0) {
        LIST_REMOVE(stream, progress_link);
    }
    LIST_REMOVE(stream, link);
    hash_table_deinit(&stream->watchers);
    charge_release(&stream->charge);
    etcd_call_end(stream->call, stream->error);
    free(stream);
}

static bool has_work(const struct stream *stream)
{
    if (stream->error != ETCD_OK) {
        return stream->syncing_count == 0;
    }
    return can_send(stream) && (stream->synced_count > 0 || !TAILQ_EMPTY(&stream->behind));
}

static void serve(struct stream *stream)
{
    if (stream->error != ETCD_OK && stream->syncing_count == 0) {
        close_stream(stream);
        return;
    }
    if (stream->error == ETCD_OK && stream->synced_count > 0) {
        run_requests(stream);
    }
    if (stream->error == ETCD_OK && !TAILQ_EMPTY(&stream->behind)) {
        catch_up(stream, TAILQ_FIRST(&stream->behind));
    }
    answer_progress(stream);
    answer_progress_in_backlog(stream);
    stream->is_scheduled = has_work(stream);
    if (stream->is_scheduled) {
        STAILQ_INSERT_TAIL(&stream->service->ready, stream, ready_link);
    }
}

static void run_worker(void *context)
{
    struct service *service = context;
    while (!STAILQ_EMPTY(&service->ready)) {
        struct stream *stream = STAILQ_FIRST(&service->ready);
        STAILQ_REMOVE_HEAD(&service->ready, ready_link);
        serve(stream);
        fiber_yield_if_due();
    }
    service->worker_count--;
}

static void schedule(struct stream *stream)
{
    struct service *service = stream->service;
    if (stream->is_scheduled || !has_work(stream)) {
        return;
    }
    stream->is_scheduled = true;
    STAILQ_INSERT_TAIL(&service->ready, stream, ready_link);
    if (service->worker_count < WORKERS_MAX) {
        service->worker_count++;
        fiber_start_for(stream->charge.account, run_worker, service);
    }
}

/* Retries failed syncs, and ends the streams of a keyspace that the gateway can no longer follow. */
static void run_ticks(void *context)
{
    struct service *service = context;
    while (!LIST_EMPTY(&service->streams)) {
        fiber_sleep_ms(min_of(TICK_MS, etcd_options()->progress_interval_ns / NS_PER_MS));
        enum etcd_error health = etcd_keyspace_health(service->keyspace);
        bool is_lost = health != ETCD_OK && !etcd_error_is_transient(health);
        for (struct stream *at = LIST_FIRST(&service->streams); at != NULL;
             at = LIST_NEXT(at, link)) {
            if (is_lost) {
                fail(at, health);
            } else if (at->has_sync_failed) {
                at->has_sync_failed = false;
                start_sync(at);
            }
        }
        notify_quiet_watchers(service);
    }
    service->is_ticking = false;
}

static bool has_keyspace(const void *item, const void *keyspace)
{
    return ((const struct service *)item)->keyspace == keyspace;
}

static struct service *service_of(struct etcd_keyspace *keyspace)
{
    struct service *service =
        hash_table_find(&services, (uintptr_t)keyspace, has_keyspace, keyspace);
    if (service == NULL) {
        service = mem_calloc(1, sizeof(*service));
        service->keyspace = keyspace;
        service->feed = feed_of(keyspace);
        STAILQ_INIT(&service->ready);
        TAILQ_INIT(&service->notified);
        feed_listen(service->feed, on_feed_advanced, service);
        hash_table_add(&services, (uintptr_t)keyspace, service);
    }
    return service;
}

/* Watches continue after a half-close, on which JSON clients depend. */
static void on_call_event(void *context, enum etcd_call_event event)
{
    if (event == ETCD_CALL_CANCELED) {
        fail(context, ETCD_STOPPED);
    } else {
        schedule(context);
    }
}

static struct stream *open_stream(struct etcd_call *call)
{
    struct service *service = service_of(etcd_call_keyspace(call));
    struct stream *stream = mem_calloc(1, sizeof(*stream));
    stream->call = call;
    stream->service = service;
    stream->charge = (struct charge){budget_client_memory(), etcd_call_account(call), 0};
    TAILQ_INIT(&stream->behind);
    STAILQ_INIT(&stream->requests);
    LIST_INSERT_HEAD(&service->streams, stream, link);
    etcd_call_listen(call, on_call_event, stream);
    if (!service->is_ticking) {
        service->is_ticking = true;
        fiber_start(run_ticks, service);
    }
    return stream;
}

static void handle_watch(struct etcd_call *call, const void *request)
{
    const struct etcd_watch_request *message = request;
    struct stream *stream = etcd_call_context(call);
    if (stream == NULL) {
        stream = open_stream(call);
    }
    if (stream->error == ETCD_OK && message->request_union_case != 0) {
        queue_request(stream, message);
    }
}

const struct etcd_method etcd_watch_methods[] = {
    {"/etcdserverpb.Watch/Watch", "watch", &etcd_watch_request_type, &etcd_watch_response_type,
     true, true, handle_watch},
    {0},
};
