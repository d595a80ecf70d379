/* See key_watch.h and key_watch_internal.h. The job runs on the worker's thread, one at a time: whoever has something
 * for it wakes it, and it runs again until there is nothing left.
 *
 * The leader starts a watch after a ReadIndex, and closes all streams when it steps down. Log
 * entries turn the change log on and off, so the next leader has it too.
 *
 * When a shard migrates, the source delivers its last changes and names the new owner. The
 * destination replicates the shard's history through its own log before Install, so watchers can
 * resume there even after the source has left. Imported history has a separate memory budget,
 * and evicts no local changes. */
#include "shardkv/service/watch/key_watch_internal.h"

#include "server/auth/auth.h"
#include "base/assert.h"
#include "base/metrics.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

METRIC(watched_keys, GAUGE, "active watches: one per key, and one per shard for a prefix")
METRIC(watch_lost_count, COUNTER, "times that a watch of a shard was notified of lost changes")

enum { REQUESTS_RESUME = 512 }; /* below REQUESTS_MAX of watch_stream.c */
enum {
    EVENTS_A_TURN = 4096,
    GUARANTEED_MEMORY_SHARE = 16, /* of the client memory: less than the budget's reserve */
    WATCH_BYTES = sizeof(struct watch) + 64, /* with its entries in the hash tables */
};

uint64_t watch__now_ms(const struct key_watch *hub)
{
    const struct clock *clock = hub->options.clock;
    return clock != NULL ? clock_wall_ns(clock) / NS_PER_MS : 0;
}

/* ---- watches --------------------------------------------------------------------------------- */

void watch__list_add(struct watch **list, struct watch *watch)
{
    watch->next = *list;
    watch->link = list;
    if (watch->next != NULL) {
        watch->next->link = &watch->next;
    }
    *list = watch;
}

void watch__list_remove(struct watch *watch)
{
    *watch->link = watch->next;
    if (watch->next != NULL) {
        watch->next->link = watch->link;
    }
    watch->link = NULL;
}

int watch__charge(struct watch *watch, char text[TEXT_BYTES_MAX])
{
    struct watcher *watcher = watch->watcher;
    struct charge *slots = &watcher->slots;
    struct charge *names = &watcher->names;
    if (budget_available(slots->budget, slots->account) == 0 ||
        budget_available(names->budget, names->account) < watch->name_size) {
        (void)snprintf(text, TEXT_BYTES_MAX,
                       "too many watches: this server has %" PRIu64
                       " (keys and shards of prefixes); "
                       "the limit is %" PRIu64 ", or 64 MiB of names",
                       budget_total(slots->budget), budget_limit(slots->budget));
        return ERR_BUSY;
    }
    /* A refusal ends the client's watch, so a passing burst of other requests must not cause one. */
    uint64_t all_bytes = budget_total(slots->budget) * WATCH_BYTES + budget_total(names->budget);
    uint64_t bytes = watcher->memory.amount + WATCH_BYTES + watch->name_size;
    if (all_bytes < budget_limit(watcher->memory.budget) / GUARANTEED_MEMORY_SHARE) {
        charge_force(&watcher->memory, bytes);
    } else if (!charge_set(&watcher->memory, bytes)) {
        (void)snprintf(text, TEXT_BYTES_MAX, CLIENT_MEMORY_FULL_TEXT);
        return ERR_BUSY;
    }
    charge_force(slots, slots->amount + 1);
    charge_force(names, names->amount + watch->name_size);
    watch->charged = true;
    return 0;
}

static void refund(const struct watch *watch)
{
    struct watcher *watcher = watch->watcher;
    charge_force(&watcher->slots, watcher->slots.amount - 1);
    charge_force(&watcher->names, watcher->names.amount - watch->name_size);
    charge_force(&watcher->memory, watcher->memory.amount - WATCH_BYTES - watch->name_size);
}

void watch__end(struct key_watch *hub, struct watch *watch)
{
    if (watch->state == WATCH_LIVE) {
        watch_index_remove(&hub->index, watch);
    } else {
        watch__list_remove(watch);
    }
    watch_ids_remove(&hub->ids, watch);
    *watch->link_of_watcher = watch->next_of_watcher;
    if (watch->next_of_watcher != NULL) {
        watch->next_of_watcher->link_of_watcher = watch->link_of_watcher;
    }
    hub->watch_count--;
    if (watch->charged) {
        refund(watch);
    }
    free(watch);
}

/* ---- answers --------------------------------------------------------------------------------- */

