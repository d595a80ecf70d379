/* The cut-over marks the databases as releasing, and the gateway rewrites their held heads in
 * the background. If it exits, the next sweep of any gateway finishes that work.
 *
 * A run without --follow marks the databases as resumable, and the next run removes those marks.
 * Any of these ends holds, and makes the next run copy everything:
 * - A client writes. The import's gateway releases all databases if it still runs; any gateway
 *   releases the written database in its next sweep.
 * - A held key expires while a subscriber or BCAST client may read it. That key is released. */
#include "gateway/redis/import/target/release.h"

#include "base/log.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/commands/keys/listing.h"
#include "gateway/redis/import/target/lane.h"
#include "gateway/redis/storage/hold.h"
#include "gateway/redis/storage/import_mark.h"
#include "gateway/redis/storage/key_counts.h"
#include "gateway/redis/storage/layout.h"

#include <stdlib.h>

enum { PAGE_ROWS = 400, POLL_MS = 1000, FAILURES_MAX = 10 };

struct release {
    uint32_t db;
    size_t page_rows;
    bool is_marked;
    struct key_position position;
    struct key_listing listing; /* of the current run */
};

struct waiter {
    struct store *store;
    struct buf stamp;
    struct fiber *caller; /* waits for the first marks */
    uint64_t positions;   /* to wait for a change of; 0: none */
};

static const struct waiter *current;

/* 0: they are unknown. */
static uint64_t sum_positions(struct store *store)
{
    const struct key_count_query query = {.databases = REDIS_ALL_DATABASES, .positions_only = true};
    struct key_counts counts;
    if (key_counts_fetch(store, query, store_timeout_ms(store), &counts) != SKV_OK) {
        return 0;
    }
    uint64_t sum = 1;
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        sum = sum * 31 + counts.databases[db].position;
    }
    return sum;
}

static void read_mark(struct tx *tx, void *context)
{
    struct release *release = context;
    enum import_mark mark = tx_read_import_mark(tx, release->db);
    release->is_marked = mark == IMPORT_MARK_RELEASING ||
                         (mark == IMPORT_MARK_RESUMABLE && import_mark_has_seen_write(release->db));
}

/* A new import replaces the mark before it writes. So if the mark is still there after the heads have
 * been read, none of their holds is that import's. */
static void release_page(struct tx *tx, void *context)
{
    struct release *release = context;
    struct key_listing *listing = &release->listing;
    *listing = (struct key_listing){.db = release->db,
                                    .pattern = bytes_of_string("*"),
                                    .with_overdue = true,
                                    .position = release->position};
    tx_read_as_stored(tx);
    (void)key_listing_next(tx, listing, release->page_rows);
    for (size_t i = 0; i < listing->count; i++) {
        if (listing->keys[i].has_ttl) {
            tx_prefetch(tx, listing->db, listing->keys[i].key);
        }
    }
    for (size_t i = 0; i < listing->count; i++) {
        if (listing->keys[i].has_ttl) {
            tx_release_hold(tx, listing->db, listing->keys[i].key);
        }
    }
    release->is_marked = tx_may_release(tx, release->db);
    if (!release->is_marked) {
        tx_abort(tx, "ERR the release has ended");
    }
}

static void remove_mark(struct tx *tx, void *db)
{
    tx_finish_release(tx, *(uint32_t *)db);
}

void release_database(struct store *store, uint32_t db)
{
    struct release release = {.db = db};
    struct tx_result result;
    tx_run(store, read_mark, &release, &result);
    for (unsigned failure_count = 0; release.is_marked;) {
        uint64_t started_ms = loop_monotonic_ms();
        release.page_rows = ((size_t)PAGE_ROWS >> failure_count) + 1;
        tx_run(store, release_page, &release, &result);
        if (result.code == SKV_OK && release.listing.finished) {
            tx_run(store, remove_mark, &db, &result);
            log_event(LOG_INFO, "redis.import_released", "db=%u", db);
            return;
        }
        if (result.code == SKV_OK) {
            failure_count = 0;
            release.position = release.listing.position;
            fiber_sleep_ms(loop_monotonic_ms() - started_ms); /* yields to the applications */
        } else if (result.code == SKV_DENIED || ++failure_count == FAILURES_MAX) {
            log_event(LOG_WARN, "redis.import_release_failed", "why=\"%s\"",
                      skv_code_text(result.code));
            return;
        } else {
            fiber_sleep_ms(POLL_MS);
        }
    }
}

static void release_all(void *store)
{
    for (uint32_t db = 0; db < LAYOUT_DATABASES; db++) {
        release_database(store, db);
    }
    store_unref(store);
}

void release_start(struct store *store)
{
    fiber_start_for(store_account(store), release_all, store_ref(store));
}

static void set_marks(struct tx *tx, void *context)
{
    const struct waiter *waiter = context;
    struct stored_lane lane = stored_lane_get(tx, 0);
    stored_lane_require(&lane, buf_view(&waiter->stamp));
    lane.checkpoint = BYTES_EMPTY;
    stored_lane_put(&lane);
    tx_set_import_marks(tx, IMPORT_MARK_RELEASING);
}

static void set_resumable(struct tx *tx, void *context)
{
    const struct waiter *waiter = context;
    struct stored_lane lane = stored_lane_get(tx, 0);
    stored_lane_require(&lane, buf_view(&waiter->stamp));
    if (tx_read_import_mark(tx, 0) != IMPORT_MARK_RESUMABLE) { /* the caller may run again */
        stored_lane_put(&lane);
        tx_set_import_marks(tx, IMPORT_MARK_RESUMABLE);
    }
}

static void await_write(void *context)
{
    struct waiter *waiter = context;
    struct tx_result result;
    tx_run(waiter->store, set_resumable, waiter,
           &result); /* a full quota must not fail the import */
    fiber_wake(waiter->caller);
    result.code = SKV_TIMEOUT;
    for (unsigned i = 0; i < HOLD_MS / POLL_MS && waiter == current; i++) {
        if (waiter->positions == 0 || sum_positions(waiter->store) != waiter->positions) {
            tx_run(waiter->store, set_marks, waiter, &result);
        }
        if (!store_is_outage(result.code)) {
            break;
        }
        fiber_sleep_ms(POLL_MS);
    }
    if (result.code == SKV_OK) {
        release_start(waiter->store);
    }
    current = current == waiter ? NULL : current;
    store_unref(waiter->store);
    buf_deinit(&waiter->stamp);
    free(waiter);
}

void release_after_write(struct store *store, struct bytes stamp)
{
    uint64_t positions = sum_positions(store);
    struct waiter *waiter = mem_calloc(1, sizeof(*waiter));
    waiter->store = store_ref(store);
    waiter->positions = positions;
    buf_append_bytes(&waiter->stamp, stamp);
    waiter->caller = fiber_current();
    current = waiter;
    fiber_start_for(store_account(store), await_write, waiter);
    fiber_suspend();
}
