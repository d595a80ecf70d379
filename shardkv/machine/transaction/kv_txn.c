/* Transactions: conditions and changes of several keys of one shard, in one entry of the log (proto/transaction.h).
 * Apply thread.
 *
 * First everything is judged, against the rows as they are; then the changes are made, and none of them can fail
 * any more. Of a transaction over several shards the two are done by two entries, and the keys are locked in between
 * (kv_txn_part.c). */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/mutant.h"
#include "proto/command.h"
#include "proto/shard_hash.h"
#include "proto/transaction.h"

#include <stdlib.h>
#include <string.h>

struct txn_run {
    struct kv_machine *machine;
    uint32_t shard;
    uint64_t txn;       /* in its changes */
    uint32_t locked_ms; /* the same */
    struct txn_step steps[TXN_STEPS_MAX];
    uint32_t count;
    size_t sizes[TXN_STEPS_MAX]; /* of the key's value after each step that writes */
    size_t copied; /* values that are copied to be appended to: all are in memory at once */
};

static bool holds(const struct txn_step *step, const struct kv_row_view *row)
{
    switch (step->kind) {
    case TXN_IF_VERSION:
        return row->row.version == step->version;
    case TXN_IF_VALUE:
        return row->found && bytes_equal(row->row.value, step->value);
    case TXN_IF_PRESENT:
        return row->found;
    case TXN_PUT:
    case TXN_APPEND:
    case TXN_DELETE:
    case TXN_PUT_TTL:
        break;
    }
    UNREACHABLE();
}

/* Of the key, before step `at`; NULL: there is none. */
static const size_t *size_made_before(const struct txn_run *run, uint32_t at)
{
    for (uint32_t i = at; i-- > 0;) {
        const struct txn_step *step = &run->steps[i];
        if (txn_step_writes(step) && bytes_equal(step->key, run->steps[at].key)) {
            return &run->sizes[i];
        }
    }
    return NULL;
}

static int judge_append(struct txn_run *run, uint32_t at, int *refusal)
{
    const struct txn_step *step = &run->steps[at];
    const size_t *made = size_made_before(run, at);
    size_t size = 0;
    if (made != NULL) {
        size = *made; /* its bytes came with the transaction, or were counted */
    } else {
        struct kv_row_view row;
        int error = kv__row_get(run->machine, run->shard, step->key, &row);
        if (error != 0) {
            return error;
        }
        size = row.row.value.size;
        run->copied += size;
        kv__row_release(run->machine, &row);
    }
    run->sizes[at] = size + step->value.size;
    bool fits = (run->sizes[at] <= VALUE_BYTES_MAX || MUTANT(txn_applied_in_part)) &&
                run->copied <= TXN_APPENDED_BYTES_MAX;
    *refusal = fits ? 0 : ERR_TOO_LARGE;
    return 0;
}

/* Another transaction may have judged the key while it was there, and is not at its end: nobody says before that it is
 * gone, as gets do not (kv_block.c). */
static bool has_ended_undecided(const struct txn_run *run, const struct txn_step *step,
                                const struct kv_row_view *row)
{
    const struct txn_table *txns = &run->machine->txns;
    return !row->found && row->filed_ms != 0 && txns->prepared_count > 0 &&
           txn_table_lock(txns, run->shard, step->key) != TXN_FREE;
}

/* *refusal: why the step stands in the way, or 0. */
static int judge_step(struct txn_run *run, uint32_t at, int *refusal)
{
    const struct txn_step *step = &run->steps[at];
    *refusal = 0;
    if (step->kind == TXN_APPEND) {
        return judge_append(run, at, refusal);
    }
    if (txn_step_writes(step)) {
        run->sizes[at] = step->value.size; /* of a delete: none */
        return 0;
    }
    struct kv_row_view row;
    int error = kv__row_get(run->machine, run->shard, step->key, &row);
    if (error == 0) {
        *refusal = has_ended_undecided(run, step, &row) ? ERR_BUSY
                   : holds(step, &row)                  ? 0
                                                        : ERR_VERSION_MISMATCH;
        kv__row_release(run->machine, &row);
    }
    return error;
}

static int judge(struct txn_run *run, struct op_result *result)
{
    for (uint32_t i = 0; i < run->count; i++) {
        int error = judge_step(run, i, &result->error);
        if (error != 0 || result->error != 0) {
            result->version = i;
            return error;
        }
    }
    return 0;
}

