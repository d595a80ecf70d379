/* Each gateway has a timer for each lease, and reads the lease's row when that may have expired.
 *
 * Rows can expire while clients cannot renew them. etcd restarts all leases after a restart or an
 * election. Likewise, a lease gets a *grace period* of its TTL after the keyspace is opened and after
 * an outage. A renewal in that period creates the row again. */
#include "gateway/etcd/lease/expiry.h"

#include "base/containers/heap.h"
#include "base/limits/budget.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/etcd/lease/row.h"
#include "gateway/etcd/log/write.h"

METRIC(etcd_leases_expired_count, COUNTER, "expired etcd leases that this gateway revoked")

enum {
    TICK_MS = 250,
    BATCH_WAIT_MS = 20,
    BATCH_MAX = 256,
    GRANTS_PER_STEP = 4096,
    TIMER_BYTES = 64,     /* with the overhead of the allocator and the heap */
    OUTAGE_MS = 1000,     /* without a successful sync */
    GRACE_S_MAX = 120,    /* gRPC's longest delay between attempts to connect */
    GRACE_COUNT_MAX = 3,  /* so that leases expire even if outages keep recurring */
    TIMER_MS_MAX = 60000, /* how long the timer of a revoked lease may remain */
};

struct timer {
    int64_t id;
    uint64_t position; /* of the grant; a client can use an ID again */
    uint64_t read_ms;  /* when to read the row */
    uint64_t due_ms;
    uint32_t grace_ms;
    uint32_t grace_count; /* since the row was last present */
};

struct expiry {
    struct etcd_keyspace *keyspace;
    uint64_t epoch;
    uint64_t position; /* earlier grants have timers */
    struct heap timers;
    size_t grant_count;    /* in the current step */
    uint64_t synced_ms;    /* the last successful probe */
    uint64_t recovered_ms; /* the start of the grace periods */
    struct fiber *fiber;
    size_t check_count; /* in flight */
    bool is_running, is_probing;
};

struct check {
    struct expiry *expiry;
    struct timer *timer;
    struct lease_row row;
};

static bool is_in_outage(const struct expiry *expiry)
{
    return loop_monotonic_ms() - expiry->synced_ms > OUTAGE_MS;
}

static void run_probes(void *context)
{
    struct expiry *expiry = context;
    while (expiry->is_running) {
        if (etcd_keyspace_await_sync(expiry->keyspace) == ETCD_OK) {
            if (is_in_outage(expiry)) {
                expiry->recovered_ms = loop_monotonic_ms();
            }
            expiry->synced_ms = loop_monotonic_ms();
        }
        fiber_sleep_ms(TICK_MS);
    }
    expiry->is_probing = false;
    etcd_keyspace_unref(expiry->keyspace);
}

/* ---- timers ---- */

static bool is_earlier(const void *a, const void *b)
{
    return ((const struct timer *)a)->due_ms < ((const struct timer *)b)->due_ms;
}

static void set_timer(struct expiry *expiry, struct timer *timer, uint64_t read_ms)
{
    timer->read_ms = read_ms;
    timer->due_ms = min_of(read_ms, loop_monotonic_ms() + TIMER_MS_MAX);
    heap_push(&expiry->timers, timer);
}

static bool is_granted(const struct expiry *expiry, const struct timer *timer, enum etcd_view view)
{
    struct etcd_record grant;
    return etcd_keyspace_head(expiry->keyspace)->epoch == expiry->epoch &&
           etcd_index_lease(etcd_keyspace_index(expiry->keyspace), view, timer->id, &grant) &&
           grant.position == timer->position;
}

static bool add_timer(void *context, const struct etcd_record *grant)
{
    struct expiry *expiry = context;
    const struct timer timer = {
        .id = grant->lease,
        .position = grant->position,
        .grace_ms = (uint32_t)min_of((uint64_t)grant->ttl_s, GRACE_S_MAX) * 1000,
    };
    set_timer(expiry, mem_dup(&timer, sizeof(timer)), loop_monotonic_ms());
    expiry->position = grant->position + 1;
    return ++expiry->grant_count < GRANTS_PER_STEP;
}

/* True: more grants may follow. */
static bool add_timers(struct expiry *expiry)
{
    expiry->grant_count = 0;
    etcd_index_grants(etcd_keyspace_index(expiry->keyspace), expiry->position, add_timer, expiry);
    return expiry->grant_count == GRANTS_PER_STEP;
}

static void free_timers(struct expiry *expiry)
{
    for (size_t i = 0; i < expiry->timers.nodes.count; i++) {
        free(expiry->timers.nodes.items[i]);
        fiber_work(FIBER_ITEM_WORK);
    }
    heap_deinit(&expiry->timers);
    heap_init(&expiry->timers, is_earlier, NULL);
}

static void start_epoch(struct expiry *expiry)
{
    free_timers(expiry);
    expiry->epoch = etcd_keyspace_head(expiry->keyspace)->epoch;
    expiry->position = 0;
    expiry->recovered_ms = loop_monotonic_ms();
}

/* ---- checks ---- */

