/* Scans in a transaction: the stored rows, merged with the attempt's writes. */
#include "client/interactive/internal.h"

#include "base/min_max.h"
#include "base/mutant.h"
#include "client/scan/scan_pages.h"
#include "proto/row_sum.h"

#include <stdio.h>

enum {
    PAGE_BYTES_MIN = 128 * 1024,
    PAGES_IN_FLIGHT = 4,
    RENEWAL_CHECK_MS = 200,
    TTL_MARGIN_MS = 100,
    READ_AHEAD_BYTES = PAGES_IN_FLIGHT * PAGE_BYTES_MIN,
    RANGE_SHARD_BYTES = 256,   /* for its reservation in a shard, without the bounds */
    ROWS_PER_STEP = 16 * 1024, /* an event loop then gets a turn */
};

/* ---- rows ---- */

static struct bytes key_of(const struct skv_row *row)
{
    return bytes_of(row->key, row->key_size);
}

static int add_row(struct skv_tx *tx, struct skv_row row)
{
    int code = tx__charge(tx, TX_MEMORY_ROWS, 2 * sizeof(row) + row.key_size + row.value_size);
    if (code == SKV_OK) {
        uint8_t *copy = mem_alloc(row.key_size + row.value_size);
        row.key = memcpy(copy, row.key, row.key_size);
        row.value =
            row.value_size > 0 ? memcpy(copy + row.key_size, row.value, row.value_size) : NULL;
        ARRAY_PUSH(&tx->rows, row);
    }
    return code;
}

static void truncate_rows(struct skv_tx *tx, size_t count)
{
    while (tx->rows.count > count) {
        free((void *)tx->rows.items[--tx->rows.count].key);
    }
}

static void remove_marked_rows(struct skv_tx *tx)
{
    size_t kept = 0;
    for (size_t i = 0; i < tx->rows.count; i++) {
        if (tx->rows.items[i].code == SKV_OK) {
            tx->rows.items[kept++] = tx->rows.items[i];
        } else {
            free((void *)tx->rows.items[i].key);
        }
    }
    tx->rows.count = kept;
}

void tx__clear_rows(struct skv_tx *tx)
{
    truncate_rows(tx, 0);
    ARRAY_DEINIT(&tx->rows);
    tx__uncharge(tx, TX_MEMORY_ROWS);
}

const struct skv_row *skv_tx_row(struct skv_tx *tx, size_t index)
{
    return index < tx->rows.count && tx->failure == SKV_OK ? &tx->rows.items[index] : NULL;
}

/* ---- stored rows ---- */

static int limit_pages(struct skv_tx *tx, size_t page_bytes)
{
    uint32_t in_flight = page_bytes > READ_AHEAD_BYTES ? 1 : PAGES_IN_FLIGHT;
    tx->scanner.page_bytes = page_bytes;
    scan_limit_pages(tx->scanner.scan, (struct scan_page_limit){page_bytes, in_flight});
    tx__uncharge(tx, TX_MEMORY_PAGES);
    return tx__charge(tx, TX_MEMORY_PAGES, READ_AHEAD_BYTES + (in_flight + 1) * page_bytes);
}

static int open_scanner(struct skv_tx *tx, const struct tx_scan *scan, bool keys_only)
{
    const struct scan_range *bounds = &scan->range->bounds;
    const struct skv_scan_options options = {.size = sizeof(options),
                                             .from = bounds->from.data,
                                             .from_size = bounds->from.size,
                                             .to = bounds->before.data,
                                             .to_size = bounds->before.size,
                                             .tag = bounds->hashed.data,
                                             .tag_size = bounds->hashed.size,
                                             .limit = scan->limit,
                                             .bytes_max = READ_AHEAD_BYTES,
                                             .keys_only = keys_only,
                                             .backward = bounds->backward};
    tx->scanner.opened_ns = tx__now_ns(tx);
    int code = skv_scan_open(tx->client, &options, &tx->scanner.scan, tx->why, sizeof(tx->why));
    if (code != SKV_OK) {
        return code;
    }
    tx->scanner.checksum = 0;
    tx->scanner.generation = tx->reservation.generation;
    client_scan_notify(tx->scanner.scan, tx__wake, tx);
    return limit_pages(tx, PAGE_BYTES_MIN);
}

