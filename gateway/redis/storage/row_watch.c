/* See row_watch.h. A watch's task queues it for its store's fiber, which delivers the events. The task
 * finally frees the watch.
 *
 *   OPENING --check_opening--> OPEN        either --close_watch--> CLOSED
 *
 * A closed watch is no longer shared, but stays allocated until its listeners have left. */
#include "gateway/redis/storage/row_watch.h"

#include "base/containers/hash_table.h"
#include "base/min_max.h"
#include "client/watch/watch_memory.h"
#include "client/watch/watch_polling.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/layout.h"

#include <event2/event.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/queue.h>

enum {
    OPENING_CHECK_MS = 500, /* the library does not announce every kind of refusal */
    MEMORY_RETRY_MS = 100,
    LINGER_MS = 3000,
    LINGERING_WATCHES_MAX = 16384, /* a group accepts a limited number of watches */
    CLOSES_PER_MS = 32,
    WATCH_BYTES = 2048, /* here, in the library and in a feed, without the copies of the key */
    KEY_COPIES = 4,
    BACKLOG_BYTES_MAX = 16 * 1024 * 1024,
    TURN_EVENTS_MAX = 4096,
    TURN_BYTES_MAX = 256 * 1024,
};

enum watch_state { STATE_OPENING, STATE_OPEN, STATE_CLOSED };

struct row_listener {
    TAILQ_ENTRY(row_listener) link;
    struct row_watch *watch;
    row_event_fn on_event;
    void *context;
};

struct watch_name {
    struct store *store;
    struct bytes key;
    bool is_prefix;
    enum watch_filter filter;
};

struct row_watch {
    struct watch_name name; /* owns a reference and the key */
    enum watch_state state;
    struct skv_watch *source;
    int start_code;
    uint64_t open_deadline_ms;
    struct loop_task task;
    struct event *timer;
    struct charge charge;
    uint64_t idle_bytes;   /* in the library; `charge` covers them */
    struct charge backlog; /* the changes that wait in the library */
    atomic_bool lacks_memory;
    TAILQ_ENTRY(row_watch) ready_link;
    bool is_ready; /* it is in a delivery_queue */
    bool is_delivering;
    TAILQ_HEAD(, row_listener) listeners;
    struct row_listener *first_new; /* it and the later ones have not had ROW_WATCH_OPEN */
    struct row_listener *cursor;    /* the next one to get the current event */
};

/* Exists while its fiber runs. */
struct delivery_queue {
    const struct store *store;
    TAILQ_HEAD(, row_watch) ready;
};

static struct hash_table watches;
static struct hash_table queues;
static size_t lingering_count;

size_t row_watch_cost(size_t key_size)
{
    return WATCH_BYTES + KEY_COPIES * key_size;
}

static uint64_t hash_of(const struct watch_name *name)
{
    return layout_hash(name->is_prefix, name->key) ^ (uintptr_t)name->store;
}

static bool has_name(const void *item, const void *key)
{
    const struct watch_name *a = item;
    const struct watch_name *b = key;
    return a->store == b->store && a->is_prefix == b->is_prefix && a->filter == b->filter &&
           bytes_equal(a->key, b->key);
}

/* Any thread. */
static void schedule(void *context)
{
    struct row_watch *watch = context;
    loop_post(&watch->task);
}

/* Any thread. The leader keeps a refused change. Some memory must remain for delivering it. */
static bool reserve_backlog(void *context, uint64_t bytes)
{
    struct row_watch *watch = context;
    struct charge *charge = &watch->backlog;
    watch->idle_bytes = watch->idle_bytes != 0 ? watch->idle_bytes : bytes;
    uint64_t amount = bytes - min_of(bytes, watch->idle_bytes);
    uint64_t growth = amount - min_of(amount, charge->amount);
    bool fits = budget_available(charge->budget, charge->account) >= growth * 9 / 8 &&
                charge_set(charge, amount);
    if (!fits) {
        watch->lacks_memory = true;
    }
    return fits;
}

static void set_timer(struct row_watch *watch, uint64_t delay_ms)
{
    struct timeval delay = loop_timeval(delay_ms);
    evtimer_add(watch->timer, &delay);
}

static void close_watch(struct row_watch *watch)
{
    lingering_count -= TAILQ_EMPTY(&watch->listeners);
    watch->state = STATE_CLOSED;
    hash_table_remove(&watches, hash_of(&watch->name), watch);
    skv_watch_close(watch->source);
    charge_release(&watch->backlog);
    event_free(watch->timer);
    schedule(watch);
}