static void finish_check(struct check *check, uint64_t delay_ms)
{
    struct expiry *expiry = check->expiry;
    set_timer(expiry, check->timer, loop_monotonic_ms() + delay_ms);
    free(check);
    if (--expiry->check_count == 0) {
        fiber_wake(expiry->fiber);
    }
}

static enum etcd_error evaluate_expiry(void *context, struct etcd_batch *batch)
{
    const struct check *check = context;
    if (!is_granted(check->expiry, check->timer, ETCD_TENTATIVE)) {
        return ETCD_LEASE_NOT_FOUND;
    }
    etcd_batch_revoke(batch, check->timer->id, true);
    return ETCD_OK;
}

static void on_revoked(void *context, enum etcd_error error)
{
    metric_add(&etcd_leases_expired_count, error == ETCD_OK);
    finish_check(context, error == ETCD_REQUEST_TOO_LARGE ? TIMER_MS_MAX : TICK_MS);
}

static void on_row_read(void *context)
{
    struct check *check = context;
    struct timer *timer = check->timer;
    uint64_t recovered_for_ms = loop_monotonic_ms() - check->expiry->recovered_ms;
    if (check->row.error != ETCD_OK || is_in_outage(check->expiry)) {
        finish_check(check, TICK_MS);
    } else if (check->row.version != 0) {
        timer->grace_count = 0;
        finish_check(check, check->row.ttl_ms + 1);
    } else if (recovered_for_ms < timer->grace_ms && timer->grace_count < GRACE_COUNT_MAX) {
        timer->grace_count++;
        finish_check(check, timer->grace_ms - recovered_for_ms);
    } else {
        etcd_write_start(check->expiry->keyspace,
                         &(struct etcd_write){evaluate_expiry, on_revoked, check, ACCOUNT_CLUSTER});
    }
}

/* Suspends until a batch of due timers is handled. False: no more were due. */
static bool check_batch(struct expiry *expiry)
{
    uint64_t now_ms = loop_monotonic_ms();
    size_t count = 0;
    for (; count < BATCH_MAX; count++) {
        struct timer *timer = heap_first(&expiry->timers);
        if (timer == NULL || timer->due_ms > now_ms) {
            break;
        }
        heap_remove(&expiry->timers, HEAP_FIRST);
        if (!is_granted(expiry, timer, ETCD_COMMITTED)) {
            free(timer);
        } else if (timer->read_ms > now_ms) {
            set_timer(expiry, timer, timer->read_ms);
        } else {
            struct check *check = mem_alloc(sizeof(*check));
            *check = (struct check){.expiry = expiry, .timer = timer};
            check->row = (struct lease_row){.keyspace = expiry->keyspace,
                                            .id = timer->id,
                                            .done = on_row_read,
                                            .context = check};
            expiry->check_count++;
            lease_row_read(&check->row);
        }
    }
    if (expiry->check_count > 0) {
        fiber_suspend();
    }
    return count == BATCH_MAX;
}

static void run_expiry(void *context)
{
    struct expiry *expiry = context;
    expiry->fiber = fiber_current();
    for (;;) {
        if (expiry->epoch != etcd_keyspace_head(expiry->keyspace)->epoch) {
            start_epoch(expiry);
        }
        bool has_more = add_timers(expiry);
        etcd_keyspace_charge_timers(expiry->keyspace, expiry->timers.nodes.count * TIMER_BYTES);
        if (heap_first(&expiry->timers) == NULL) {
            break;
        }
        has_more |= !is_in_outage(expiry) && check_batch(expiry);
        const struct timer *next = heap_first(&expiry->timers);
        uint64_t now_ms = loop_monotonic_ms();
        uint64_t due_ms = max_of(next == NULL ? 0 : next->due_ms, now_ms + BATCH_WAIT_MS);
        fiber_sleep_ms(has_more ? 0 : min_of(due_ms - now_ms, TICK_MS));
    }
    free_timers(expiry);
    expiry->is_running = false;
}

/* A keyspace without leases has no fibers, and may be unloaded. */
static void on_head_changed(void *context)
{
    struct expiry *expiry = context;
    if (expiry->is_running) {
        return;
    }
    if (expiry->epoch != etcd_keyspace_head(expiry->keyspace)->epoch) {
        start_epoch(expiry);
    }
    add_timers(expiry);
    if (heap_first(&expiry->timers) == NULL) {
        return;
    }
    expiry->is_running = true;
    fiber_start(run_expiry, expiry);
    if (!expiry->is_probing) {
        expiry->is_probing = true;
        expiry->synced_ms = loop_monotonic_ms();
        etcd_keyspace_ref(expiry->keyspace);
        fiber_start(run_probes, expiry);
    }
}

static void on_keyspace_opened(struct etcd_keyspace *keyspace)
{
    struct expiry *expiry = mem_calloc(1, sizeof(*expiry));
    expiry->keyspace = keyspace;
    start_epoch(expiry);
    etcd_keyspace_listen(keyspace, on_head_changed, expiry);
    on_head_changed(expiry);
}

void etcd_leases_init(void)
{
    etcd_keyspaces_on_open(on_keyspace_opened);
}
