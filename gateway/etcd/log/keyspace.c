/* Opens keyspaces, runs their drivers, and unloads the unused ones.
 *
 * Connections, calls, leases and a pending sweep keep a keyspace loaded. Even a serializable
 * read waits for a load. */
#include "gateway/etcd/log/internal.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "client/access/etcd_access.h"
#include "gateway/common/process/log.h"
#include "gateway/etcd/server/members.h"
#include "gateway/etcd/server/options.h"

#include <event2/event.h>
#include <xxhash.h>

enum { SILENT_TICKS_MAX = 3 };

METRIC(etcd_index_bytes, GAUGE, "memory of the keyspaces' indexes and lease timers")
METRIC(etcd_full_keyspaces, GAUGE, "loaded keyspaces that have the NOSPACE alarm")

struct etcd_listener {
    LIST_ENTRY(etcd_listener) link;
    struct etcd_keyspace *keyspace;
    void (*changed)(void *context);
    void *context;
};

static struct etcd_cluster common; /* without a name */
static struct hash_table keyspaces;
static struct budget indexes = BUDGET_INITIALIZER(BUDGET_UNLIMITED);
static LIST_HEAD(, etcd_keyspace) running;
static struct event *ticker;
static size_t running_count, full_count;
static struct rng rng;
static void (*on_open)(struct etcd_keyspace *keyspace);

void etcd_keyspaces_init(struct skv_client *client, uint32_t timeout_ms)
{
    common = (struct etcd_cluster){.client = client, .timeout_ms = timeout_ms};
    rng_init(&rng, rng_seed_from_system());
    /* With the budget's reserve, this leaves a quarter for requests. */
    budget_set_limit(&indexes, budget_limit(budget_client_memory()) / 3 * 2);
}

void etcd_keyspaces_on_open(void (*opened)(struct etcd_keyspace *keyspace))
{
    on_open = opened;
}

uint64_t etcd_log__random(void)
{
    return rng_next(&rng) | 1;
}

/* ---- the driver ---- */

static bool is_unused(const struct etcd_keyspace *keyspace)
{
    bool is_deleted = keyspace->follow_error == ETCD_NO_KEYSPACE;
    return (keyspace->reference_count == 0 || is_deleted) && keyspace->parked.count == 0 &&
           keyspace->idle_ms > etcd_options()->keyspace_idle_ns / NS_PER_MS &&
           (keyspace->follow_error != ETCD_OK || !etcd_sweep_is_pending(keyspace));
}

static void report_full(struct etcd_keyspace *keyspace)
{
    bool is_full = etcd_keyspace_is_full(keyspace);
    if (is_full == keyspace->was_full) {
        return;
    }
    keyspace->was_full = is_full;
    full_count = is_full ? full_count + 1 : full_count - 1;
    metric_set(&etcd_full_keyspaces, full_count);
    if (is_full) {
        log_event(LOG_WARN, "etcd.full", "keyspace=%s why=\"%s\"", keyspace->name,
                  keyspace->head.is_full ? "its quota or a disk is full"
                                         : "its index fills its share of the gateway's memory");
    }
}

static void stop_driver(struct etcd_keyspace *keyspace)
{
    if (keyspace->is_loaded) {
        etcd_log__unload(keyspace, ETCD_NO_LEADER); /* an error makes the next sync load it */
    }
    etcd_log__unwatch(keyspace);
    report_full(keyspace);
    ARRAY_DEINIT(&keyspace->retries);
    ARRAY_DEINIT(&keyspace->parked);
    LIST_REMOVE(keyspace, running_link);
    keyspace->is_running = false;
    if (--running_count == 0) {
        event_free(ticker);
    }
    log_event(LOG_INFO, "etcd.unloaded", "keyspace=%s", keyspace->name);
}

static void drive(void *context)
{
    struct etcd_keyspace *keyspace = context;
    for (;;) {
        etcd_log__follow(keyspace);
        if (keyspace->is_loaded && !keyspace->was_opened && on_open != NULL) {
            keyspace->was_opened = true;
            on_open(keyspace);
        }
        bool is_idle = !etcd_log__write(keyspace);
        if (is_idle && keyspace->followed_count == keyspace->seen_count) {
            if (!keyspace->is_syncing && is_unused(keyspace)) {
                stop_driver(keyspace);
                return;
            }
            (void)wait_queue_wait(&keyspace->driver, UINT64_MAX);
        }
        fiber_yield_if_due();
    }
}

static void tick(struct etcd_keyspace *keyspace)
{
    keyspace->silent_ticks++;
    keyspace->idle_ms += ETCD_TICK_MS;
    keyspace->is_resting = false;
    etcd_log__watch(keyspace);
    /* Only a client's call repeats a load that lacked memory. */
    if (keyspace->follow_error != ETCD_NO_MEMORY && !is_unused(keyspace)) {
        etcd_log__poll(keyspace);
    }
    etcd_sweep_tick(keyspace);
    etcd_retention_tick(keyspace);
    etcd_log__unpark(keyspace);
    report_full(keyspace);
    wait_queue_wake_all(&keyspace->driver);
}

