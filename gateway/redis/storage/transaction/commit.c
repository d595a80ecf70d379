/* Commits a run as one cluster transaction: its pages, its other rows and its heads, conditional on the
 * versions that it read. */
#include "gateway/redis/storage/transaction/internal.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "client/batching.h"
#include "gateway/common/memory/byte_queue.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/import_mark.h"
#include "gateway/redis/storage/sweeper.h"

enum {
    STEP_OVERHEAD_BYTES = 24,
    /* What the library holds for a large transaction: its plan, and the chunks in flight. */
    PLANNED_STEP_BYTES = 80,
    IN_FLIGHT_BYTES = 2 * 1024 * 1024,
    SENDING_COPIES = 3,
    /* A large transaction gets time beyond the timeout, for these rates. */
    STEPS_PER_MS = 2,
    BYTES_PER_MS = 2048,
};

METRIC(redis_large_commit_count, COUNTER, "commits that need a large transaction")

/* If the command is an SKV_TXN, its value is a view of `packed`. */
static struct skv_command make_command(const struct txn_step *steps, size_t count,
                                       struct skv_update *update, struct buf *packed)
{
    const struct txn_step *last = &steps[count - 1];
    bool puts =
        last->kind == TXN_PUT || last->kind == TXN_PUT_TTL || last->kind == TXN_PUT_KEEP_TTL;
    bool is_cas = count == 2 && steps->kind == TXN_IF_VERSION && bytes_equal(steps->key, last->key);
    struct skv_command command = tx__command(SKV_TXN, steps->key);
    if (puts && (count == 1 || is_cas)) {
        *update = (struct skv_update){.value = last->value.data,
                                      .value_size = last->value.size,
                                      .ttl = {last->ttl_ms, last->kind == TXN_PUT_KEEP_TTL}};
        command.op = is_cas ? SKV_CAS_EX : SKV_PUT_EX;
        command.expected = is_cas ? steps->version : 0;
        command.value = update;
        command.value_size = sizeof(*update);
        return command;
    }
    txn_put(packed, steps, (uint32_t)count);
    command.value = packed->data;
    command.value_size = packed->size;
    return command;
}

struct skv_command tx__pack(struct tx *tx, const struct txn_step *steps, size_t count)
{
    struct skv_update *update = tx_alloc(tx, sizeof(*update));
    struct skv_command command = make_command(steps, count, update, tx__buffer());
    if (command.op == SKV_TXN) {
        command.value = tx_copy(tx, bytes_of(command.value, command.value_size)).data;
    }
    return command;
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
    size_t value_bytes_max;
};

static void add_step(struct plan *plan, struct txn_step step)
{
    fiber_work(FIBER_ITEM_WORK);
    plan->steps[plan->count++] = step;
    plan->value_bytes_max = max_of(plan->value_bytes_max, step.value.size);
    plan->bytes += step.key.size + step.value.size + STEP_OVERHEAD_BYTES;
}

struct shortage *tx_shortage(struct tx *tx)
{
    return tx->retries->lacks_space ? &tx->shortage : NULL;
}

bool tx__may_overdraw(const struct tx *tx)
{
    return tx->retries->lacks_space && !tx->shortage.adds_data;
}

/* How many replaced pages the commit deletes itself. Their readers run again. */
static size_t deletion_count(const struct tx *tx)
{
    return tx->retries->lacks_space ? tx->garbage.count : 0;
}