static int await_page(struct skv_tx *tx, int code)
{
    size_t largest = scan_largest_page_bytes(tx->scanner.scan);
    if (largest > tx->scanner.page_bytes) {
        return limit_pages(tx, largest + largest / 8);
    }
    bool may_pass =
        code == SKV_TIMEOUT || code == SKV_UNAVAILABLE || code == SKV_BUSY || code == SKV_SLOW_DOWN;
    return may_pass && tx__left_ms(tx) > 0
               ? tx__wait_until(tx, min_of(client_scan_wake_ns(tx->scanner.scan),
                                           tx__now_ns(tx) + RENEWAL_CHECK_MS * NS_PER_MS))
               : code;
}

/* A step. It renews the reservation meanwhile, and leaves the checksum in the scanner. */
static int read_rows(struct skv_tx *tx, const struct tx_scan *scan, bool keeps_rows)
{
    int code = tx->scanner.scan == NULL ? open_scanner(tx, scan, !keeps_rows || tx->read.keys_only)
                                        : tx__reserve(tx);
    for (size_t i = 0; code == SKV_OK && i < ROWS_PER_STEP; i++) {
        const struct skv_row *row = skv_scan_next(tx->scanner.scan, 0);
        if (row->code == SKV_OK) {
            tx->scanner.checksum += row_sum(key_of(row), row->version, BYTES_EMPTY);
            code = keeps_rows ? add_row(tx, *row) : SKV_OK;
        } else {
            code = row->outcome == SKV_DONE
                       ? SKV_NOT_FOUND
                       : await_page(tx, row->code == SKV_NOT_FOUND ? SKV_UNAVAILABLE : row->code);
        }
    }
    if (code == SKV_OK || code == SKV_PENDING) {
        return code == SKV_OK ? tx__wait_until(tx, 0) : code;
    }
    skv_scan_close(tx->scanner.scan);
    tx->scanner.scan = NULL;
    tx__uncharge(tx, TX_MEMORY_PAGES);
    return code == SKV_NOT_FOUND ? SKV_OK : code;
}

int tx__fetch_rows(struct skv_tx *tx)
{
    if (tx->scanner.scan == NULL) {
        tx__clear_rows(tx);
    }
    int code = read_rows(tx, &tx->read.scan, true);
    tx->read.scan.checksum = tx->scanner.checksum;
    tx->read.scan.generation = tx->scanner.generation;
    return code;
}

/* A key never expires early, so a row with a longer TTL is still alive. */
static void reread_expiring_rows(struct skv_tx *tx)
{
    uint64_t elapsed_ms = (tx__now_ns(tx) - tx->scanner.opened_ns) / NS_PER_MS;
    uint64_t horizon_ms = elapsed_ms + elapsed_ms / 8 + TTL_MARGIN_MS;
    for (size_t i = 0; i < tx->rows.count; i++) {
        struct skv_row *row = &tx->rows.items[i];
        if (row->ttl_ms != 0 && row->ttl_ms <= horizon_ms) {
            tx__add_call(tx, (struct tx_call){.op = SKV_TTL, .key = key_of(row), .subject = row});
        }
    }
}

/* If a round drops no row, the rows are the state at its start. Until then, or until the
 * deadline, rounds repeat. */
int tx__drop_expired_rows(struct skv_tx *tx)
{
    if (tx->round.calls.count == 0) {
        reread_expiring_rows(tx);
    }
    if (!tx__round_is_done(tx)) {
        return SKV_PENDING;
    }
    for (size_t i = 0; i < tx->round.calls.count; i++) {
        const struct tx_call *call = &tx->round.calls.items[i];
        struct skv_row *row = call->subject;
        if (call->result.outcome != SKV_DONE) {
            return call->result.code;
        }
        if (call->result.version != row->version) {
            row->code = SKV_NOT_FOUND;
            tx->read.scan.checksum -= row_sum(key_of(row), row->version, BYTES_EMPTY);
        }
    }
    tx__clear_round(tx);
    size_t count = tx->rows.count;
    remove_marked_rows(tx);
    if (tx->rows.count == count) {
        return SKV_OK;
    }
    return count == tx->read.scan.limit ? SKV_RETRY : tx__wait_until(tx, 0);
}

