/* Deletes the rows that a compaction has made garbage. The deletions are part of ordinary commits, and
 * the head records their progress, so any gateway can continue them.
 *
 * Garbage stays for a few ticks, so that running reads can finish and other gateways need no reload.
 * Only a write that waits for space ends that delay.
 *
 * A server reads each row that it deletes, usually from its disk, and later writes wait for that. So a
 * commit deletes few rows unless the writes need more, and a large value counts as several rows. */
#include "gateway/etcd/log/batch.h"

#include "base/min_max.h"

enum {
    ROWS_MIN = 32,     /* so many do not delay a write noticeably */
    DEBT_PER_STEP = 2, /* the sweep must be faster than the writes */
    /* A slow commit collects more writes. If the next one paid all their debt, it would be slower. */
    DEBT_COMMITS = 16,
    DEBT_MAX = DEBT_COMMITS * TXN_STEPS_MAX,
    ROW_BYTES = 16 * 1024,
    FORGET_RECORDS = 512,
    POLL_MS = 50,
    AWAIT_MS_MAX = 60 * 1000,
};

struct tally {
    size_t rows, rows_max;
};

static bool count_record(void *context, const struct etcd_record *record)
{
    struct tally *tally = context;
    tally->rows +=
        record->value_size > 0 ? 2 + min_of(record->value_size / ROW_BYTES, ROWS_MIN / 2) : 1;
    return tally->rows <= tally->rows_max;
}

/* It stops counting above `rows_max`. */
static size_t count_rows(const struct etcd_keyspace *keyspace, struct etcd_sweep_limit limit,
                         size_t rows_max)
{
    struct tally tally = {0, rows_max};
    etcd_index_garbage(keyspace->index, limit.compacted, limit.position, count_record, &tally);
    return tally.rows;
}

static struct etcd_sweep_limit limit_of(const struct etcd_keyspace *keyspace)
{
    struct etcd_sweep_limit limit = keyspace->sweep_limits[0];
    if (limit.compacted < keyspace->head.swept_revision) {
        limit.compacted = keyspace->head.swept_revision;
    }
    return limit;
}

void etcd_sweep_tick(struct etcd_keyspace *keyspace)
{
    struct etcd_sweep_limit *limits = keyspace->sweep_limits;
    memmove(limits, limits + 1, (ETCD_SWEEP_DELAY_TICKS - 1) * sizeof(*limits));
    limits[ETCD_SWEEP_DELAY_TICKS - 1] =
        (struct etcd_sweep_limit){keyspace->head.compacted, keyspace->head.position};
    keyspace->has_noted_full = false;
}

static enum etcd_error add_empty_revision(void *unused, struct etcd_batch *batch)
{
    (void)unused;
    if (etcd_index_is_implied(batch->keyspace->index, batch->head.revision)) {
        etcd_batch_raise(batch, batch->head.revision + 1);
    }
    return ETCD_OK;
}

void etcd_sweep_note_full(struct etcd_keyspace *keyspace)
{
    keyspace->sweep_debt = DEBT_MAX;
    /* Only a compaction above implied deletes frees their keys, and no put can create that revision. */
    if (!keyspace->has_noted_full &&
        etcd_index_is_implied(keyspace->index, keyspace->head.revision)) {
        keyspace->has_noted_full = true;
        etcd_write_start(keyspace, &(struct etcd_write){.evaluate = add_empty_revision,
                                                        .done = etcd_log__ignore});
    }
}

bool etcd_sweep_is_due(const struct etcd_keyspace *keyspace)
{
    return count_rows(keyspace, limit_of(keyspace), 0) > 0;
}

bool etcd_sweep_is_pending(const struct etcd_keyspace *keyspace)
{
    const struct etcd_sweep_limit limit = {keyspace->head.compacted, keyspace->head.position};
    return count_rows(keyspace, limit, 0) > 0;
}

static struct etcd_sweep_limit history_limit(const struct etcd_keyspace *keyspace)
{
    int64_t compacted = keyspace->head.compacted;
    return (struct etcd_sweep_limit){compacted,
                                     etcd_index_position_of(keyspace->index, compacted + 1)};
}

bool etcd_sweep_has_history(const struct etcd_keyspace *keyspace)
{
    return count_rows(keyspace, history_limit(keyspace), 0) > 0;
}