/* The first steps match tx->reads. The last one is a head, so that the result has its version. */
static struct plan make_plan(struct tx *tx)
{
    size_t count = tx->reads.count + tx->pages.count + tx->rows.count + tx->changes.count;
    count += deletion_count(tx) + tx->events.steps.count;
    if (count > SKV_TXN_STEPS_MAX) {
        tx_abort(tx,
                 "ERR the command reads and writes %zu rows, but one transaction is limited to %d; "
                 "process the data in parts",
                 count, SKV_TXN_STEPS_MAX);
    }
    struct plan plan = {.steps = tx_alloc(tx, count * sizeof(*plan.steps))};
    for (size_t i = 0; i < tx->reads.count; i++) {
        add_step(&plan, tx__version_step(tx->reads.items[i]));
    }
    for (size_t i = 0; i < deletion_count(tx); i++) {
        add_step(&plan, *(struct txn_step *)tx->garbage.items[i]);
    }
    for (size_t i = 0; i < tx->pages.count; i++) {
        add_step(&plan, *(struct txn_step *)tx->pages.items[i]);
    }
    for (size_t i = 0; i < tx->rows.count; i++) {
        add_step(&plan, *(struct txn_step *)tx->rows.items[i]);
    }
    for (size_t i = 0; i < tx->events.steps.count; i++) {
        add_step(&plan, *(struct txn_step *)tx->events.steps.items[i]);
    }
    for (size_t i = 0; i < tx->changes.count; i++) {
        const struct tx_entry *entry = tx->changes.items[i];
        struct txn_step step =
            tx__head_step(entry, entry->encoded, entry->ttl_set ? entry->ttl_ms : 0);
        if (step.kind == TXN_PUT && !entry->ttl_set && entry->object.expire_at_ms != 0) {
            step.kind = TXN_PUT_KEEP_TTL;
        }
        add_step(&plan, step);
    }
    return plan;
}

/* It may also be true for a plan that is just below the library's limits. */
static bool is_large(const struct tx *tx, struct plan plan)
{
    bool may_have_many_shards = plan.count - tx->rows.count >= TXN_SHARDS_MAX &&
                                client_shard_count(store_client(tx->store)) > TXN_SHARDS_MAX;
    return plan.count > SKV_STEPS_MAX || plan.bytes > SKV_VALUE_BYTES_MAX || may_have_many_shards;
}

struct packing {
    struct plan plan;
    struct skv_update update;
    struct buf packed;
    struct skv_command command;
};

/* Any thread. */
static void pack_plan(void *context)
{
    struct packing *packing = context;
    packing->command =
        make_command(packing->plan.steps, packing->plan.count, &packing->update, &packing->packed);
}

static struct skv_result run_packed(struct tx *tx, struct plan plan, uint32_t timeout_ms)
{
    struct packing packing = {.plan = plan}; /* nothing may abort until it is freed */
    if (plan.bytes > STORE_QUICK_WRITE_BYTES) {
        if (!buffer_try_reserve(&packing.packed, plan.bytes)) {
            tx_fail(tx, SKV_NOT_DONE, STORE_NO_MEMORY);
        }
        fiber_offload(pack_plan, &packing);
    } else {
        pack_plan(&packing);
    }
    struct skv_command command = packing.command;
    command.timeout_ms = timeout_ms;
    struct skv_result result;
    if (tx->tracks_outcome) {
        result = tx__write_tracked(tx, command);
    } else if (tx__may_overdraw(tx)) {
        result =
            store_run_removal(tx->store, command, (struct request_id){{0, 0}}, tx__lock_wait(tx));
    } else {
        (void)tx__run_commands(tx, &command, 1, &result);
    }
    buffer_free(packing.packed.data, packing.packed.size);
    if (command.op == SKV_CAS_EX && result.code == SKV_VERSION_MISMATCH) {
        result.version = 0; /* the failed step, as for a transaction */
    }
    return result;
}

static struct skv_result run_plan(struct tx *tx, struct plan plan)
{
    uint32_t timeout_ms = store_timeout_ms(tx->store);
    if (is_large(tx, plan)) {
        metric_add(&redis_large_commit_count, 1);
        timeout_ms = (uint32_t)min_of(UINT32_MAX, timeout_ms + plan.count / STEPS_PER_MS +
                                                      plan.bytes / BYTES_PER_MS);
    }
    size_t data_bytes = plan.bytes - plan.count * STEP_OVERHEAD_BYTES;
    if (plan.count <= 2 || (plan.count <= SKV_STEPS_MAX && data_bytes <= SKV_VALUE_BYTES_MAX)) {
        tx_charge(tx, SENDING_COPIES * plan.bytes);
        return run_packed(tx, plan, timeout_ms);
    }
    size_t in_flight_bytes = min_of(plan.bytes, max_of(IN_FLIGHT_BYTES, plan.value_bytes_max));
    tx_charge(tx, SENDING_COPIES * in_flight_bytes + plan.count * PLANNED_STEP_BYTES);
    /* A request ID and the overdraft need the packed form, which the library checks and copies. */
    if (tx->tracks_outcome || tx->retries->lacks_space || data_bytes > TXN_LARGE_BYTES_MAX) {
        tx_charge(tx, 2 * plan.bytes);
        return run_packed(tx, plan, timeout_ms);
    }
    return store_run_large(tx->store, plan.steps, (uint32_t)plan.count, timeout_ms,
                           tx__lock_wait(tx));
}

