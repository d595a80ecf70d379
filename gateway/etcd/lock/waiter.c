#include "gateway/etcd/lock/waiter.h"

#include "gateway/common/runtime/fiber.h"

enum { GRPC_UNKNOWN = 2 };
/* A step needs a stack, and the name is part of several keys. */
enum { WAITER_BYTES = 16 * 1024, NAME_COPIES = 6 };
/* Each fiber takes two of the 65,530 memory mappings that Linux allows by default. */
enum { RUNNING_MAX = 4096 };

static STAILQ_HEAD(, waiter) ready = STAILQ_HEAD_INITIALIZER(ready);
static size_t running_count;

struct etcd_status lock_failure(const char *message)
{
    return (struct etcd_status){GRPC_UNKNOWN, message};
}

/* Other errors keep their codes, so that clients know when to retry. */
struct etcd_status lock_status_of(enum etcd_error error)
{
    struct etcd_status status = etcd_status_of(error);
    return error == ETCD_LEASE_NOT_FOUND || error == ETCD_EMPTY_KEY ? lock_failure(status.message)
                                                                    : status;
}

/* Suspends. False: the waiter must wait for an event. */
static bool is_step_due(struct waiter *waiter)
{
    struct subscriber *subscriber = &waiter->subscriber;
    while (!etcd_call_is_canceled(waiter->call)) {
        if (subscriber->is_live || etcd_call_is_full(waiter->call)) {
            return false;
        }
        if (subscriber->topic == NULL || waiter->changed_revision != 0 ||
            subscriber_catch_up(subscriber) != ETCD_OK) {
            break;
        }
        fiber_yield_if_due();
    }
    return true;
}

static void start_next(void);

static void run_waiter(void *context)
{
    struct waiter *waiter = context;
    while (waiter->call != NULL && is_step_due(waiter)) {
        subscriber_remove(&waiter->subscriber);
        waiter->step(waiter);
        waiter->changed_revision = 0;
        fiber_yield_if_due();
    }
    waiter->is_running = false;
    if (waiter->call == NULL) {
        message_arena_deinit(&waiter->arena);
        buf_deinit(&waiter->found_key);
        charge_release(&waiter->charge);
        free(waiter);
    }
    running_count--;
    start_next();
}

static void start_next(void)
{
    struct waiter *waiter = STAILQ_FIRST(&ready);
    if (waiter != NULL && running_count < RUNNING_MAX) {
        STAILQ_REMOVE_HEAD(&ready, link);
        running_count++;
        fiber_start_for(waiter->charge.account, run_waiter, waiter);
    }
}

static void wake(struct subscriber *subscriber)
{
    struct waiter *waiter = (struct waiter *)subscriber;
    if (!waiter->is_running) {
        waiter->is_running = true;
        STAILQ_INSERT_TAIL(&ready, waiter, link);
        start_next();
    }
}

static bool note_change(struct subscriber *subscriber, const struct delivery *delivery)
{
    (void)delivery;
    ((struct waiter *)subscriber)->changed_revision = subscriber->next;
    return false;
}

static void on_call_event(void *context, enum etcd_call_event event)
{
    (void)event;
    wake(context);
}

static struct bytes name_with(struct waiter *waiter, struct bytes name, uint8_t suffix)
{
    uint8_t *key = message_arena_alloc(&waiter->arena, name.size + 1);
    if (name.size > 0) {
        memcpy(key, name.data, name.size);
    }
    key[name.size] = suffix;
    return bytes_of(key, name.size + 1);
}

void *waiter_start(struct etcd_call *call, struct bytes name, size_t size, waiter_step_fn step)
{
    struct charge charge = {budget_client_memory(), etcd_call_account(call), 0};
    if (!charge_set(&charge, WAITER_BYTES + NAME_COPIES * name.size)) {
        etcd_call_end(call, ETCD_NO_MEMORY);
        return NULL;
    }
    struct waiter *waiter = mem_calloc(1, size);
    *waiter = (struct waiter){
        .subscriber = {.deliver = note_change, .fell_behind = wake, .account = charge.account},
        .call = call,
        .keyspace = etcd_call_keyspace(call),
        .step = step,
        .charge = charge,
    };
    waiter->candidates.key = name_with(waiter, name, '/');
    waiter->candidates.end = name_with(waiter, name, '/' + 1);
    etcd_call_listen(call, on_call_event, &waiter->subscriber);
    wake(&waiter->subscriber);
    return waiter;
}

void waiter_await(struct waiter *waiter, struct etcd_keys keys, int64_t revision)
{
    waiter->subscriber.next = revision + 1;
    subscriber_add(&waiter->subscriber, feed_of(waiter->keyspace),
                   &(struct subscription){.keys = keys, .format = EVENT_UNENCODED});
}

void waiter_end(struct waiter *waiter, struct etcd_status status)
{
    etcd_call_end_status(waiter->call, status);
    waiter->call = NULL;
}

enum etcd_error waiter_sync(const struct waiter *waiter)
{
    return etcd_call_is_canceled(waiter->call) ? ETCD_STOPPED
                                               : etcd_keyspace_await_sync(waiter->keyspace);
}

struct search {
    struct waiter *waiter;
    int64_t before;
};

static bool visit_candidate(void *context, const struct etcd_record *record)
{
    const struct search *search = context;
    struct waiter *waiter = search->waiter;
    int64_t best = waiter->found.create_revision;
    int64_t created = record->create_revision;
    if (search->before == 0 ? best == 0 || created < best
                            : best < created && created < search->before) {
        buf_clear(&waiter->found_key);
        buf_append_bytes(&waiter->found_key, record->key);
        waiter->found = *record;
        waiter->found.key = buf_view(&waiter->found_key);
    }
    return true;
}

bool waiter_find(struct waiter *waiter, int64_t revision, int64_t before)
{
    struct etcd_keyspace *keyspace = waiter->keyspace;
    waiter->subscriber.epoch = etcd_keyspace_head(keyspace)->epoch;
    waiter->found = (struct etcd_record){0};
    struct etcd_keys rest = waiter->candidates;
    struct buf next = {0};
    while (etcd_keyspace_head(keyspace)->epoch == waiter->subscriber.epoch &&
           revision >= etcd_keyspace_retained(keyspace)) {
        rest.key = etcd_index_range_step(etcd_keyspace_index(keyspace), rest, revision,
                                         visit_candidate, &(struct search){waiter, before});
        if (rest.key.size == 0) {
            break;
        }
        buf_clear(&next);
        buf_append_bytes(&next, rest.key);
        rest.key = buf_view(&next);
        fiber_yield_if_due();
    }
    buf_deinit(&next);
    return rest.key.size == 0;
}
