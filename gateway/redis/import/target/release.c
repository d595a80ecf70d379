#include "gateway/redis/import/target/release.h"

#include "base/log.h"
#include "gateway/redis/commands/keys/listing.h"
#include "gateway/redis/import/target/lane.h"
#include "gateway/redis/runtime/fiber.h"
#include "gateway/redis/runtime/loop.h"
#include "gateway/redis/storage/hold.h"
#include "gateway/redis/storage/key_counts.h"
#include "gateway/redis/storage/layout.h"

#include <stdlib.h>

enum { PAGE_ROWS = 400, POLL_MS = 1000, FAILURES_MAX = 600 };

struct release {
    struct store *store;
    struct buf stamp;
    uint64_t positions; /* to wait for a change of; 0: none */
    uint32_t db;
    size_t page_rows;
    struct key_position position;
    struct key_listing listing; /* of the current run */
};

static const struct release *current;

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
    struct stored_lane lane = stored_lane_get(tx, 0);
    stored_lane_require(&lane, buf_view(&release->stamp));
    for (size_t i = 0; i < listing->count; i++) {
        if (listing->keys[i].has_ttl) {
            tx_release_hold(tx, listing->db, listing->keys[i].key);
        }
    }
    if (tx_changed_count(tx) > 0) {
        stored_lane_put(&lane);
    }
}

static void release_all(struct release *release)
{
    unsigned failure_count = 0;
    while (release == current && release->db < LAYOUT_DATABASES) {
        uint64_t started_ms = loop_monotonic_ms();
        struct tx_result result;
        release->page_rows = PAGE_ROWS / (1 + failure_count) + 1;
        tx_run(release->store, release_page, release, &result);
        if (result.code == SKV_OK) {
            bool finished = release->listing.finished;
            failure_count = 0;
            release->db += finished;
            release->position = finished ? (struct key_position){0} : release->listing.position;
            fiber_sleep_ms(loop_monotonic_ms() -
                           started_ms); /* the applications have just started */
        } else if (bytes_has_prefix(bytes_of_string(result.error),
                                    bytes_of_string(IMPORT_FENCED))) {
            return;
        } else if (result.code == SKV_DENIED || ++failure_count == FAILURES_MAX) {
            log_event(LOG_WARN, "redis.import_release_failed", "why=\"%s\"",
                      skv_code_text(result.code));
            return;
        } else {
            fiber_sleep_ms(POLL_MS);
        }
    }
    if (release == current) {
        log_event(LOG_INFO, "redis.import_released", "databases=%u", release->db);
    }
}

static void run_release(void *context)
{
    struct release *release = context;
    for (unsigned i = 0; i < HOLD_MS / POLL_MS && release == current && release->positions != 0 &&
                         sum_positions(release->store) == release->positions;
         i++) {
        fiber_sleep_ms(POLL_MS);
    }
    release_all(release);
    current = current == release ? NULL : current;
    store_unref(release->store);
    buf_deinit(&release->stamp);
    free(release);
}

void release_start(struct store *store, struct bytes stamp, bool waits)
{
    uint64_t positions = waits ? sum_positions(store) : 0;
    struct release *release = mem_calloc(1, sizeof(*release));
    release->store = store_ref(store);
    release->positions = positions;
    buf_append_bytes(&release->stamp, stamp);
    current = release;
    fiber_start_for(store_account(store), run_release, release);
}