/* NULL: all were true under the current reservation. An open scanner keeps its scan. */
static struct tx_scan *next_unchecked(const struct skv_tx *tx)
{
    uint64_t generation =
        tx->scanner.scan != NULL ? tx->scanner.generation : tx->reservation.generation;
    for (size_t i = 0; i < tx->scans.count && !MUTANT(tx_ignores_phantoms); i++) {
        if (tx->scans.items[i].generation != generation) {
            return &tx->scans.items[i];
        }
    }
    return NULL;
}

int tx__check_scans(struct skv_tx *tx)
{
    for (struct tx_scan *scan = next_unchecked(tx); scan != NULL; scan = next_unchecked(tx)) {
        int code = read_rows(tx, scan, false);
        if (code != SKV_OK) {
            return code;
        }
        if (tx->scanner.checksum != scan->checksum) {
            return tx__conflict(tx, buf_view(&scan->range->bounds.from));
        }
        scan->generation = tx->scanner.generation;
    }
    return SKV_OK;
}

/* ---- the attempt's own writes ---- */

static bool is_written_in(const struct tx_key *key, const struct scan_range *bounds)
{
    const struct lock_span span = {.start = buf_view(&bounds->from),
                                   .end = buf_view(&bounds->before)};
    return key->writes.count > 0 && span_contains(&span, key->name) &&
           scan_range_has_tag(bounds, key->name);
}

static int ascending(const void *a, const void *b)
{
    return bytes_compare(key_of(a), key_of(b));
}

static int descending(const void *a, const void *b)
{
    return -ascending(a, b);
}

/* Marks the stored row, which may be NULL, as replaced. */
static int add_written_row(struct skv_tx *tx, const struct tx_key *key, struct skv_row *stored)
{
    struct bytes stored_value = BYTES_EMPTY;
    uint64_t ttl_ms = 0;
    if (stored != NULL) {
        stored_value = bytes_of(stored->value, stored->value_size);
        ttl_ms = stored->ttl_ms;
        stored->code = SKV_NOT_FOUND;
    }
    struct buf value = {0};
    int code = tx__apply_writes(tx, key, stored != NULL ? &stored_value : NULL,
                                tx->read.keys_only ? NULL : &value);
    if (code == SKV_OK) {
        code = add_row(
            tx, (struct skv_row){.key = key->name.data,
                                 .key_size = key->name.size,
                                 .value = value.data,
                                 .value_size = value.size,
                                 .ttl_ms = key->keeps_ttl && ttl_ms != 0 ? ttl_ms : key->ttl_ms});
    }
    buf_deinit(&value);
    return code == SKV_NOT_FOUND ? SKV_OK : code;
}

static int merge_writes(struct skv_tx *tx, const struct scan_range *bounds)
{
    int (*compare)(const void *, const void *) = bounds->backward ? descending : ascending;
    size_t stored_count = tx->rows.count;
    for (size_t i = 0; i < hash_table_count(&tx->keys); i++) {
        const struct tx_key *key = hash_table_at(&tx->keys, i);
        if (!is_written_in(key, bounds)) {
            continue;
        }
        const struct skv_row wanted = {.key = key->name.data, .key_size = key->name.size};
        int code = add_written_row(tx, key,
                                   stored_count > 0 ? bsearch(&wanted, tx->rows.items, stored_count,
                                                              sizeof(wanted), compare)
                                                    : NULL);
        if (code != SKV_OK) {
            return code;
        }
    }
    if (tx->rows.count > stored_count) {
        qsort(tx->rows.items, tx->rows.count, sizeof(struct skv_row), compare);
    }
    remove_marked_rows(tx);
    return SKV_OK;
}

/* ---- the call ---- */

static bool are_equal(const struct scan_range *a, const struct scan_range *b)
{
    return a->backward == b->backward && bytes_equal(buf_view(&a->from), buf_view(&b->from)) &&
           bytes_equal(buf_view(&a->before), buf_view(&b->before)) &&
           bytes_equal(buf_view(&a->hashed), buf_view(&b->hashed));
}