/* Returns the number of listeners that got the event. */
static size_t deliver(struct row_watch *watch, const struct row_event *event)
{
    size_t count = 0;
    watch->cursor = TAILQ_FIRST(&watch->listeners);
    for (; watch->cursor != NULL && watch->cursor != watch->first_new; count++) {
        struct row_listener *listener = watch->cursor;
        watch->cursor = TAILQ_NEXT(listener, link);
        listener->on_event(listener->context, event);
        fiber_yield_if_due();
    }
    return count;
}

static void fail(struct row_watch *watch, int code)
{
    char error[STORE_ERROR_BYTES];
    char why[SKV_ERROR_TEXT_BYTES];
    if (watch->source != NULL &&
        watch_connection_state(watch->source, why, sizeof(why)) == SKV_DENIED) {
        (void)snprintf(error, sizeof(error), "NOPERM %s", why);
    } else {
        store_error_text(watch->name.store, code, error);
    }
    close_watch(watch);
    watch->first_new = NULL;
    deliver(watch, &(struct row_event){.kind = ROW_WATCH_FAILED, .error = error, .code = code});
}

static void check_opening(struct row_watch *watch)
{
    int code = watch->start_code;
    if (code == SKV_OK) {
        watch_report_opening(watch->source);
        code = watch_connection_state(watch->source, NULL, 0);
    }
    if (code == SKV_OK) {
        watch->state = STATE_OPEN;
    } else if (code == SKV_UNAVAILABLE && loop_monotonic_ms() < watch->open_deadline_ms) {
        set_timer(watch, OPENING_CHECK_MS);
    } else {
        fail(watch, code);
    }
}

static void adjust_backlog(struct row_watch *watch)
{
    watch->lacks_memory = false;
    watch_adjust_memory(watch->source);
    if (watch->lacks_memory) {
        set_timer(watch, MEMORY_RETRY_MS);
    }
}

/* A turn is limited, so that sockets can drain between the parts of a long backlog. */
static void deliver_changes(struct row_watch *watch)
{
    while (watch->first_new != NULL) {
        struct row_listener *listener = watch->first_new;
        watch->first_new = TAILQ_NEXT(listener, link);
        listener->on_event(listener->context, &(struct row_event){.kind = ROW_WATCH_OPEN});
    }
    for (size_t events = 0, bytes = 0; events < TURN_EVENTS_MAX && bytes < TURN_BYTES_MAX;) {
        const struct skv_change *change = skv_watch_next(watch->source, 0);
        if (change->outcome != SKV_DONE) {
            if (change->code == SKV_DENIED) {
                fail(watch, SKV_DENIED);
            }
            return;
        }
        bytes += change->key_size + change->value_size;
        struct row_event event = {.kind = ROW_WATCH_CHANGE,
                                  .change = change,
                                  .txn = watch_change_txn(watch->source),
                                  .is_transactional = watch_change_is_transactional(watch->source)};
        events += 1 + deliver(watch, &event);
    }
    schedule(watch);
}

static void deliver_ready(void *context)
{
    struct delivery_queue *queue = context;
    while (!TAILQ_EMPTY(&queue->ready)) {
        struct row_watch *watch = TAILQ_FIRST(&queue->ready);
        TAILQ_REMOVE(&queue->ready, watch, ready_link);
        watch->is_ready = false;
        watch->is_delivering = true;
        if (watch->state == STATE_OPENING) {
            check_opening(watch);
        }
        if (watch->state == STATE_OPEN) {
            deliver_changes(watch);
        }
        watch->is_delivering = false;
        if (watch->state == STATE_CLOSED) {
            schedule(watch);
        } else if (watch->state == STATE_OPEN) {
            adjust_backlog(watch);
        }
        fiber_yield_if_due();
    }
    hash_table_remove(&queues, (uintptr_t)queue->store, queue);
    free(queue);
}

static bool has_store(const void *queue, const void *store)
{
    return ((const struct delivery_queue *)queue)->store == store;
}

static struct delivery_queue *queue_of(const struct store *store)
{
    struct delivery_queue *queue = hash_table_find(&queues, (uintptr_t)store, has_store, store);
    if (queue == NULL) {
        queue = mem_alloc(sizeof(*queue));
        queue->store = store;
        TAILQ_INIT(&queue->ready);
        hash_table_add(&queues, (uintptr_t)store, queue);
        fiber_start_for(store_account(store), deliver_ready, queue);
    }
    return queue;
}