/* With one timer, the polls of all keyspaces share a message to each group, and a quorum check there. */
static void tick_all(evutil_socket_t fd, short events, void *unused)
{
    (void)fd;
    (void)events;
    (void)unused;
    for (struct etcd_keyspace *at = LIST_FIRST(&running); at != NULL;
         at = LIST_NEXT(at, running_link)) {
        tick(at);
    }
}

static void ensure_driver(struct etcd_keyspace *keyspace)
{
    if (keyspace->is_running) {
        return;
    }
    if (running_count++ == 0) {
        const struct timeval interval = loop_timeval(ETCD_TICK_MS);
        ticker = event_new(loop_base(), -1, EV_PERSIST, tick_all, NULL);
        event_add(ticker, &interval);
    }
    LIST_INSERT_HEAD(&running, keyspace, running_link);
    keyspace->is_running = true;
    keyspace->idle_ms = 0;
    etcd_log__watch(keyspace);
    fiber_start(drive, keyspace);
}

void etcd_log__wake_driver(struct etcd_keyspace *keyspace)
{
    ensure_driver(keyspace);
    wait_queue_wake_all(&keyspace->driver);
}

/* ---- opening ---- */

struct etcd_keyspace *etcd_keyspace_ref(struct etcd_keyspace *keyspace)
{
    keyspace->reference_count++;
    keyspace->idle_ms = 0;
    ensure_driver(keyspace);
    return keyspace;
}

void etcd_keyspace_unref(struct etcd_keyspace *keyspace)
{
    if (keyspace != NULL) {
        ASSERT(keyspace->reference_count > 0);
        keyspace->reference_count--;
        keyspace->idle_ms = 0;
    }
}

bool etcd_keyspace_is_open(const struct etcd_keyspace *keyspace)
{
    return keyspace->is_running;
}

static bool has_name(const void *keyspace, const void *name)
{
    return bytes_equal(etcd_keyspace_name(keyspace), *(const struct bytes *)name);
}

static struct etcd_keyspace *find(struct bytes name)
{
    return hash_table_find(&keyspaces, XXH3_64bits(name.data, name.size), has_name, &name);
}

static struct etcd_keyspace *add(struct bytes name)
{
    struct etcd_keyspace *keyspace = mem_calloc(1, sizeof(*keyspace));
    keyspace->name = memcpy(mem_calloc(name.size + 1, 1), name.data, name.size);
    keyspace->cluster = common;
    keyspace->cluster.name = bytes_of(keyspace->name, name.size);
    keyspace->index = etcd_index_create();
    keyspace->index_share = (struct charge){&indexes, (uintptr_t)keyspace, 0};
    keyspace->index_memory = (struct charge){budget_client_memory(), (uintptr_t)keyspace, 0};
    keyspace->seen.refusal = keyspace->follow_error = ETCD_NO_KEYSPACE;
    keyspace->batch_writes_max = TXN_STEPS_MAX;
    keyspace->turns.id = (uint32_t)etcd_log__random();
    hash_table_add(&keyspaces, XXH3_64bits(name.data, name.size), keyspace);
    return keyspace;
}

/* Pool thread. */
static void check_default_keyspace(void *error)
{
    *(int *)error = client_check_etcd_keyspace(
        common.client, bytes_of_string(etcd_options()->keyspace), common.timeout_ms);
}

static enum etcd_error ensure_head(struct bytes name)
{
    const struct etcd_cluster cluster = {common.client, name, common.timeout_ms};
    struct etcd_row row = {0};
    enum etcd_error error = etcd_cluster_get(&cluster, ETCD_ROW_HEAD, &row, 1);
    if (error != ETCD_OK || row.blob != NULL) {
        blob_unref(row.blob);
        return error;
    }
    if (!bytes_equal(name, bytes_of_string(etcd_options()->keyspace))) {
        return ETCD_NO_KEYSPACE;
    }
    int refusal = 0;
    fiber_offload(check_default_keyspace, &refusal);
    if (refusal != 0) {
        return refusal == ERR_SHARD_RANGE || refusal == ERR_UNSUPPORTED ? ETCD_CANNOT_CREATE
                                                                        : ETCD_NO_LEADER;
    }
    const struct etcd_head head = etcd_head_first(etcd_log__random());
    return etcd_cluster_replace_head(&cluster, 0, &head);
}

enum etcd_error etcd_keyspace_open(struct bytes name, struct etcd_keyspace **out)
{
    struct etcd_keyspace *keyspace = find(name);
    if (keyspace != NULL && keyspace->is_loaded) {
        *out = etcd_keyspace_ref(keyspace);
        return ETCD_OK;
    }
    enum etcd_error error = etcd_name_is_valid(name) ? ensure_head(name) : ETCD_NO_KEYSPACE;
    if (error != ETCD_OK) {
        return error;
    }
    keyspace = find(name);
    keyspace = etcd_keyspace_ref(keyspace != NULL ? keyspace : add(name));
    error = etcd_keyspace_await_sync(keyspace);
    error = keyspace->is_loaded ? ETCD_OK : error; /* a sync fails if the head's ID is new */
    if (error == ETCD_OK) {
        *out = keyspace;
    } else {
        etcd_keyspace_unref(keyspace);
    }
    return error;
}

