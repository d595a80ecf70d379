#include "gateway/etcd/kv/evaluation.h"

#include "base/min_max.h"
#include "gateway/common/runtime/fiber.h"

/* Charges are rounded down to CHARGE_BYTES, so a small request does not lock the budget. */
enum { CHARGE_BYTES = 4096, LOAD_VALUES = 4096, LOOKUP_WORK = 16 * FIBER_ITEM_WORK };
enum { WHOLE_READ_BYTES_MAX = 8 << 20 };

void evaluation_begin(struct evaluation *evaluation, struct etcd_call *call,
                      struct etcd_batch *batch)
{
    evaluation_deinit(evaluation);
    struct etcd_keyspace *keyspace = etcd_call_keyspace(call);
    const struct etcd_head *head = etcd_keyspace_head(keyspace);
    *evaluation = (struct evaluation){
        .call = call,
        .keyspace = keyspace,
        .batch = batch,
        .epoch = head->epoch,
        .revision = batch != NULL ? etcd_batch_revision(batch) : head->revision,
        .compacted = batch != NULL ? etcd_batch_compacted(batch) : head->compacted,
        .charge = {.budget = budget_client_memory(), .account = etcd_call_account(call)},
        .error = etcd_call_is_canceled(call) ? ETCD_TIMEOUT : ETCD_OK,
    };
    if (head->compacted > head->revision) { /* the index is unloaded, as during a restore */
        evaluation_note(evaluation, etcd_keyspace_health(keyspace));
    }
}

void evaluation_deinit(struct evaluation *evaluation)
{
    for (size_t i = 0; i < evaluation->values.count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        blob_unref(evaluation->values.items[i].blob);
    }
    for (size_t i = 0; i < evaluation->long_lists.count; i++) {
        free(evaluation->long_lists.items[i]);
    }
    ARRAY_DEINIT(&evaluation->long_lists);
    ARRAY_DEINIT(&evaluation->values);
    ARRAY_DEINIT(&evaluation->targets);
    message_arena_deinit(&evaluation->arena);
    charge_release(&evaluation->charge);
}

bool evaluation_note(struct evaluation *evaluation, enum etcd_error error)
{
    if (evaluation->error == ETCD_OK) {
        evaluation->error = error;
    }
    return evaluation->error == ETCD_OK;
}

bool evaluation_charge(struct evaluation *evaluation, uint64_t bytes)
{
    evaluation->bytes += bytes;
    uint64_t amount = evaluation->bytes / CHARGE_BYTES * CHARGE_BYTES;
    /* A reply counts twice, and gRPC clients accept at most 2 GiB. */
    uint64_t amount_max = evaluation->batch == NULL && !evaluation->defers_rows
                              ? WHOLE_READ_BYTES_MAX
                              : 2 * (uint64_t)INT32_MAX;
    bool fits = amount <= evaluation->charge.amount ||
                (amount < amount_max && charge_request(&evaluation->charge, amount));
    return evaluation_note(evaluation, fits ? ETCD_OK : ETCD_NO_MEMORY);
}

void *evaluation_alloc(struct evaluation *evaluation, size_t size)
{
    evaluation_charge(evaluation, size);
    return message_arena_alloc(&evaluation->arena, size);
}

static bool may_continue(struct evaluation *evaluation, bool has_snapshot)
{
    if (!evaluation_note(evaluation,
                         etcd_call_is_canceled(evaluation->call) ? ETCD_TIMEOUT : ETCD_OK)) {
        return false;
    }
    evaluation->lost_snapshot =
        !has_snapshot || etcd_keyspace_head(evaluation->keyspace)->epoch != evaluation->epoch;
    return evaluation_note(evaluation,
                           evaluation->lost_snapshot ? ETCD_TOO_MANY_REQUESTS : ETCD_OK);
}

const struct etcd_index *evaluation_index(struct evaluation *evaluation, int64_t revision)
{
    fiber_work(LOOKUP_WORK);
    return may_continue(evaluation, evaluation->outlives_compaction ||
                                        revision >= etcd_keyspace_retained(evaluation->keyspace))
               ? etcd_keyspace_index(evaluation->keyspace)
               : NULL;
}

bool evaluation_load(struct evaluation *evaluation, struct etcd_value *values, size_t count)
{
    for (size_t at = 0; at < count && may_continue(evaluation, true); at += LOAD_VALUES) {
        size_t part = min_of(count - at, LOAD_VALUES);
        if (fiber_current() == NULL) {
            evaluation->lacks_value = !etcd_values_find(evaluation->keyspace, values + at, part);
            evaluation_note(evaluation, evaluation->lacks_value ? ETCD_TOO_MANY_REQUESTS : ETCD_OK);
            continue;
        }
        enum etcd_error error = etcd_values_load(evaluation->keyspace, values + at, part);
        may_continue(evaluation, error != ETCD_COMPACTED);
        evaluation_note(evaluation, error);
        fiber_work(part * FIBER_ITEM_WORK);
    }
    return evaluation->error == ETCD_OK;
}

void evaluation_request_values(struct evaluation *evaluation)
{
    size_t count = evaluation->values.count;
    if (evaluation->batch == NULL || count > LOAD_VALUES) {
        evaluation_load(evaluation, evaluation->values.items, count);
    } else if (evaluation->error == ETCD_OK && count > 0) {
        etcd_batch_want_values(evaluation->batch, evaluation->values.items, count);
    }
}

void evaluation_fill(struct evaluation *evaluation)
{
    for (size_t i = 0; i < evaluation->values.count; i++) {
        fiber_work(FIBER_ITEM_WORK);
        *evaluation->targets.items[i] = blob_view(evaluation->values.items[i].blob);
    }
}
