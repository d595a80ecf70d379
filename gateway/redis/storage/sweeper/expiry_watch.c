/* Finds the late heads for expiry_watch.h. The leaders report those that are written. A scan finds the
 * older ones, and those that an outage has made late. It covers the *ranges*: the widest prefixes that
 * the user is known to read.
 *
 * The scan runs only in these cases:
 * - The watch has opened, has lost changes, or was interrupted for 1.5 seconds in total.
 * - The timers exceeded 16 MiB, so the gateway dropped the later half, and that half is nearly
 *   due.
 * - The gateway has learned of another prefix that the user may read. Without permission for a
 *   whole database, it learns that from the first event under the prefix, or from BCAST.
 *
 * While x is enabled, each sweep also looks for late heads, for subscribers whose gateway has no
 * user who may write. */
#include "gateway/redis/storage/expiry_watch.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/redis/storage/cluster_time.h"
#include "gateway/redis/storage/key_counts.h"
#include "gateway/redis/storage/readable_prefix.h"
#include "gateway/redis/storage/row_watch.h"
#include "gateway/redis/storage/sweeper/internal.h"
#include "gateway/redis/storage/sweeper/late_heads.h"

enum {
    TICK_MS = 250,
    LATE_TICKS_MAX = 6, /* the rows cannot have lost more time than the watch was interrupted */
    SCAN_PAUSE_MS = 1000,
    RESTART_MS = 2000,
    BUSY_PAUSE_MS = 20,
    RANGES_MAX = 1024,
    HINTS_MAX = 32,
};

struct range {
    uint32_t db;
    struct buf prefix; /* of Redis keys */
};

struct expiry_watch {
    struct late_heads heads;
    unsigned user_count;
    struct row_listener *listener;
    int64_t restart_ms;
    unsigned late_ticks; /* since the last scan began */
    ARRAY(struct range) ranges;
    ARRAY(struct range) hints;
    size_t scanned_count; /* of the ranges */
    bool needs_scan;      /* of all of them */
    bool is_scanning;
    int64_t scan_ended_ms;
    int64_t scan_duration_ms;
};

static struct hash_table watches; /* by store */

/* ---- ranges ---- */

static bool covers(const struct range *ranges, size_t count, uint32_t db, struct bytes key)
{
    for (size_t i = 0; i < count; i++) {
        if (ranges[i].db == db && bytes_has_prefix(key, buf_view(&ranges[i].prefix))) {
            return true;
        }
    }
    return false;
}

static bool needs_range(const struct expiry_watch *watch, uint32_t db, struct bytes key)
{
    return watch->ranges.count < RANGES_MAX &&
           !covers(watch->ranges.items, watch->ranges.count, db, key);
}

static struct range range_of(uint32_t db, struct bytes prefix)
{
    struct range range = {.db = db};
    buf_append_bytes(&range.prefix, prefix);
    return range;
}

void expiry_watch_hint(struct expiry_watch *watch, uint32_t db, struct bytes key)
{
    if (watch->hints.count < HINTS_MAX && needs_range(watch, db, key) &&
        !covers(watch->hints.items, watch->hints.count, db, key)) {
        ARRAY_PUSH(&watch->hints, range_of(db, key));
    }
}

static void follow_hints(struct expiry_watch *watch)
{
    struct store *store = watch->heads.store;
    for (size_t left = watch->hints.count; left > 0 && watch->user_count > 0; left--) {
        struct range hint = watch->hints.items[--watch->hints.count];
        struct bytes prefix = buf_view(&hint.prefix);
        int code = needs_range(watch, hint.db, prefix)
                       ? readable_prefix_widen(store, hint.db, &prefix, store_timeout_ms(store))
                       : SKV_DENIED;
        if (code == SKV_OK) {
            ARRAY_PUSH(&watch->ranges, range_of(hint.db, prefix));
        } else if (code != SKV_DENIED) {
            expiry_watch_hint(watch, hint.db, buf_view(&hint.prefix));
        }
        buf_deinit(&hint.prefix);
    }
}

/* Unlike probes, a count leaves no denials in the audit log. */
static bool add_readable_databases(struct expiry_watch *watch)
{
    const struct key_count_query query = {.databases = REDIS_ALL_DATABASES, .positions_only = true};
    struct store *store = watch->heads.store;
    struct key_counts counts;
    int code = key_counts_fetch(store, query, store_timeout_ms(store), &counts);
    for (uint32_t db = 0; db < LAYOUT_DATABASES && code == SKV_OK; db++) {
        if ((counts.readable & 1U << db) != 0 && needs_range(watch, db, BYTES_EMPTY)) {
            ARRAY_PUSH(&watch->ranges, range_of(db, BYTES_EMPTY));
        }
    }
    return code == SKV_OK || code == SKV_DENIED;
}

/* ---- scanning ---- */

static void take_late_head(void *context, struct bytes row_key, int64_t deadline_ms)
{
    struct expiry_watch *watch = context;
    late_heads_add(&watch->heads, row_key, deadline_ms);
}

/* Also paces the scan. */
static bool wants_head(void *context, uint32_t db, uint64_t ttl_ms)
{
    (void)db;
    (void)ttl_ms;
    struct expiry_watch *watch = context;
    if (watch->user_count > 0 && store_was_limited(watch->heads.store)) {
        fiber_sleep_ms(BUSY_PAUSE_MS);
    }
    while (watch->user_count > 0 && !late_heads_work(&watch->heads)) {
        fiber_sleep_ms(BUSY_PAUSE_MS);
    }
    return watch->user_count > 0;
}