static int change(const struct txn_run *run, const struct txn_step *step, uint64_t *version)
{
    struct kv_row_change made = {.kind = step->kind == TXN_APPEND   ? KV_ROW_APPEND
                                         : step->kind == TXN_DELETE ? KV_ROW_DELETE
                                                                    : KV_ROW_SET,
                                 .shard = run->shard,
                                 .txn = run->txn,
                                 .locked_ms = run->locked_ms,
                                 .key = step->key,
                                 .value = step->value};
    struct kv_row_view row = {0};
    if (step->kind == TXN_APPEND) {
        int error = kv__row_get(run->machine, run->shard, step->key, &row);
        if (error != 0) {
            return error;
        }
        made.base = row.row.value;
        made.end_ms = row.row.end_ms;
        made.filed_ms = row.filed_ms;
    } else if (step->kind == TXN_DELETE || step->kind == TXN_PUT_TTL) {
        int error = kv__filed_end(run->machine, run->shard, step->key, &made.filed_ms);
        if (error != 0) {
            return error;
        }
    }
    if (step->kind == TXN_PUT_TTL) {
        kv__let_rows_end(run->machine);
        made.end_ms = kv__shard_time(run->machine, run->shard) + step->ttl_ms;
    }
    uint64_t number = kv__change_row(run->machine, &made);
    *version = step->kind == TXN_DELETE ? *version : number;
    kv__row_release(run->machine, &row);
    return 0;
}

/* 0, ERR_INVALID for a key of another shard, or ERR_BUSY: a transaction over several shards has locked it. */
static int check_keys(const struct txn_run *run)
{
    const struct txn_table *txns = &run->machine->txns;
    for (uint32_t i = 0; i < run->count; i++) {
        if (shard_of_key(run->steps[i].key, run->machine->shard_count) != run->shard) {
            return ERR_INVALID;
        }
    }
    for (uint32_t i = 0; i < run->count && txns->prepared_count > 0; i++) {
        enum txn_lock lock = txn_table_lock(txns, run->shard, run->steps[i].key);
        if (lock == TXN_LOCKED || (lock == TXN_READ_ONLY && txn_step_writes(&run->steps[i]) &&
                                   !MUTANT(txn_ignores_read_lock))) {
            return ERR_BUSY;
        }
    }
    return 0;
}

static int make_changes(const struct txn_run *run, struct op_result *result)
{
    result->version = 0;
    for (uint32_t i = 0; i < run->count; i++) {
        int error =
            txn_step_writes(&run->steps[i]) ? change(run, &run->steps[i], &result->version) : 0;
        if (error != 0) {
            return error;
        }
    }
    return 0;
}

/* What watchers see of a transaction's ID. A single-shard transaction has none, and is identified
 * by its shard and its first change number. */
static uint64_t change_txn(const struct kv_machine *machine, uint32_t shard,
                           const struct txn_id *id)
{
    const uint64_t cross_shard = CHANGE_TXN_MAX / 2 + 1;
    if (id != NULL) {
        const uint64_t odd_multiplier = 0x9e3779b97f4a7c15;
        return cross_shard | ((id->part[0] * odd_multiplier + id->part[1]) % cross_shard);
    }
    uint64_t first = machine->shards[shard].version + 1;
    return CHANGE_TXN_NONE + 1 + (first * SHARD_COUNT_MAX + shard) % (cross_shard - 2);
}

static struct txn_run *run_create(struct kv_machine *machine, uint32_t shard,
                                  const struct txn_id *id)
{
    struct txn_run *run = mem_alloc(sizeof(*run));
    run->machine = machine;
    run->shard = shard;
    run->txn = change_txn(machine, shard, id);
    run->copied = 0;
    run->locked_ms = 0;
    return run;
}

int kv__txn_judge(struct kv_machine *machine, uint32_t shard, struct bytes steps, bool changes,
                  const struct txn_id *id, struct op_result *result)
{
    struct txn_run *run = run_create(machine, shard, id);
    int error = 0;
    result->error = txn_read(steps, run->steps, &run->count);
    result->error = result->error != 0 ? result->error : check_keys(run);
    if (result->error == 0 && !MUTANT(txn_ignores_conditions)) {
        error = judge(run, result);
    }
    if (result->error == ERR_BUSY) {
        result->version = RESULT_LOCKED;
    }
    if (error == 0 && result->error == 0 && changes) {
        error = make_changes(run, result);
    }
    free(run);
    return error;
}

/* How long ago the entry was prepared. A shard that migrated without its clock has no offset to the log time. Its
 * entries count from their arrival, because too large a result would date a transaction before it was sent. */
static uint32_t locked_ms_of(const struct kv_machine *machine, const struct txn_entry *entry)
{
    bool has_own_clock = machine->shards[entry->shard].clock_ahead_ms != 0;
    uint64_t since_ms = has_own_clock ? entry->number : entry->since_ms;
    uint64_t now_ms = kv__shard_time(machine, entry->shard);
    uint64_t locked_ms = now_ms > since_ms ? now_ms - since_ms : 0;
    return locked_ms < UINT32_MAX ? (uint32_t)locked_ms : UINT32_MAX;
}

int kv__txn_make(struct kv_machine *machine, const struct txn_entry *entry,
                 struct op_result *result)
{
    struct txn_run *run = run_create(machine, entry->shard, &entry->id);
    run->count = entry->step_count;
    run->locked_ms = locked_ms_of(machine, entry);
    memcpy(run->steps, entry->steps, entry->step_count * sizeof(run->steps[0]));
    int error = make_changes(run, result);
    free(run);
    return error;
}

int kv__run_txn(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    int error = kv__txn_judge(machine, op->shard, op->value, true, NULL, result);
    kv_renewals_note(machine, op, result);
    return error;
}
