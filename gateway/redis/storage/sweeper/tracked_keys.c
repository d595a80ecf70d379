/* Remembers the keys with pages that this gateway has written, and sweeps each soon after it is
 * deleted, replaced or expired. It also remembers when to purge the hashes with field TTLs.
 * The table is limited; passes cover the keys that are not in it. */
#include "gateway/redis/storage/sweeper/internal.h"

#include "base/assert.h"
#include "base/containers/hash_table.h"
#include "base/containers/heap.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/cluster_time.h"

#include <event2/event.h>

#define NEVER UINT64_MAX

enum {
    TRACKED_BYTES_MAX = 16 * 1024 * 1024,
    EVICTION_TRIES = 64,
    WORKERS_MAX = 4,
    RETRY_MS = 5000,
    PASS_SPACING_MS = 10,
    PURGE_SPACING_MS = 50, /* leaves the key to its clients in between */
    /* By then, the pages that the commit itself has queued are usually deleted. */
    SWEEP_DELAY_MS = SWEEPER_GRACE_MS + 200,
};

METRIC(redis_sweep_tracked_keys, GAUGE, "keys with pages that the sweeper remembers")

struct tracked_key {
    struct store *store; /* a reference */
    uint64_t sweep_at_ms;
    uint64_t expiry_check_at_ms;
    uint64_t purge_at_ms;
    size_t heap_index; /* HEAP_NO_INDEX while a worker sweeps it */
    bool may_have_pages;
    bool reported;     /* since its latest sweep began */
    struct bytes head; /* stored after the struct */
};

static uint64_t sweep_due_ms(const struct tracked_key *key)
{
    return min_of(key->sweep_at_ms, key->expiry_check_at_ms);
}

static uint64_t due_ms(const struct tracked_key *key)
{
    return min_of(sweep_due_ms(key), key->purge_at_ms);
}

static bool is_earlier(const void *a, const void *b)
{
    return due_ms(a) < due_ms(b);
}

static void set_heap_index(void *key, size_t index)
{
    ((struct tracked_key *)key)->heap_index = index;
}

static struct hash_table keys;
static struct heap schedule = {.less = is_earlier, .moved = set_heap_index};
static size_t tracked_bytes;
static struct event *timer;
static unsigned worker_count;

static bool has_head(const void *key, const void *head)
{
    return bytes_equal(((const struct tracked_key *)key)->head, *(const struct bytes *)head);
}

static struct tracked_key *find_key(struct bytes head)
{
    return hash_table_find(&keys, layout_hash(0, head), has_head, &head);
}

static void forget_key(struct tracked_key *key)
{
    heap_remove(&schedule, key->heap_index);
    hash_table_remove(&keys, layout_hash(0, key->head), key);
    tracked_bytes -= sizeof(*key) + key->head.size;
    metric_set(&redis_sweep_tracked_keys, hash_table_count(&keys));
    store_unref(key->store);
    free(key);
}

static bool is_idle(const struct tracked_key *key)
{
    return key->heap_index != HEAP_NO_INDEX && due_ms(key) > loop_monotonic_ms() + SWEEP_DELAY_MS;
}

static bool make_space(void)
{
    static size_t cursor;
    for (size_t i = 0;
         i < EVICTION_TRIES && tracked_bytes >= accounting_cache_bytes(TRACKED_BYTES_MAX); i++) {
        struct tracked_key *key = hash_table_at(&keys, cursor++ % hash_table_count(&keys));
        if (is_idle(key)) {
            forget_key(key);
        }
    }
    return tracked_bytes < accounting_cache_bytes(TRACKED_BYTES_MAX);
}

