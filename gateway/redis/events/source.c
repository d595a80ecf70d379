/* See source.h. The watch adds records to the sequencer. The source's own fiber delivers them, so a wait
 * for a setting does not delay the user's other watches. That fiber also frees the source. */
#include "gateway/redis/events/source.h"

#include "base/clock.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/events/sequencer.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/event_setting.h"
#include "gateway/redis/storage/expiry_watch.h"
#include "gateway/redis/storage/layout.h"
#include "gateway/redis/storage/row_watch.h"

#include <stdio.h>

enum {
    RETRY_MS = 100,
    RESTART_MS = 1000,
    HURRY_BYTES = 4 * 1024 * 1024, /* with a longer queue, no record waits for its commit */
    QUEUE_BYTES_MAX = 64 * 1024 * 1024,
};

struct event_source {
    struct store *store;
    struct event_sink sink;
    struct row_listener *listener; /* NULL: the watch has failed */
    struct expiry_watch *expiry_watch;
    uint64_t restart_ms;
    bool is_open;
    bool is_closed;
    char error[STORE_ERROR_BYTES];
    struct wait_queue waiters;
    struct sequencer sequencer;
    struct charge charge;
    struct buf channel;
};

bool events_are_in_use(void)
{
    uint32_t flags = 0;
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        flags |= event_setting_of(db)->flags;
    }
    return (flags & EVENT_CHANNELS) != 0;
}

/* ---- receiving ---- */

static void enqueue(struct event_source *source, const struct arrival *arrival)
{
    struct sequencer *sequencer = &source->sequencer;
    sequencer_add(sequencer, arrival);
    (void)event_setting_is_valid(source->store, arrival->db, arrival->arrived_ms); /* reads ahead */
    if (sequencer->bytes > QUEUE_BYTES_MAX || !accounting_set(&source->charge, sequencer->bytes)) {
        sequencer_deinit(sequencer);
        sequencer_init(sequencer);
        charge_force(&source->charge, 0);
        source->sink.lose(source->sink.context, "no_memory");
    }
}

static void receive(struct event_source *source, const struct row_event *event)
{
    static struct buf key;
    static struct buf expiry;
    const struct skv_change *change = event->change;
    struct bytes row_key = bytes_of(change->key, change->key_size);
    struct bytes value = bytes_of(change->value, change->value_size);
    struct row_name name;
    bool is_head = layout_parse(row_key, &name) && name.kind == ROW_HEAD;
    if (name.head.size == 0 || name.db >= LAYOUT_DATABASES) {
        return;
    }
    struct arrival arrival = {.txn = event->txn,
                              .arrived_ms = loop_monotonic_ms(),
                              .unix_ms = change->time_ms,
                              .db = name.db};
    if (is_head && change->kind == SKV_CHANGE_EXPIRED) {
        buf_clear(&expiry);
        event_encode_expiry(&expiry, value);
        arrival.record = (struct event_record){.count = 1, .events = buf_view(&expiry)};
    } else if (!event->is_transactional || !is_redis_event_key(row_key) ||
               !event_record_decode(value, &arrival.record)) {
        return;
    }
    buf_clear(&key);
    layout_key_of_head(&key, name.head);
    arrival.key = buf_view(&key);
    enqueue(source, &arrival);
}

static void stop_watching(struct event_source *source)
{
    if (source->listener != NULL) {
        row_watch_remove(source->listener);
    }
    source->listener = NULL;
    source->is_open = false;
}

static void on_row_event(void *context, const struct row_event *event)
{
    struct event_source *source = context;
    if (event->kind == ROW_WATCH_OPEN) {
        source->is_open = true;
    } else if (event->kind == ROW_WATCH_FAILED) {
        (void)snprintf(source->error, sizeof(source->error), "%s", event->error);
        source->restart_ms = loop_monotonic_ms() + RESTART_MS;
        stop_watching(source);
        source->sink.lose(source->sink.context,
                          event->code == SKV_DENIED ? "access_ended" : "messages_lost");
    } else if (event->change->kind == SKV_CHANGE_LOST) {
        source->sink.lose(source->sink.context, "messages_lost");
    } else {
        receive(source, event);
    }
    wait_queue_wake_all(&source->waiters);
    if (source->sequencer.bytes > HURRY_BYTES) {
        fiber_sleep_ms(0); /* lets the delivery catch up */
    }
}

