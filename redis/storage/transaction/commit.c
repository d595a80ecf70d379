/* Turns a run's changes into one cluster transaction, conditional on the versions that it read.
 * If they do not fit, the pages are written first. If the heads alone do not fit either,
 * large_commit.c takes over. */
#include "redis/storage/transaction/internal.h"

#include "redis/runtime/loop.h"
#include "redis/storage/sweeper.h"

enum {
    STEP_OVERHEAD_BYTES = 24,
    COMMIT_BYTES_MAX = 4 * 1024 * 1024,
    STAGE_BYTES_MAX = 8 * 1024 * 1024, /* in flight */
    LEASE_MS = 10 * 60 * 1000,
};

struct skv_command tx__pack(struct tx *tx, const struct txn_step *steps, size_t count)
{
    const struct txn_step *last = &steps[count - 1];
    bool puts =
        last->kind == TXN_PUT || last->kind == TXN_PUT_TTL || last->kind == TXN_PUT_KEEP_TTL;
    bool is_cas = count == 2 && steps->kind == TXN_IF_VERSION && bytes_equal(steps->key, last->key);
    struct skv_command command = tx__command(SKV_TXN, steps->key);
    if (puts && (count == 1 || is_cas)) {
        struct skv_update *update = tx_alloc(tx, sizeof(*update));
        *update = (struct skv_update){.value = last->value.data,
                                      .value_size = last->value.size,
                                      .ttl = {last->ttl_ms, last->kind == TXN_PUT_KEEP_TTL}};
        command.op = is_cas ? SKV_CAS_EX : SKV_PUT_EX;
        command.expected = is_cas ? steps->version : 0;
        command.value = update;
        command.value_size = sizeof(*update);
        return command;
    }
    struct buf *packed = tx__buffer();
    txn_put(packed, steps, (uint32_t)count);
    command.value = tx_copy(tx, buf_view(packed)).data;
    command.value_size = packed->size;
    return command;
}

struct skv_result tx__write(struct tx *tx, const struct txn_step *steps, size_t count)
{
    struct skv_command command = tx__pack(tx, steps, count);
    struct skv_result result;
    if (tx->tracks_outcome) {
        result = tx__write_tracked(tx, command);
    } else {
        (void)store_run(tx->store, &command, 1, &result);
    }
    if (command.op == SKV_CAS_EX && result.code == SKV_VERSION_MISMATCH) {
        result.version = 0; /* the failed step, as for a transaction */
    }
    return result;
}

struct txn_step tx__head_step(const struct tx_entry *entry, struct bytes value, int64_t ttl_ms)
{
    struct txn_step step = {.kind = TXN_PUT, .key = entry->row_key, .value = value};
    if (value.size == 0) {
        step.kind = TXN_DELETE;
    } else if (ttl_ms > 0 && ttl_ms <= LAYOUT_TTL_MS_MAX) {
        step.kind = TXN_PUT_TTL;
        step.ttl_ms = (uint64_t)ttl_ms;
    }
    return step;
}

struct plan {
    struct txn_step *steps;
    size_t count;
    size_t bytes;
};

static size_t step_bytes(const struct txn_step *step)
{
    return step->key.size + step->value.size + STEP_OVERHEAD_BYTES;
}

static void add_step(struct plan *plan, struct txn_step step)
{
    plan->steps[plan->count++] = step;
    plan->bytes += step_bytes(&step);
}

static bool fits(const struct plan *plan)
{
    return plan->count == 1 || (plan->count <= SKV_STEPS_MAX && plan->bytes <= COMMIT_BYTES_MAX);
}