static void run(void *context)
{
    struct row_watch *watch = context;
    if (watch->is_ready) {
        return;
    }
    if (watch->state != STATE_CLOSED) {
        struct delivery_queue *queue = queue_of(watch->name.store);
        TAILQ_INSERT_TAIL(&queue->ready, watch, ready_link);
        watch->is_ready = true;
    } else if (!watch->is_delivering && TAILQ_EMPTY(&watch->listeners)) {
        charge_release(&watch->charge);
        store_unref(watch->name.store);
        free(watch);
    }
}

static void on_timer(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    struct row_watch *watch = context;
    if (watch->is_delivering) {
        set_timer(watch, OPENING_CHECK_MS);
    } else if (TAILQ_EMPTY(&watch->listeners)) {
        close_watch(watch);
    } else if (watch->state == STATE_OPENING || watch->lacks_memory) {
        schedule(watch);
    }
}

static struct row_watch *start_watch(struct watch_name name)
{
    struct row_watch *watch = mem_calloc(1, sizeof(*watch) + name.key.size);
    name.key.data = memcpy(watch + 1, name.key.data, name.key.size);
    name.store = store_ref(name.store);
    watch->name = name;
    watch->charge = accounting_charge_of(name.store);
    watch->backlog = watch->charge;
    charge_force(&watch->charge, row_watch_cost(name.key.size));
    watch->open_deadline_ms = loop_monotonic_ms() + store_timeout_ms(name.store);
    watch->task = (struct loop_task){.run = run, .context = watch};
    watch->timer = evtimer_new(loop_base(), on_timer, watch);
    TAILQ_INIT(&watch->listeners);
    struct skv_watch_options options = {.size = sizeof(options),
                                        .bytes_max = accounting_cache_bytes(BACKLOG_BYTES_MAX),
                                        .ready = schedule,
                                        .ready_context = watch};
    if (name.is_prefix) {
        options.prefix = name.key.data;
        options.prefix_size = name.key.size;
    } else {
        options.key = name.key.data;
        options.key_size = name.key.size;
    }
    watch->start_code = watch_start_filtered(store_client(name.store), &options, reserve_backlog,
                                             name.filter, &watch->source, NULL, 0);
    hash_table_add(&watches, hash_of(&name), watch);
    return watch;
}

static struct row_listener *add_listener(struct watch_name name, row_event_fn on_event,
                                         void *context)
{
    struct row_watch *watch = hash_table_find(&watches, hash_of(&name), has_name, &name);
    if (watch == NULL) {
        watch = start_watch(name);
    } else {
        lingering_count -= TAILQ_EMPTY(&watch->listeners);
    }
    struct row_listener *listener = mem_alloc(sizeof(*listener));
    *listener = (struct row_listener){.watch = watch, .on_event = on_event, .context = context};
    TAILQ_INSERT_TAIL(&watch->listeners, listener, link);
    if (watch->first_new == NULL) {
        watch->first_new = listener;
    }
    schedule(watch);
    return listener;
}

struct row_listener *row_watch_add(struct store *store, struct bytes row_key, bool is_prefix,
                                   row_event_fn on_event, void *context)
{
    return add_listener((struct watch_name){store, row_key, is_prefix, WATCH_FILTER_NONE}, on_event,
                        context);
}

struct row_listener *row_watch_add_filtered(struct store *store, struct bytes prefix,
                                            enum watch_filter filter, row_event_fn on_event,
                                            void *context)
{
    return add_listener((struct watch_name){store, prefix, true, filter}, on_event, context);
}

void row_watch_remove(struct row_listener *listener)
{
    struct row_watch *watch = listener->watch;
    if (watch->cursor == listener) {
        watch->cursor = TAILQ_NEXT(listener, link);
    }
    if (watch->first_new == listener) {
        watch->first_new = TAILQ_NEXT(listener, link);
    }
    TAILQ_REMOVE(&watch->listeners, listener, link);
    free(listener);
    if (watch->state == STATE_CLOSED) {
        schedule(watch);
    } else if (TAILQ_EMPTY(&watch->listeners)) {
        bool lingers = hash_table_count(&watches) <= LINGERING_WATCHES_MAX &&
                       !accounting_is_tight(watch->charge.account);
        /* Closing many watches at one instant would stall the loop. */
        set_timer(watch, (lingers ? LINGER_MS : 0) + lingering_count++ / CLOSES_PER_MS);
    }
}

bool row_watch_is_current(const struct row_listener *listener)
{
    const struct row_watch *watch = listener->watch;
    return watch->state == STATE_OPEN && !watch->lacks_memory &&
           watch_connection_state(watch->source, NULL, 0) == SKV_OK;
}
