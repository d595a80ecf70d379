/* Scans a prefix, resolves its intents, and finds its unreachable pages. */
#include "gateway/redis/storage/sweeper/internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/sweeper/candidates.h"

enum {
    CHUNK_ROWS = 1024,
    SCAN_BUFFER_BYTES = 4 * 1024 * 1024,
    CANDIDATES_MAX = 256 * 1024, /* a key with more pages is checked in parts */
    PAUSE_FACTOR = 4,            /* a throttled sweep pauses this many times as long as it works */
    PAUSE_MS_MAX = 1000,
    WARNING_INTERVAL_MS = 10000,
};

METRIC(redis_sweep_failures_count, COUNTER, "failed scans, checks and deletions of the sweeper")
METRIC(redis_sweep_scanned_rows_count, COUNTER, "row keys that the sweeper listed")

struct chunk {
    struct skv_scan *scan;
    uint32_t timeout_ms;
    int code;        /* SKV_NOT_FOUND: it is the last one */
    struct buf rows; /* for each row: sized key, varint TTL */
};

static void report_failure(const char *why)
{
    static uint64_t logged_ms;
    metric_add(&redis_sweep_failures_count, 1);
    if (log_rate_limit(&logged_ms, loop_monotonic_ms(), WARNING_INTERVAL_MS)) {
        /* A quoted key stays out of the log. */
        log_event(LOG_WARN, "redis.sweep_failed", "why=\"%.*s\"", (int)strcspn(why, "'\""), why);
    }
}

int sweeper__check(const struct tx_result *result)
{
    if (result->code != SKV_OK) { /* every tx_abort has the same code */
        report_failure(result->code == SKV_INVALID ? result->error : skv_code_text(result->code));
    }
    return result->code;
}

static bool succeeded(struct sweep *sweep, int code)
{
    if (code != SKV_OK) {
        sweep->code = code;
        report_failure(skv_code_text(code));
    }
    return code == SKV_OK;
}

static bool drop_reachable_pages(struct sweep *sweep, struct candidates *key)
{
    int code = candidates_drop_reachable(key, sweep->store);
    bool read = code == SKV_OK;
    sweep->code = read ? sweep->code : code;
    sweep->has_live_pages |= key->head_has_pages;
    sweep->expire_at_ms = key->expire_at_ms;
    if (read && key->first_field_ms != 0) {
        sweeper__found_fields(sweep, buf_view(&key->head), key->first_field_ms);
    }
    return read;
}

/* This read of the head only keeps the pages in use out of the queue. The read that matters comes with
 * the deletion. */
static void check_pages(struct sweep *sweep, struct candidates *key)
{
    size_t count = key->pages.count > 0 && drop_reachable_pages(sweep, key) ? key->pages.count : 0;
    struct buf row = {0};
    for (size_t i = 0; i < count; i++) {
        buf_clear(&row);
        layout_auxiliary(&row, buf_view(&key->head), ROW_PAGE, key->pages.items[i].id);
        fiber_work(FIBER_ITEM_WORK + row.size);
        sweeper__delete_patiently(sweep->store, buf_view(&row));
    }
    buf_deinit(&row);
    sweep->garbage_count += count;
    key->pages.count = 0;
}

static void move_to_key(struct sweep *sweep, struct candidates *key, const struct row_name *name)
{
    if (bytes_equal(buf_view(&key->head), name->head) && key->pages.count < CANDIDATES_MAX) {
        return;
    }
    check_pages(sweep, key);
    candidates_reset(key, name);
}

static void visit_row(struct sweep *sweep, struct candidates *key, struct bytes row_key,
                      uint64_t ttl_ms)
{
    struct row_name name;
    if (!layout_parse(row_key, &name)) {
        return;
    }
    if (name.kind == ROW_PAGE) {
        move_to_key(sweep, key, &name);
        candidates_add(key, name.id);
    } else if (name.kind == ROW_HEAD && layout_is_marked(ttl_ms)) {
        move_to_key(sweep, key, &name);
        (void)drop_reachable_pages(sweep, key); /* reading the head resolves an intent */
    }
}

