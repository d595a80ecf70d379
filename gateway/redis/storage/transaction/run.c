/* Runs a body until it commits or fails. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/codec.h"
#include "base/log.h"
#include "base/metrics.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/cluster_time.h"

#include <stdarg.h>
#include <stdio.h>

enum { WAIT_MS_MAX = 100, WAIT_DIVISOR = 4 };

METRIC(redis_transaction_count, COUNTER, "transactions, each of which runs one or more commands")
METRIC(redis_retry_count, COUNTER, "transactions that ran again because of a conflict")

bool tx_try(struct tx *tx, tx_body_fn body, void *context)
{
    jmp_buf catcher;
    jmp_buf *outer = tx->catcher;
    tx->catcher = &catcher;
    if (setjmp(catcher) != 0) {
        tx->catcher = outer;
        return false;
    }
    body(tx, context);
    tx->catcher = outer;
    return true;
}

void tx_rethrow(struct tx *tx)
{
    longjmp(*tx->catcher, 1);
}

static _Noreturn void fail(struct tx *tx, enum skv_outcome outcome, int code)
{
    tx->retry = false;
    tx->result->outcome = outcome;
    tx->result->code = code;
    tx_rethrow(tx);
}

void tx_abort(struct tx *tx, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(tx->result->error, sizeof(tx->result->error), format, arguments);
    va_end(arguments);
    fail(tx, SKV_NOT_DONE, SKV_INVALID);
}

void tx_fail(struct tx *tx, enum skv_outcome outcome, int code)
{
    store_error_text(tx->store, code, tx->result->error);
    bool is_locked =
        outcome == SKV_NOT_DONE && code == SKV_BUSY && tx__lock_wait(tx) == LOCK_WAIT_SHORT;
    fail(tx, outcome, is_locked ? STORE_KEY_LOCKED : code);
}

void tx__corrupt(struct tx_entry *entry)
{
    static uint64_t logged_ms;
    if (log_rate_limit(&logged_ms, loop_monotonic_ms(), 1000)) {
        log_event(LOG_ERROR, "redis.corrupt_value", "db=%u", entry->object.db);
    }
    tx_abort(
        entry->tx,
        "ERR the value of '%.*s' is corrupt, or was not written by this version of the gateway; "
        "restore it, or replace it with SET",
        (int)(entry->object.key.size < 128 ? entry->object.key.size : 128),
        (const char *)entry->object.key.data);
}

static void check_deadline(struct tx *tx)
{
    if (loop_monotonic_ms() >= tx->retries->deadline_ms) {
        (void)snprintf(
            tx->result->error, sizeof(tx->result->error),
            "TRYAGAIN the command was not executed: other clients kept changing its keys");
        fail(tx, SKV_NOT_DONE, SKV_BUSY);
    }
}

void tx_retry(struct tx *tx)
{
    check_deadline(tx);
    tx->retry = true;
    tx_rethrow(tx);
}

void tx__wait(struct tx *tx, uint64_t since_ms)
{
    check_deadline(tx);
    uint64_t wait_ms = (loop_monotonic_ms() - since_ms) / WAIT_DIVISOR;
    fiber_sleep_ms(wait_ms < WAIT_MS_MAX ? wait_ms : WAIT_MS_MAX);
}

struct store *tx_store(const struct tx *tx)
{
    return tx->store;
}

bool tx_uses_cluster(const struct tx *tx)
{
    return tx->reads.count + tx->changes.count + tx->rows.count > 0;
}

int64_t tx_now_ms(struct tx *tx)
{
    if (tx->now_ms == 0) {
        tx->now_ms = cluster_time_ms();
    }
    return tx->now_ms;
}

void tx_mark_shared(struct tx *tx)
{
    tx->is_shared = true;
}

enum lock_wait tx__lock_wait(const struct tx *tx)
{
    return tx->is_shared && tx->entries.count + tx->rows.count > 1 ? LOCK_WAIT_SHORT
                                                                   : LOCK_WAIT_FULL;
}

int tx__run_commands(struct tx *tx, const struct skv_command *commands, size_t count,
                     struct skv_result *results)
{
    return store_run_with(tx->store, commands, count, results, NULL, tx__lock_wait(tx));
}

void tx_expect_writes(struct tx *tx)
{
    tx->expects_writes = true;
}

void tx_observe_rows(struct tx *tx, tx_observer_fn observer, void *context)
{
    tx->observer = observer;
    tx->observer_context = context;
}

void tx__observe(struct tx *tx, struct bytes row_key)
{
    if (tx->observer != NULL) {
        tx->observer(tx->observer_context, row_key);
    }
}

void tx_read_as_stored(struct tx *tx)
{
    tx->reads_as_stored = true;
}

/* The next run reads all these keys at once, which shortens its window for conflicts. */
static void remember_reads(struct tx *tx)
{
    buf_clear(&tx->retries->reads);
    for (size_t i = 0; i < tx->reads.count; i++) {
        const struct object *object = tx->reads.items[i];
        fiber_work(FIBER_ITEM_WORK + object->key.size);
        put_varint(&tx->retries->reads, object->db);
        put_sized(&tx->retries->reads, object->key);
    }
}

struct body {
    tx_body_fn run;
    void *context;
};

static void run_and_commit(struct tx *tx, void *context)
{
    const struct body *body = context;
    struct reader reader = reader_of(buf_view(&tx->retries->reads));
    while (reader_left(&reader) > 0) {
        uint32_t db = (uint32_t)get_varint(&reader);
        tx_prefetch(tx, db, get_sized(&reader, LAYOUT_KEY_BYTES_MAX));
    }
    body->run(tx, body->context);
    tx__commit(tx);
    if (tx->retries->ticket != 0) {
        (void)tx_try(tx, tx__drop_claims, NULL);
    }
}

void tx_run(struct store *store, tx_body_fn body, void *context, struct tx_result *result)
{
    uint64_t now_ms = loop_monotonic_ms();
    struct tx_retries retries = {.started_ms = now_ms,
                                 .deadline_ms =
                                     now_ms + (store != NULL ? store_timeout_ms(store) : 0)};
    metric_add(&redis_transaction_count, 1);
    result->doubt = NULL;
    result->conflict_count = 0;
    /* A guard aborts the run that set it, which would leak a run inside that one. */
    struct fiber_guard outer = fiber_swap_guard((struct fiber_guard){0});
    for (bool again = true; again; retries.runs++) {
        _Alignas(max_align_t) uint8_t memory[TX_INLINE_BYTES];
        struct tx tx = {.store = store,
                        .result = result,
                        .retries = &retries,
                        .charge = accounting_charge_of(store),
                        .started_ms = retries.runs == 0 ? now_ms : loop_monotonic_ms(),
                        .free_at = memory,
                        .free_bytes = sizeof(memory)};
        bool committed = tx_try(&tx, run_and_commit, &(struct body){body, context});
        fiber_swap_guard((struct fiber_guard){0});
        again = !committed && (tx.retry || tx__drop_optional(&tx));
        if (committed) {
            result->outcome = SKV_DONE;
            result->code = SKV_OK;
        } else if (again && retries.awaited_bytes == 0) {
            metric_add(&redis_retry_count, 1);
            remember_reads(&tx);
        }
        tx__release(&tx, committed);
        if (again && retries.awaited_bytes > 0) {
            tx__await_memory(store, &retries);
        }
    }
    fiber_swap_guard(outer);
    buf_deinit(&retries.reads);
}