/* ---- state ---- */

struct bytes etcd_keyspace_name(const struct etcd_keyspace *keyspace)
{
    return keyspace->cluster.name;
}

struct skv_client *etcd_keyspace_client(const struct etcd_keyspace *keyspace)
{
    return keyspace->cluster.client;
}

enum etcd_error etcd_keyspace_health(const struct etcd_keyspace *keyspace)
{
    if (!keyspace->is_loaded || keyspace->follow_error == ETCD_NO_MEMORY ||
        keyspace->follow_error == ETCD_CORRUPT) {
        return keyspace->follow_error != ETCD_OK ? keyspace->follow_error : ETCD_RESTORING;
    }
    return keyspace->silent_ticks > SILENT_TICKS_MAX ? ETCD_NO_LEADER : ETCD_OK;
}

const struct etcd_head *etcd_keyspace_head(const struct etcd_keyspace *keyspace)
{
    return &keyspace->head;
}

const struct etcd_index *etcd_keyspace_index(const struct etcd_keyspace *keyspace)
{
    return keyspace->index;
}

int64_t etcd_keyspace_retained(const struct etcd_keyspace *keyspace)
{
    int64_t swept = keyspace->head.swept_revision;
    return swept > keyspace->loaded_compacted ? swept : keyspace->loaded_compacted;
}

struct etcd_response_header etcd_keyspace_header(const struct etcd_keyspace *keyspace,
                                                 int64_t revision)
{
    return (struct etcd_response_header){.cluster_id = keyspace->head.id,
                                         .member_id = etcd_member_id(),
                                         .revision = revision,
                                         .raft_term = 1};
}

struct etcd_listener *etcd_keyspace_listen(struct etcd_keyspace *keyspace,
                                           void (*changed)(void *context), void *context)
{
    struct etcd_listener *listener = mem_alloc(sizeof(*listener));
    *listener =
        (struct etcd_listener){.keyspace = keyspace, .changed = changed, .context = context};
    LIST_INSERT_HEAD(&keyspace->listeners, listener, link);
    return listener;
}

void etcd_listener_remove(struct etcd_listener *listener)
{
    if (listener->keyspace->next_listener == listener) {
        listener->keyspace->next_listener = LIST_NEXT(listener, link);
    }
    LIST_REMOVE(listener, link);
    free(listener);
}

void etcd_log__publish(struct etcd_keyspace *keyspace, const struct etcd_head *head,
                       uint64_t version)
{
    etcd_index_commit(keyspace->index, head->position);
    keyspace->head = *head;
    keyspace->version = version;
    keyspace->changed_ms = loop_monotonic_ms();
    etcd_log__charge_index(keyspace);
    for (struct etcd_listener *at = LIST_FIRST(&keyspace->listeners); at != NULL;
         at = keyspace->next_listener) {
        keyspace->next_listener = LIST_NEXT(at, link);
        at->changed(at->context);
    }
}

/* ---- memory ---- */

void etcd_log__charge_index(struct etcd_keyspace *keyspace)
{
    uint64_t bytes = keyspace->timer_bytes +
                     (keyspace->is_loaded ? etcd_index_memory_bytes(keyspace->index) : 0);
    charge_force(&keyspace->index_share, bytes);
    metric_set(&etcd_index_bytes, budget_total(&indexes));
    /* Other gateways can grow an index further. The requests that shrink it must still fit. */
    uint64_t excess =
        budget_total(&indexes) - min_of(budget_total(&indexes), budget_limit(&indexes));
    charge_force(&keyspace->index_memory, bytes - min_of(bytes, excess));
}

void etcd_keyspace_charge_timers(struct etcd_keyspace *keyspace, uint64_t bytes)
{
    if (keyspace->timer_bytes != bytes) {
        keyspace->timer_bytes = bytes;
        etcd_log__charge_index(keyspace);
    }
}

/* The first keyspace can take the whole budget. So each one is also guaranteed an equal part of half as
 * much again. Keyspaces that are opened later lower that part, so the total has its own limit. */
static uint64_t guaranteed_bytes(const struct etcd_keyspace *keyspace)
{
    uint64_t limit = budget_limit(&indexes);
    uint64_t others = budget_total(&indexes) - keyspace->index_share.amount;
    uint64_t total_max = limit + limit / 2;
    return min_of(limit / 2 / max_of(running_count, 1), total_max - min_of(total_max, others));
}

uint64_t etcd_log__free_bytes(const struct etcd_keyspace *keyspace)
{
    uint64_t guaranteed = guaranteed_bytes(keyspace);
    return max_of(budget_available(&indexes, keyspace->index_share.account),
                  guaranteed - min_of(guaranteed, keyspace->index_share.amount));
}

uint64_t etcd_log__load_bytes_max(const struct etcd_keyspace *keyspace)
{
    uint64_t limit = budget_limit(&indexes) * 2;
    return limit - min_of(limit, budget_total(&indexes) - keyspace->index_share.amount);
}