void watch__answer(struct key_watch *hub, const struct watch *watch, int error, const char *text,
                   struct msg_watch_keys_response *response)
{
    struct watcher *watcher = watch->watcher;
    struct buf bytes = {0};
    if (watcher->ended) {
        return;
    }
    hub->options.fill_header(hub->options.context, watch->shard, error, text, &response->header);
    response->watch_id = watch->id;
    response->map_view = watch->map_view;
    metric_add(&watch_lost_count, response->lost);
    msg_watch_keys_response_encode(response, &bytes);
    if (rpc_stream_send(watcher->stream, &bytes) != 0) {
        watcher->ended = true; /* it comes back, and goes on where it was */
        rpc_stream_cancel(watcher->stream);
    }
    buf_deinit(&bytes);
}

/* The client asks for nothing more, and has nothing any more. */
static void finish_if_done(struct watcher *watcher)
{
    if (watcher->finished && watcher->watches == NULL) {
        rpc_stream_finish(watcher->stream);
    }
}

void watch__refuse(struct key_watch *hub, struct watch *watch, const struct kv_table *table,
                   int error, const char *text)
{
    struct msg_watch_keys_response response = {.after = watch->after};
    if (watch->shard < table->shard_count) {
        const struct shard_record *record = &table->shards[watch->shard];
        bool handed_over = record->state == SHARD_FROZEN || record->state == SHARD_DROPPING;
        response.next_group = handed_over ? record->peer_group : 0;
    }
    struct watcher *watcher = watch->watcher;
    watch__answer(hub, watch, error, text, &response);
    watch__end(hub, watch);
    finish_if_done(watcher);
}

/* ---- events ---------------------------------------------------------------------------------- */

static void cancel(struct key_watch *hub, const struct watcher *watcher, uint64_t id)
{
    struct watch *watch = watch_ids_find(&hub->ids, watcher, id);
    if (watch != NULL) {
        watch__end(hub, watch);
    }
}

static void ask_positions(struct key_watch *hub, struct watcher *watcher)
{
    if (!watcher->asks) {
        watcher->asks = true;
        watcher->next_asking = hub->asking;
        hub->asking = watcher;
    }
}

static void watcher_close(struct key_watch *hub, struct watcher *watcher)
{
    struct watcher **link = &hub->asking;
    while (watcher->asks && *link != watcher) {
        link = &(*link)->next_asking;
    }
    if (watcher->asks) {
        *link = watcher->next_asking;
    }
    while (watcher->watches != NULL) {
        watch__end(hub, watcher->watches);
    }
    if (watcher->link != NULL) {
        *watcher->link = watcher->next;
        if (watcher->next != NULL) {
            watcher->next->link = watcher->link;
        }
    }
    buf_deinit(&watcher->out);
    free(watcher->ids);
    map_view_deinit(&watcher->view);
    rpc_stream_unref(watcher->stream);
    free(watcher);
}

static void take_request(struct key_watch *hub, struct watcher *watcher,
                         const struct msg_watch_keys_request *request)
{
    if (watcher->link == NULL) {
        watcher->next = hub->watchers;
        watcher->link = &hub->watchers;
        if (watcher->next != NULL) {
            watcher->next->link = &watcher->next;
        }
        hub->watchers = watcher;
    }
    if (request->positions) {
        ask_positions(hub, watcher);
    } else if (request->cancel) {
        cancel(hub, watcher, request->watch_id);
    } else if (!watcher->ended) {
        watch__ask(hub, watcher, request);
    }
    if (atomic_fetch_sub(&watcher->waiting, 1) == REQUESTS_RESUME) {
        rpc_stream_resume(watcher->stream);
    }
}

/* Takes up to `count_max` events. True: more may be waiting. */
static bool take_events(struct key_watch *hub, size_t count_max)
{
    for (size_t i = 0; i < count_max; i++) {
        pthread_mutex_lock(&hub->mutex);
        const struct fair_item *item = fair_queue_pop(&hub->inbox);
        pthread_mutex_unlock(&hub->mutex);
        if (item == NULL) {
            return false;
        }
        struct watch_event *event = item->context;
        charge_release(&event->memory);
        struct watcher *watcher = event->watcher;
        switch (event->kind) {
        case WATCH_REQUEST:
            take_request(hub, watcher, &event->request);
            if (event->pauses) {
                rpc_stream_resume(watcher->stream);
            }
            break;
        case WATCH_WRITABLE:
            watcher->full = false;
            break;
        case WATCH_FINISHED: /* it may go on listening */
            watcher->finished = true;
            break;
        case WATCH_CLOSED:
            watcher_close(hub, watcher);
            watcher = NULL;
            break;
        }
        if (watcher != NULL) {
            finish_if_done(watcher);
        }
        free(event);
    }
    return true;
}

/* ---- the job --------------------------------------------------------------------------------- */