static void after_commit(struct tx *tx, uint64_t last_version)
{
    for (size_t i = 0; i < tx->pages.count; i++) {
        const struct txn_step *page = tx->pages.items[i];
        fiber_work(page->key.size + page->value.size);
        page_cache_put(page->key, page->value);
    }
    for (size_t i = deletion_count(tx); i < tx->garbage.count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        sweeper_delete_row(tx->store, ((struct txn_step *)tx->garbage.items[i])->key);
    }
    for (size_t i = 0; i < tx->changes.count; i++) {
        const struct tx_entry *entry = tx->changes.items[i];
        fiber_work(FIBER_ITEM_WORK);
        bool has_version = i + 1 == tx->changes.count && entry->encoded.size > 0;
        head_cache_put(entry, has_version && entry->read ? last_version : 0);
        if (entry->needs_sweep) {
            sweeper_sweep_key(tx->store, entry->row_key);
        } else if (!entry->read) {
            sweeper_key_replaced(tx->store, entry->row_key);
        }
        if (entry->head.has_pages) {
            int64_t deadline_ms = head_deadline_ms(&entry->head);
            int64_t left_ms = deadline_ms - tx_now_ms(tx);
            sweeper_track_key(tx->store, entry->row_key,
                              left_ms > 0 ? (uint64_t)left_ms : deadline_ms != 0);
        }
        if (entry->head.fields.first_ms != 0) {
            sweeper_track_fields(tx->store, entry->row_key, entry->head.fields.first_ms);
        }
    }
}

/* If another client has deleted a key meanwhile, the cluster takes a removal from it for growth. */
static void retry_if_stale(struct tx *tx)
{
    const struct skv_result *heads = tx__read_heads(tx, &tx->reads, SKV_GET, NULL);
    for (size_t i = 0; i < tx->reads.count; i++) {
        struct tx_entry *entry = tx->reads.items[i];
        if (entry->version != 0 && heads[i].version == 0) {
            tx__conflict(tx, entry);
        }
    }
}

void tx__commit(struct tx *tx)
{
    tx__add_optional(tx);
    tx__prepare_events(tx);
    if (tx->changes.count == 0 && tx->rows.count == 0) {
        tx__validate(tx);
        tx__publish_misses(tx);
        return;
    }
    if (tx->changes.count > 0) {
        tx_check_import_guard(tx, ((const struct tx_entry *)tx->changes.items[0])->row_key);
    }
    tx__validate_catalogs(tx);
    tx__respect_claims(tx);
    tx->is_committing = true;
    for (size_t i = 0; i < tx->changes.count; i++) {
        tx__encode(tx->changes.items[i]);
    }
    struct plan plan = make_plan(tx);
    if (is_large(tx, plan) && tx__enclose_rows(tx)) {
        plan = make_plan(tx);
    }
    fiber_swap_guard((struct fiber_guard){0}); /* a commit that was sent cannot be canceled */
    struct skv_result result = run_plan(tx, plan);
    if (result.outcome == SKV_DONE) {
        after_commit(tx, result.version);
        return;
    }
    if (result.outcome == SKV_NOT_DONE && result.code == SKV_VERSION_MISMATCH) {
        tx__conflict(tx, result.version < tx->reads.count ? tx->reads.items[result.version] : NULL);
    }
    bool stops_waiting = tx__lock_wait(tx) == LOCK_WAIT_SHORT &&
                         loop_monotonic_ms() - tx->started_ms >= LOCK_WAIT_SHORT_MS;
    if (result.outcome == SKV_NOT_DONE && result.code == SKV_BUSY && !stops_waiting &&
        loop_monotonic_ms() < tx->retries->deadline_ms) {
        tx_retry(tx); /* the client had no capacity for a later phase */
    }
    if (result.outcome == SKV_NOT_DONE && store_is_full(result.code) &&
        loop_monotonic_ms() < tx->retries->deadline_ms) {
        if (!tx->retries->lacks_space) {
            tx->retries->lacks_space = true;
            store_note_limit(tx->store);
            tx_retry(tx);
        }
        retry_if_stale(tx);
    }
    tx_fail(tx, result.outcome, result.code);
}