static void start_watching(struct event_source *source)
{
    source->restart_ms = loop_monotonic_ms() + RETRY_MS;
    if (source->listener == NULL) {
        source->error[0] = '\0';
        source->listener = row_watch_add_filtered(source->store, bytes_of_string(layout_prefix()),
                                                  WATCH_FILTER_REDIS_EVENTS, on_row_event, source);
    }
}

/* ---- delivering ---- */

/* Suspends while the setting's shard is unavailable. */
static uint32_t flags_for(struct event_source *source, const struct arrival *arrival)
{
    if (arrival->record.channels != 0) {
        return arrival->record.channels | ~(uint32_t)EVENT_CHANNELS;
    }
    while (!source->is_closed) {
        int code = event_setting_await(source->store, arrival->db, arrival->arrived_ms, RESTART_MS);
        if (code == SKV_OK || code == SKV_DENIED) {
            break;
        }
        fiber_sleep_ms(RETRY_MS);
    }
    return event_setting_of(arrival->db)->flags;
}

static void publish(struct event_source *source, const struct arrival *arrival, struct bytes name,
                    bool is_keyspace)
{
    if (source->is_closed) {
        return;
    }
    char start[32];
    (void)snprintf(start, sizeof(start), "__key%s@%u__:", is_keyspace ? "space" : "event",
                   arrival->db);
    buf_clear(&source->channel);
    buf_append_bytes(&source->channel, bytes_of_string(start));
    buf_append_bytes(&source->channel, is_keyspace ? arrival->key : name);
    const struct event_message message = {.channel = buf_view(&source->channel),
                                          .payload = is_keyspace ? name : arrival->key,
                                          .unix_ms = arrival->unix_ms,
                                          .arrived_ms = arrival->arrived_ms};
    source->sink.deliver(source->sink.context, &message);
}

static void deliver(struct event_source *source, const struct arrival *arrival)
{
    uint32_t flags = flags_for(source, arrival);
    struct reader events = reader_of(arrival->record.events);
    struct bytes name;
    for (int class = 0; event_decode(&events, &class, &name); fiber_work(FIBER_ITEM_WORK)) {
        uint32_t channels = event_flags_enable(flags, class) ? flags : 0;
        if ((channels & EVENT_KEYSPACE) != 0) {
            publish(source, arrival, name, true);
        }
        if ((channels & EVENT_KEYEVENT) != 0) {
            publish(source, arrival, name, false);
        }
    }
}

static void run(void *context)
{
    struct event_source *source = context;
    while (!source->is_closed) {
        uint64_t now_ms = loop_monotonic_ms();
        if (now_ms >= source->restart_ms) {
            start_watching(source);
        }
        uint64_t due_ms = 0;
        bool hurries = source->sequencer.bytes > HURRY_BYTES;
        struct arrival *arrival =
            sequencer_next(&source->sequencer, hurries ? UINT64_MAX : now_ms, &due_ms);
        if (arrival != NULL) {
            deliver(source, arrival);
            free(arrival);
            charge_force(&source->charge, source->sequencer.bytes);
        } else {
            wait_queue_wait(&source->waiters,
                            source->listener != NULL ? due_ms : min_of(due_ms, source->restart_ms));
        }
    }
    sequencer_deinit(&source->sequencer);
    charge_release(&source->charge);
    buf_deinit(&source->channel);
    store_unref(source->store);
    free(source);
}

struct event_source *event_source_open(struct store *store, struct event_sink sink)
{
    struct event_source *source = mem_calloc(1, sizeof(*source));
    source->store = store_ref(store);
    source->sink = sink;
    source->expiry_watch = expiry_watch_open(store, NULL);
    source->charge = accounting_charge_of(store);
    sequencer_init(&source->sequencer);
    start_watching(source);
    fiber_start_for(store_account(store), run, source);
    return source;
}

void event_source_close(struct event_source *source)
{
    stop_watching(source);
    expiry_watch_close(source->expiry_watch);
    source->is_closed = true;
    wait_queue_wake_all(&source->waiters);
}

const char *event_source_await(struct event_source *source, uint64_t deadline_ms)
{
    start_watching(source);
    while (source->listener != NULL && !source->is_open &&
           wait_queue_wait(&source->waiters, deadline_ms)) {
    }
    return source->error[0] != '\0' ? source->error : NULL;
}