/* NULL: the table is full. */
static struct tracked_key *remember_key(struct store *store, struct bytes head)
{
    struct tracked_key *key = find_key(head);
    if (key == NULL) {
        if (!make_space()) {
            return NULL;
        }
        key = mem_alloc(sizeof(*key) + head.size);
        *key = (struct tracked_key){
            .sweep_at_ms = NEVER, .expiry_check_at_ms = NEVER, .purge_at_ms = NEVER};
        key->head = bytes_of(memcpy(key + 1, head.data, head.size), head.size);
        hash_table_add(&keys, layout_hash(0, head), key);
        heap_push(&schedule, key);
        tracked_bytes += sizeof(*key) + head.size;
        metric_set(&redis_sweep_tracked_keys, hash_table_count(&keys));
    }
    struct store *previous = key->store;
    key->store = store_ref(store);
    store_unref(previous);
    return key;
}

static struct tracked_key *report_key(struct store *store, struct bytes head)
{
    struct tracked_key *key = remember_key(store, head);
    if (key != NULL) {
        key->reported = true;
        key->may_have_pages = true;
    }
    return key;
}

static uint64_t expiry_check_after(uint64_t ttl_ms)
{
    return ttl_ms > LAYOUT_TTL_MS_MAX ? NEVER : loop_monotonic_ms() + ttl_ms + SWEEP_DELAY_MS;
}

static void sweep_key(struct tracked_key *key)
{
    key->sweep_at_ms = NEVER;
    key->expiry_check_at_ms = NEVER;
    key->reported = false;
    struct sweep sweep = {.store = store_ref(key->store)};
    struct buf prefix = {0};
    layout_auxiliary_prefix(&prefix, key->head);
    (void)sweeper__sweep(&sweep, buf_view(&prefix));
    buf_deinit(&prefix);
    store_unref(sweep.store);

    bool retry = store_is_outage(sweep.code) || sweep.code == SKV_SLOW_DOWN;
    if (retry && key->sweep_at_ms == NEVER) {
        key->sweep_at_ms = loop_monotonic_ms() + RETRY_MS;
    }
    /* Another gateway may have extended the TTL, or the cluster's clock may be behind. */
    if (sweep.has_live_pages && sweep.expire_at_ms != 0 && !key->reported) {
        int64_t now_ms = cluster_time_ms();
        key->expiry_check_at_ms = expiry_check_after(
            sweep.expire_at_ms > now_ms ? (uint64_t)(sweep.expire_at_ms - now_ms) : RETRY_MS);
    }
    key->may_have_pages = key->reported || sweep.has_live_pages || retry;
}

static void purge_key(struct tracked_key *key)
{
    key->purge_at_ms = NEVER;
    struct store *store = store_ref(key->store);
    int code = sweeper__purge(store, key->head);
    store_unref(store);
    if (code != SKV_OK && code != SKV_DENIED && code != SKV_INVALID) {
        key->purge_at_ms = loop_monotonic_ms() + RETRY_MS;
    }
}

static void visit_key(struct tracked_key *key)
{
    heap_remove(&schedule, key->heap_index);
    if (key->purge_at_ms < sweep_due_ms(key)) {
        purge_key(key);
    } else {
        sweep_key(key);
    }
    heap_push(&schedule, key);
    if ((!key->may_have_pages && due_ms(key) == NEVER) ||
        (is_idle(key) && !sweeper__is_offered(key->store))) {
        forget_key(key);
    }
}

static uint64_t next_due_ms(void)
{
    const struct tracked_key *key = heap_first(&schedule);
    return key != NULL ? due_ms(key) : NEVER;
}

static void set_timer(void);

static void run_worker(void *context)
{
    (void)context;
    while (next_due_ms() <= loop_monotonic_ms()) {
        set_timer(); /* another worker takes the next key if this one is slow */
        visit_key(heap_first(&schedule));
    }
    worker_count--;
    set_timer();
}

static void start_worker(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    if (worker_count < WORKERS_MAX) {
        worker_count++;
        fiber_start(run_worker, context);
    }
}