/* The first steps match tx->reads. The last one is a head, so that the result has its version. */
static struct plan make_plan(struct tx *tx, bool with_pages)
{
    size_t extra_count = with_pages ? tx->pages.count : tx->changes.count;
    size_t count = tx->reads.count + tx->rows.count + tx->changes.count + extra_count;
    struct plan plan = {.steps = tx_alloc(tx, count * sizeof(*plan.steps))};
    for (size_t i = 0; i < tx->reads.count; i++) {
        add_step(&plan, tx__version_step(tx->reads.items[i]));
    }
    for (size_t i = 0; with_pages && i < tx->pages.count; i++) {
        add_step(&plan, *(struct txn_step *)tx->pages.items[i]);
    }
    for (size_t i = 0; i < tx->rows.count; i++) {
        add_step(&plan, *(struct txn_step *)tx->rows.items[i]);
    }
    for (size_t i = 0; i < tx->changes.count; i++) {
        const struct tx_entry *entry = tx->changes.items[i];
        if (entry->lease_key.size > 0) {
            add_step(&plan, (struct txn_step){.kind = TXN_IF_PRESENT, .key = entry->lease_key});
        }
        struct txn_step step =
            tx__head_step(entry, entry->encoded, entry->ttl_set ? entry->ttl_ms : 0);
        if (step.kind == TXN_PUT && !entry->ttl_set && entry->object.expire_at_ms != 0) {
            step.kind = TXN_PUT_KEEP_TTL;
        }
        add_step(&plan, step);
    }
    return plan;
}

/* Nothing refers to these rows yet, so even an unknown outcome leaves the transaction not done. */
static void stage(struct tx *tx, const struct tx_list *steps)
{
    struct skv_command *commands = tx_alloc(tx, steps->count * sizeof(*commands));
    struct skv_result *results = tx_alloc(tx, steps->count * sizeof(*results));
    for (size_t at = 0; at < steps->count;) {
        size_t count = 0;
        for (size_t bytes = 0; at < steps->count && bytes < STAGE_BYTES_MAX; at++) {
            commands[count++] = tx__pack(tx, steps->items[at], 1);
            bytes += step_bytes(steps->items[at]);
        }
        int code = store_run(tx->store, commands, count, results);
        if (code != SKV_OK) {
            tx_fail(tx, SKV_NOT_DONE, code);
        }
    }
}

static void end_staging(void *context, bool committed)
{
    const struct tx *tx = context;
    bool failed = !committed && (tx->retry || tx->result->outcome == SKV_NOT_DONE);
    for (size_t i = 0; failed && i < tx->pages.count; i++) {
        sweeper_delete_row(tx->store, ((struct txn_step *)tx->pages.items[i])->key);
    }
    for (size_t i = 0; i < tx->changes.count; i++) {
        const struct tx_entry *entry = tx->changes.items[i];
        if (entry->lease_key.size > 0) {
            sweeper_delete_row(tx->store, entry->lease_key);
        }
    }
}

/* sweeper.h explains the leases. */
static void stage_pages(struct tx *tx)
{
    struct tx_list leases = {0};
    tx_cleanup(tx, end_staging, tx);
    for (size_t i = 0; i < tx->changes.count; i++) {
        struct tx_entry *entry = tx->changes.items[i];
        if (entry->has_new_pages) {
            entry->lease_key = tx__commit_row(entry, ROW_LEASE, 0);
            tx__push(tx, &leases,
                     tx__step(tx, TXN_PUT_TTL, entry->lease_key, BYTES_EMPTY, LEASE_MS));
        }
    }
    stage(tx, &leases);
    stage(tx, &tx->pages);
}

/* False: the plan is too large, or has too many shards. */
static bool commit_plan(struct tx *tx, struct plan plan, uint64_t *version)
{
    if (!fits(&plan)) {
        return false;
    }
    struct skv_result result = tx__write(tx, plan.steps, plan.count);
    if (result.outcome == SKV_DONE) {
        *version = result.version;
        return true;
    }
    if (result.outcome == SKV_NOT_DONE && result.code == SKV_TOO_LARGE) {
        return false;
    }
    if (result.outcome == SKV_NOT_DONE && result.code == SKV_VERSION_MISMATCH) {
        tx__conflict(tx, result.version < tx->reads.count ? tx->reads.items[result.version] : NULL);
    }
    if (result.outcome == SKV_NOT_DONE && result.code == SKV_BUSY &&
        loop_monotonic_ms() < tx->retries->deadline_ms) {
        tx_retry(tx); /* the client had no capacity for a later phase */
    }
    tx_fail(tx, result.outcome, result.code);
}