void etcd_sweep_hurry(struct etcd_keyspace *keyspace)
{
    const struct etcd_sweep_limit limit = history_limit(keyspace);
    for (size_t i = 0; i < ETCD_SWEEP_DELAY_TICKS; i++) {
        keyspace->sweep_limits[i].compacted = limit.compacted;
        keyspace->sweep_limits[i].position =
            max_of(keyspace->sweep_limits[i].position, limit.position);
    }
}

enum etcd_error etcd_keyspace_await_sweep(struct etcd_keyspace *keyspace)
{
    uint64_t deadline_ms = loop_monotonic_ms() + AWAIT_MS_MAX;
    enum etcd_error error = etcd_keyspace_await_sync(keyspace);
    const struct etcd_sweep_limit limit = {keyspace->head.compacted, keyspace->head.position};
    while (error == ETCD_OK && count_rows(keyspace, limit, 0) > 0) {
        fiber_sleep_ms(POLL_MS);
        error = loop_monotonic_ms() < deadline_ms ? etcd_keyspace_health(keyspace) : ETCD_TIMEOUT;
    }
    return error;
}

bool etcd_sweep_is_behind(const struct etcd_keyspace *keyspace)
{
    return keyspace->sweep_debt >= DEBT_MAX && etcd_sweep_is_due(keyspace);
}

/* Bisects for a position whose garbage nearly fills `rows_max`. */
static struct etcd_sweep_limit fit(const struct etcd_keyspace *keyspace, size_t rows_max)
{
    struct etcd_sweep_limit limit = limit_of(keyspace);
    uint64_t low = 0;
    for (uint64_t high = limit.position; low < high; limit.position = high - (high - low) / 2) {
        size_t rows = count_rows(keyspace, limit, rows_max);
        if (rows > rows_max) {
            high = limit.position - 1;
        } else if (rows < rows_max / 4 * 3) {
            low = limit.position;
        } else {
            break;
        }
    }
    return limit;
}

static bool delete_rows(void *batch, const struct etcd_record *record)
{
    etcd_batch__step(batch, TXN_DELETE, ETCD_ROW_RECORD, record->position, BYTES_EMPTY);
    if (record->value_size > 0) {
        etcd_batch__step(batch, TXN_DELETE, ETCD_ROW_VALUE, record->position, BYTES_EMPTY);
    }
    return true;
}

void etcd_sweep_add(struct etcd_batch *batch)
{
    struct etcd_keyspace *keyspace = batch->keyspace;
    if (!etcd_sweep_is_due(keyspace)) {
        keyspace->sweep_debt = 0;
        return;
    }
    size_t used = batch->steps.count;
    keyspace->sweep_debt += DEBT_PER_STEP * min_of(used + batch->bytes / ROW_BYTES, TXN_STEPS_MAX);
    if (used + ROWS_MIN >= TXN_STEPS_MAX) {
        return;
    }
    size_t wanted = keyspace->parked.count > 0
                        ? TXN_STEPS_MAX
                        : max_of(keyspace->sweep_debt / DEBT_COMMITS, ROWS_MIN);
    struct etcd_sweep_limit limit = fit(keyspace, min_of(wanted, TXN_STEPS_MAX - 1 - used));
    etcd_index_garbage(keyspace->index, limit.compacted, limit.position, delete_rows, batch);
    batch->head.swept_revision = limit.compacted;
    batch->head.swept = limit.position;
    keyspace->sweep_debt -= min_of(keyspace->sweep_debt, count_rows(keyspace, limit, wanted));
}

struct positions {
    size_t count;
    uint64_t items[FORGET_RECORDS];
};

static bool list_position(void *context, const struct etcd_record *record)
{
    struct positions *positions = context;
    positions->items[positions->count++] = record->position;
    return positions->count < FORGET_RECORDS;
}

void etcd_sweep_forget(struct etcd_keyspace *keyspace)
{
    for (;;) {
        struct positions swept;
        swept.count = 0;
        etcd_index_garbage(keyspace->index, keyspace->head.swept_revision, keyspace->head.swept,
                           list_position, &swept);
        if (swept.count == 0) {
            return;
        }
        uint64_t history_bytes = etcd_index_history_bytes(keyspace->index);
        for (size_t i = 0; i < swept.count; i++) {
            etcd_index_drop(keyspace->index, swept.items[i]);
            etcd_cache_remove(etcd_log__cache_key(keyspace, ETCD_ROW_VALUE, swept.items[i]));
        }
        if (etcd_index_history_bytes(keyspace->index) < history_bytes) {
            keyspace->retention.freed_ms = loop_monotonic_ms();
        }
        etcd_log__charge_index(keyspace);
        fiber_yield_if_due();
    }
}