/* Runs on a pool thread. */
static void read_chunk(void *context)
{
    struct chunk *chunk = context;
    buf_clear(&chunk->rows);
    for (size_t i = 0; i < CHUNK_ROWS; i++) {
        const struct skv_row *row = skv_scan_next(chunk->scan, chunk->timeout_ms);
        chunk->code = row->code;
        if (row->code != SKV_OK) {
            return;
        }
        put_sized(&chunk->rows, bytes_of(row->key, row->key_size));
        put_varint(&chunk->rows, row->ttl_ms);
        metric_add(&redis_sweep_scanned_rows_count, 1);
    }
}

static struct chunk open_scan(struct store *store, struct bytes prefix)
{
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .prefix = prefix.data,
                                             .prefix_size = prefix.size,
                                             .bytes_max = SCAN_BUFFER_BYTES,
                                             .keys_only = 1};
    struct chunk chunk = {.timeout_ms = store_timeout_ms(store)};
    char why[SKV_ERROR_TEXT_BYTES];
    chunk.code = skv_scan_open(store_client(store), &options, &chunk.scan, why, sizeof(why));
    return chunk;
}

static void throttle(uint64_t started_ms)
{
    uint64_t pause_ms = (loop_monotonic_ms() - started_ms + 1) * PAUSE_FACTOR;
    fiber_sleep_ms(pause_ms < PAUSE_MS_MAX ? pause_ms : PAUSE_MS_MAX);
}

int sweeper__list(struct store *store, struct bytes prefix,
                  bool (*take)(void *context, struct bytes rows), void *context)
{
    struct chunk chunk = open_scan(store, prefix);
    for (bool continues = chunk.code == SKV_OK; continues;) {
        uint64_t started_ms = loop_monotonic_ms();
        fiber_offload(read_chunk, &chunk);
        bool retries = store_is_outage(chunk.code) || chunk.code == SKV_SLOW_DOWN;
        continues = take(context, buf_view(&chunk.rows)) && (chunk.code == SKV_OK || retries);
        if (retries) {
            fiber_sleep_ms(PAUSE_MS_MAX);
        } else if (continues) {
            throttle(started_ms);
        }
    }
    skv_scan_close(chunk.scan);
    buf_deinit(&chunk.rows);
    return chunk.code == SKV_NOT_FOUND ? SKV_OK : chunk.code;
}

static void sweep_chunk(struct sweep *sweep, struct candidates *key, struct chunk *chunk)
{
    uint64_t started_ms = loop_monotonic_ms();
    fiber_offload(read_chunk, chunk);
    if (sweep->throttled) {
        sweeper__check_deadlines(sweep, buf_view(&chunk->rows), started_ms);
    }
    for (struct reader rows = reader_of(buf_view(&chunk->rows)); reader_left(&rows) > 0;) {
        struct bytes row_key = get_sized(&rows, SIZE_MAX);
        visit_row(sweep, key, row_key, get_varint(&rows));
    }
    if (sweep->throttled && chunk->code == SKV_OK) {
        throttle(started_ms);
    }
}

bool sweeper__sweep(struct sweep *sweep, struct bytes prefix)
{
    struct candidates key = {0};
    struct chunk chunk = open_scan(sweep->store, prefix);
    while (chunk.code == SKV_OK) {
        sweep_chunk(sweep, &key, &chunk);
    }
    skv_scan_close(chunk.scan);
    bool complete = succeeded(sweep, chunk.code == SKV_NOT_FOUND ? SKV_OK : chunk.code);
    if (complete) {
        check_pages(sweep, &key);
    }
    buf_deinit(&chunk.rows);
    candidates_deinit(&key);
    return complete;
}