/* A large commit puts tx->rows after its commit point, when it is too late for a refusal. So it first
 * tries each with a condition that never holds. */
static void authorize_rows(struct tx *tx)
{
    struct skv_command *commands = tx_alloc(tx, tx->rows.count * sizeof(*commands));
    struct skv_result *results = tx_alloc(tx, tx->rows.count * sizeof(*results));
    for (size_t i = 0; i < tx->rows.count; i++) {
        commands[i] = tx__command(SKV_CAS, ((struct txn_step *)tx->rows.items[i])->key);
        commands[i].expected = INT64_MAX;
    }
    (void)store_run(tx->store, commands, tx->rows.count, results);
    for (size_t i = 0; i < tx->rows.count; i++) {
        if (results[i].code != SKV_VERSION_MISMATCH) {
            tx_fail(tx, SKV_NOT_DONE, results[i].code);
        }
    }
}

static void put_rows_in_order(struct tx *tx, void *context)
{
    (void)context;
    struct txn_step *steps = tx_alloc(tx, TXN_SHARDS_MAX * sizeof(*steps));
    for (size_t at = 0; at < tx->rows.count;) {
        struct plan plan = {.steps = steps};
        do {
            add_step(&plan, *(struct txn_step *)tx->rows.items[at++]);
        } while (at < tx->rows.count && plan.count < TXN_SHARDS_MAX &&
                 plan.bytes + step_bytes(tx->rows.items[at]) <= COMMIT_BYTES_MAX);
        struct skv_result result = tx__write(tx, plan.steps, plan.count);
        if (result.outcome != SKV_DONE) {
            tx_fail(tx, result.outcome, result.code);
        }
    }
}

static void after_commit(struct tx *tx, uint64_t last_version)
{
    for (size_t i = 0; i < tx->pages.count; i++) {
        const struct txn_step *page = tx->pages.items[i];
        page_cache_put(page->key, page->value);
    }
    for (size_t i = 0; i < tx->garbage.count; i++) {
        sweeper_delete_row(tx->store, ((struct txn_step *)tx->garbage.items[i])->key);
    }
    for (size_t i = 0; i < tx->changes.count; i++) {
        const struct tx_entry *entry = tx->changes.items[i];
        bool has_version = i + 1 == tx->changes.count && entry->encoded.size > 0;
        head_cache_put(entry, has_version && entry->read ? last_version : 0);
        if (entry->needs_sweep) {
            sweeper_sweep_key(tx->store, entry->row_key);
        } else if (!entry->read) {
            sweeper_key_replaced(tx->store, entry->row_key);
        }
        if (entry->head.has_pages) {
            int64_t left_ms = entry->head.expire_at_ms - tx_now_ms(tx);
            sweeper_track_key(tx->store, entry->row_key,
                              left_ms > 0 ? (uint64_t)left_ms : entry->head.expire_at_ms != 0);
        }
    }
}

void tx__commit(struct tx *tx)
{
    if (tx->changes.count == 0 && tx->rows.count == 0) {
        tx__validate(tx);
        return;
    }
    tx__respect_claims(tx);
    for (size_t i = 0; i < tx->changes.count; i++) {
        tx__encode(tx->changes.items[i]);
    }
    uint64_t version = 0;
    bool committed = commit_plan(tx, make_plan(tx, true), &version);
    if (!committed && tx->pages.count > 0) {
        stage_pages(tx);
        committed = commit_plan(tx, make_plan(tx, false), &version);
    }
    if (!committed) {
        tx->tracks_outcome = false;
        authorize_rows(tx);
        tx__commit_large(tx);
        if (tx->rows.count > 0 && !tx_try(tx, put_rows_in_order, NULL)) {
            tx_fail(tx, SKV_UNKNOWN, tx->result->code); /* the heads are committed */
        }
    }
    after_commit(tx, version);
}