/* Finds or adds the range. *out stays NULL if it is empty. */
static int range_of(struct skv_tx *tx, const struct skv_scan_options *options,
                    struct tx_range **out)
{
    struct tx_range range = {0};
    int code = client_code(scan_range_init(&range.bounds, options, tx->why, sizeof(tx->why)));
    for (size_t i = 0; i < tx->ranges.count && code == SKV_OK; i++) {
        *out = are_equal(&tx->ranges.items[i]->bounds, &range.bounds) ? tx->ranges.items[i] : *out;
    }
    if (code != SKV_OK || *out != NULL || range.bounds.empty) {
        scan_range_deinit(&range.bounds);
        return code;
    }
    *out = mem_dup(&range, sizeof(range));
    ARRAY_PUSH(&tx->ranges, *out);
    size_t shard_bytes =
        RANGE_SHARD_BYTES + 3 * (range.bounds.from.size + range.bounds.before.size);
    return tx__charge(tx, TX_MEMORY_KEYS,
                      range.bounds.after.capacity +
                          shard_bytes * tx__shard_count(tx, &range.bounds));
}

static int request_scan(struct skv_tx *tx, const struct skv_scan_options *options)
{
    tx__clear_read(tx);
    tx__clear_rows(tx);
    if (options->cursor != NULL) {
        (void)snprintf(
            tx->why, sizeof(tx->why),
            "a scan in a transaction takes no cursor; start it after the last key instead");
        return SKV_INVALID;
    }
    struct tx_scan *scan = &tx->read.scan;
    int code = range_of(tx, options, &scan->range);
    if (code != SKV_OK || scan->range == NULL) {
        return code;
    }
    scan->limit = min_of(options->limit, SKV_TX_BYTES_MAX);
    for (size_t i = 0; i < hash_table_count(&tx->keys) && scan->limit != 0; i++) {
        const struct tx_key *key = hash_table_at(&tx->keys, i);
        scan->limit += is_written_in(key, &scan->range->bounds) &&
                       tx__apply_writes(tx, key, NULL, NULL) == SKV_NOT_FOUND;
    }
    tx__want_range(tx, scan->range, SPAN_SCAN);
    if (!tx->is_pessimistic) {
        tx__join_queue(tx, tx__hash(buf_view(&scan->range->bounds.from)), false);
    }
    tx->read.keys_only = options->keys_only != 0;
    tx->read.phase = READ_QUEUE;
    return tx__charge(tx, TX_MEMORY_ATTEMPT, sizeof(*scan));
}

/* A reservation does not stop expiry, so rows with a TTL count as single reads too. */
static int record_scan(struct skv_tx *tx)
{
    for (size_t i = 0; i < tx->rows.count; i++) {
        struct tx_key *key = NULL;
        int code =
            tx->rows.items[i].ttl_ms != 0 ? tx__key(tx, key_of(&tx->rows.items[i]), &key) : SKV_OK;
        if (code != SKV_OK) {
            return code;
        }
        if (key != NULL) {
            tx__mark_read(tx, key, tx->rows.items[i].version);
        }
    }
    ARRAY_PUSH(&tx->scans, tx->read.scan);
    return merge_writes(tx, &tx->read.scan.range->bounds);
}

int skv_tx_scan(struct skv_tx *tx, const struct skv_scan_options *options, size_t *count)
{
    *count = 0;
    int code = tx__check(tx);
    if (code != SKV_OK) {
        return code;
    }
    struct skv_scan_options taken;
    code = client_code(scan_options_take(options, &taken, tx->why, sizeof(tx->why)));
    code = code == SKV_OK && tx->read.phase == READ_IDLE ? request_scan(tx, &taken) : code;
    code = code != SKV_OK ? code : tx__run(tx, tx__read);
    if (code == SKV_OK && tx->read.scan.range != NULL) {
        code = record_scan(tx);
        truncate_rows(tx, taken.limit != 0 ? taken.limit : SIZE_MAX);
        *count = code == SKV_OK ? tx->rows.count : 0;
    }
    return tx__note(tx, code);
}