static bool take_rows(void *context, struct bytes rows)
{
    struct expiry_watch *watch = context;
    const struct late_search search = {watch->heads.store, wants_head, take_late_head, watch};
    sweeper__find_late_heads(&search, rows);
    return watch->user_count > 0;
}

static bool scan_range(struct expiry_watch *watch, const struct range *range)
{
    struct buf prefix = {0};
    layout_head(&prefix, range->db, buf_view(&range->prefix));
    int code = sweeper__list(watch->heads.store, buf_view(&prefix), take_rows, watch);
    buf_deinit(&prefix);
    return code == SKV_OK || code == SKV_DENIED;
}

static void scan(void *context)
{
    struct expiry_watch *watch = context;
    int64_t started_ms = cluster_time_ms();
    if (watch->needs_scan && add_readable_databases(watch)) {
        watch->needs_scan = false;
        watch->late_ticks = 0;
        watch->scanned_count = 0;
        watch->scan_duration_ms = 0;
        watch->heads.horizon_ms = INT64_MAX;
    }
    follow_hints(watch);
    while (watch->user_count > 0 && watch->scanned_count < watch->ranges.count &&
           scan_range(watch, &watch->ranges.items[watch->scanned_count])) {
        watch->scanned_count++;
    }
    watch->scan_ended_ms = cluster_time_ms();
    watch->scan_duration_ms += watch->scan_ended_ms - started_ms;
    watch->is_scanning = false;
}

static void scan_if_needed(struct expiry_watch *watch)
{
    int64_t now_ms = cluster_time_ms();
    if (watch->is_scanning || now_ms < watch->scan_ended_ms + SCAN_PAUSE_MS) {
        return;
    }
    watch->needs_scan |= watch->late_ticks > LATE_TICKS_MAX ||
                         watch->heads.horizon_ms <= now_ms + watch->scan_duration_ms;
    if (watch->needs_scan || watch->hints.count > 0 || watch->scanned_count < watch->ranges.count) {
        watch->is_scanning = true;
        fiber_start_for(store_account(watch->heads.store), scan, watch);
    }
}

/* ---- watching ---- */

static void take_change(struct expiry_watch *watch, const struct skv_change *change)
{
    static struct buf key;
    struct row_name name;
    bool is_head =
        layout_parse(bytes_of(change->key, change->key_size), &name) && name.kind == ROW_HEAD;
    if (name.head.size == 0 || name.db >= LAYOUT_DATABASES) {
        return;
    }
    if (is_head && change->kind == SKV_CHANGE_PUT) {
        late_heads_add(&watch->heads, name.head,
                       sweeper__next_deadline_ms(bytes_of(change->value, change->value_size)));
    }
    buf_clear(&key);
    layout_key_of_head(&key, name.head);
    expiry_watch_hint(watch, name.db, buf_view(&key));
}

static void stop_listening(struct expiry_watch *watch)
{
    if (watch->listener != NULL) {
        row_watch_remove(watch->listener);
    }
    watch->listener = NULL;
    watch->restart_ms = cluster_time_ms() + RESTART_MS;
}

static void on_row_event(void *context, const struct row_event *event)
{
    struct expiry_watch *watch = context;
    if (event->kind == ROW_WATCH_FAILED) {
        stop_listening(watch);
    } else if (event->kind == ROW_WATCH_OPEN || event->change->kind == SKV_CHANGE_LOST) {
        watch->needs_scan = true;
    } else {
        take_change(watch, event->change);
    }
}

static void tick(struct expiry_watch *watch)
{
    if (watch->listener != NULL && row_watch_is_current(watch->listener)) {
        scan_if_needed(watch);
    } else if (watch->listener != NULL) {
        watch->late_ticks++;
    } else if (cluster_time_is_synchronized() && cluster_time_ms() >= watch->restart_ms) {
        watch->listener =
            row_watch_add_filtered(watch->heads.store, bytes_of_string(layout_prefix()),
                                   WATCH_FILTER_REDIS_EVENTS, on_row_event, watch);
    }
    (void)late_heads_work(&watch->heads);
}

static void run(void *context)
{
    struct expiry_watch *watch = context;
    for (; watch->user_count > 0 || watch->is_scanning; fiber_sleep_ms(TICK_MS)) {
        if (watch->user_count > 0) {
            tick(watch);
        }
    }
    late_heads_deinit(&watch->heads);
    for (size_t i = 0; i < watch->ranges.count; i++) {
        buf_deinit(&watch->ranges.items[i].prefix);
    }
    for (size_t i = 0; i < watch->hints.count; i++) {
        buf_deinit(&watch->hints.items[i].prefix);
    }
    ARRAY_DEINIT(&watch->ranges);
    ARRAY_DEINIT(&watch->hints);
    free(watch);
}

static bool has_store(const void *watch, const void *store)
{
    return ((const struct expiry_watch *)watch)->heads.store == store;
}

struct expiry_watch *expiry_watch_open(struct store *store, expiry_stuck_fn on_stuck)
{
    struct expiry_watch *watch = hash_table_find(&watches, (uintptr_t)store, has_store, store);
    if (watch == NULL) {
        watch = mem_calloc(1, sizeof(*watch));
        late_heads_init(&watch->heads, store);
        watch->scan_ended_ms = cluster_time_ms(); /* a brief subscription causes no scan */
        hash_table_add(&watches, (uintptr_t)store, watch);
        fiber_start_for(store_account(store), run, watch);
    }
    if (on_stuck != NULL) {
        watch->heads.on_stuck = on_stuck;
    }
    watch->user_count++;
    return watch;
}

void expiry_watch_close(struct expiry_watch *watch)
{
    if (watch != NULL && --watch->user_count == 0) {
        hash_table_remove(&watches, (uintptr_t)watch->heads.store, watch);
        stop_listening(watch);
    }
}