/* Only a leader knows that what it has is the newest. */
static void send_all_away(struct key_watch *hub)
{
    for (struct watcher *watcher = hub->watchers; watcher != NULL; watcher = watcher->next) {
        if (watcher->watches == NULL) {
            continue;
        }
        struct msg_watch_keys_response response = {0};
        struct buf bytes = {0};
        hub->options.fill_header(hub->options.context, 0, ERR_NOT_LEADER, NULL, &response.header);
        msg_watch_keys_response_encode(&response, &bytes);
        if (!watcher->ended && rpc_stream_send(watcher->stream, &bytes) != 0) {
            rpc_stream_cancel(watcher->stream);
        }
        buf_deinit(&bytes);
        watcher->ended = true;
        rpc_stream_finish(watcher->stream);
        while (watcher->watches != NULL) {
            watch__end(hub, watcher->watches);
        }
    }
    atomic_store(&hub->quiet_until_ms, UINT64_MAX);
}

/* A shard that arrives with its history may have watchers that are disconnected. They get the full WATCH_KEEP_MS. */
static void restart_keep_timer(struct key_watch *hub)
{
    uint64_t requests = kv_machine_keep_requests(hub->options.machine);
    if (atomic_exchange(&hub->keep_requests, requests) != requests) {
        atomic_store(&hub->quiet_until_ms, UINT64_MAX); /* watch__end_keeping starts it */
    }
}

static bool job(void *context, bool stopping)
{
    struct key_watch *hub = context;
    atomic_store(&hub->woken, false);
    bool more = take_events(hub, stopping ? SIZE_MAX : EVENTS_A_TURN);
    restart_keep_timer(hub);
    if (!stopping && node_is_leader(hub->options.node)) {
        watch__judge_again(hub);
        watch__begin_asked(hub);
        more = watch__tell(hub) || more;
        watch__answer_asking(hub);
        watch__end_keeping(hub);
    } else if (!stopping) {
        send_all_away(hub);
    }
    metric_set(&watched_keys, hub->watch_count);
    atomic_store(&hub->watched, hub->watch_count > 0);
    pthread_mutex_lock(&hub->mutex);
    more = !stopping && (more || atomic_load(&hub->woken));
    hub->scheduled = more;
    pthread_mutex_unlock(&hub->mutex);
    return !more;
}

void key_watch_wake(struct key_watch *hub)
{
    if (atomic_exchange(&hub->woken, true)) {
        return; /* whoever set it sees to the rest */
    }
    pthread_mutex_lock(&hub->mutex);
    bool add = !hub->scheduled;
    hub->scheduled = true;
    pthread_mutex_unlock(&hub->mutex);
    if (!add) {
        return;
    }
    if (worker_add(hub->options.worker, job, hub) != 0) {
        pthread_mutex_lock(&hub->mutex);
        hub->scheduled = false; /* it shuts down, or the next one who wakes the hub has more luck */
        atomic_store(&hub->woken, false);
        pthread_mutex_unlock(&hub->mutex);
    }
}

void key_watch_keys_changed(struct key_watch *hub)
{
    if (atomic_load(&hub->watched) ||
        kv_machine_keep_requests(hub->options.machine) != atomic_load(&hub->keep_requests) ||
        node_log_time(hub->options.node) >= atomic_load(&hub->quiet_until_ms)) {
        key_watch_wake(hub);
    }
}

/* ---- life ------------------------------------------------------------------------------------ */

struct key_watch *key_watch_create(const struct key_watch_options *options)
{
    struct key_watch *hub = mem_calloc(1, sizeof(*hub));
    hub->options = *options;
    hub->guard = options->auth != NULL ? auth_guard(options->auth) : NULL;
    hub->changes = kv_machine_changes(options->machine);
    uint32_t watches_max = options->watches_max != 0 ? options->watches_max : WATCHES_MAX;
    hub->slots = (struct budget)BUDGET_INITIALIZER(watches_max);
    hub->names = (struct budget)BUDGET_INITIALIZER(WATCH_NAMES_BYTES_MAX);
    atomic_init(&hub->woken, false);
    atomic_init(&hub->watched, false);
    atomic_init(&hub->proposing, false);
    atomic_init(&hub->quiet_until_ms, UINT64_MAX);
    atomic_init(&hub->keep_requests, 0);
    pthread_mutex_init(&hub->mutex, NULL);
    journal_readers_init(&hub->journals);
    watch_index_init(&hub->index);
    hub->told = mem_calloc(SHARD_COUNT_MAX, sizeof(*hub->told));
    return hub;
}

void key_watch_destroy(struct key_watch *hub)
{
    if (hub == NULL) {
        return;
    }
    (void)take_events(hub, SIZE_MAX); /* the last streams have closed since the worker stopped */
    ASSERT(hub->watchers == NULL);
    change_piece_release(&hub->piece);
    watch_index_deinit(&hub->index);
    hash_table_deinit(&hub->ids);
    free(hub->told);
    journal_readers_deinit(&hub->journals);
    pthread_mutex_destroy(&hub->mutex);
    free(hub);
}