static void set_timer(void)
{
    uint64_t at_ms = next_due_ms();
    if (at_ms == NEVER) {
        return;
    }
    if (timer == NULL) {
        timer = evtimer_new(loop_base(), start_worker, NULL);
        ASSERT(timer != NULL);
    }
    uint64_t now_ms = loop_monotonic_ms();
    struct timeval delay = loop_timeval(at_ms > now_ms ? at_ms - now_ms : 0);
    evtimer_add(timer, &delay);
}

static void reschedule(const struct tracked_key *key)
{
    if (key->heap_index != HEAP_NO_INDEX) {
        heap_update(&schedule, key->heap_index);
    }
    if (key->heap_index == HEAP_FIRST) {
        set_timer();
    }
}

static void sweep_by(struct tracked_key *key, uint64_t at_ms)
{
    if (at_ms < key->sweep_at_ms) {
        key->sweep_at_ms = at_ms;
        reschedule(key);
    }
}

void sweeper_sweep_key(struct store *store, struct bytes head)
{
    struct tracked_key *key = report_key(store, head);
    if (key != NULL) {
        sweep_by(key, loop_monotonic_ms() + SWEEP_DELAY_MS);
    }
}

void sweeper_track_key(struct store *store, struct bytes head, uint64_t ttl_ms)
{
    /* The key's reference would keep the client of a removed store open. */
    struct tracked_key *key = sweeper__is_offered(store) ? report_key(store, head) : NULL;
    if (key == NULL) {
        return;
    }
    /* If the previous value has expired, this commit knows nothing of its pages. */
    if (key->expiry_check_at_ms <= expiry_check_after(SWEEPER_GRACE_MS)) {
        sweep_by(key, key->expiry_check_at_ms);
    }
    key->expiry_check_at_ms = ttl_ms != 0 ? expiry_check_after(ttl_ms) : NEVER;
    reschedule(key);
}

void sweeper_track_fields(struct store *store, struct bytes head, int64_t unix_ms)
{
    struct tracked_key *key = sweeper__is_offered(store) ? remember_key(store, head) : NULL;
    if (key != NULL) {
        int64_t left_ms = unix_ms - cluster_time_ms() + 1;
        uint64_t wait_ms = left_ms > PURGE_SPACING_MS ? (uint64_t)left_ms : PURGE_SPACING_MS;
        key->purge_at_ms =
            min_of(key->purge_at_ms, loop_monotonic_ms() + min_of(wait_ms, LAYOUT_TTL_MS_MAX));
        reschedule(key);
    }
}

void sweeper_key_replaced(struct store *store, struct bytes head)
{
    if (tracked_bytes > 0 && find_key(head) != NULL) {
        sweeper_sweep_key(store, head);
    }
}

void sweeper__check_tracked_keys(uint32_t swept_databases)
{
    uint64_t at_ms = loop_monotonic_ms();
    for (size_t i = 0; i < hash_table_count(&keys); i++) {
        struct tracked_key *key = hash_table_at(&keys, i);
        struct row_name name;
        if (key->may_have_pages && layout_parse(key->head, &name) &&
            (swept_databases & 1U << name.db) == 0) {
            at_ms += PASS_SPACING_MS;
            sweep_by(key, at_ms);
        }
    }
}

void sweeper__forget_keys(const struct store *store)
{
    for (size_t i = hash_table_count(&keys); i-- > 0;) {
        struct tracked_key *key = hash_table_at(&keys, i);
        if (key->store == store && is_idle(key)) {
            forget_key(key);
        }
    }
}

void sweeper__hasten_keys(void)
{
    for (size_t i = 0; i < hash_table_count(&keys); i++) {
        struct tracked_key *key = hash_table_at(&keys, i);
        if (key->may_have_pages && !is_idle(key)) {
            sweep_by(key, 0);
        }
    }
}

bool sweeper__is_sweeping_keys(void)
{
    return worker_count > 0 || next_due_ms() <= loop_monotonic_ms();
}
