/* Transactions: conditions and changes of several keys of one shard or group, in one entry of the log
 * (proto/transaction.h). Apply thread.
 *
 * First everything is judged, against the rows as they are; then the changes are made, and none of them can fail
 * any more. Of a transaction over several shards the two are done by two entries, and the keys are locked in between
 * (kv_txn_part.c).
 *
 * Judging *resolves* each increment and TXN_PUT_KEEP_TTL into a put of the final value. If the key keeps a TTL, the step
 * becomes a TXN_PUT_KEEP_TTL with the remaining time; otherwise a TXN_PUT or TXN_PUT_TTL. A prepared transaction stores
 * resolved steps, which a migration needs (txn_row_downgrade). */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/mutant.h"
#include "proto/command.h"
#include "proto/counter.h"
#include "proto/transaction.h"
#include "shardkv/machine/migration/kv_rewind.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"
#include "shardkv/machine/transaction/txn_chunks.h"

#include <openssl/sha.h>
#include <stdlib.h>
#include <string.h>

enum {
    LARGE_VALUE_BYTES = 32 * 1024, /* reading it again costs more than comparing the keys of all steps */
    MANY_APPENDS = 8,
};

struct txn_run {
    struct kv_machine *machine;
    uint64_t txn;       /* in its changes */
    uint32_t locked_ms; /* the same */
    struct txn_step steps[TXN_STEPS_MAX];
    uint32_t shards[TXN_STEPS_MAX]; /* of each step */
    uint64_t key_hashes[TXN_STEPS_MAX];
    uint32_t count;
    bool is_of_group;                           /* its keys may be in several shards */
    struct txn_key_state states[TXN_STEPS_MAX]; /* after each step that writes */
    bool known_to_hold[TXN_STEPS_MAX]; /* conditions that an earlier read has answered */
    uint32_t evicted_count; /* the change log cannot keep the changes of so many first steps */
    size_t copied; /* values that are copied to be appended to: all are in memory at once */
    /* A chunk of a large transaction; else NULL: */
    const struct txn_entry *own;         /* its earlier chunks in the shard */
    const struct txn_key_state *carried; /* what they leave of this chunk's only key */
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
    case TXN_IF_RESERVED: /* no row proves it */
        return false;
    case TXN_PUT:
    case TXN_APPEND:
    case TXN_DELETE:
    case TXN_PUT_TTL:
    case TXN_PUT_KEEP_TTL:
    case TXN_INCR:
    case TXN_INCR_KEEP_TTL:
        break;
    }
    UNREACHABLE();
}

/* The values that a transaction needs are bounded: by TXN_APPENDED_BYTES_MAX, and by its own size,
 * because the first unequal value ends it. The other steps may name gigabytes. */
static int read_row(const struct txn_run *run, const struct txn_step *step, struct kv_row_view *out)
{
    uint32_t shard = run->shards[step - run->steps];
    return step->kind == TXN_APPEND || step->kind == TXN_IF_VALUE
               ? kv__row_get(run->machine, shard, step->key, out)
               : kv__row_get_header(run->machine, shard, step->key, out);
}

/* Steps are compared in pairs, which takes up to 2 GiB of comparisons for long keys. */
static void hash_keys(struct txn_run *run)
{
    for (uint32_t i = 0; i < run->count; i++) {
        run->key_hashes[i] = overlay_key_hash(0, run->steps[i].key);
    }
}

static bool have_same_key(const struct txn_run *run, uint32_t a, uint32_t b)
{
    return run->key_hashes[a] == run->key_hashes[b] && bytes_equal(run->steps[a].key, run->steps[b].key);
}

static void state_append(struct txn_key_state *state, struct bytes tail)
{
    if (tail.size > 0 && state->size + tail.size <= sizeof(state->text)) {
        memcpy(state->text + state->size, tail.data, tail.size);
    }
    state->size += tail.size;
    state->found = true;
}

/* Initializes the state of step `at` from the previous write to its key, or from the stored row. */
static int load_state(struct txn_run *run, uint32_t at)
{
    const struct txn_step *step = &run->steps[at];
    struct txn_key_state *state = &run->states[at];
    for (uint32_t i = at; i-- > 0;) {
        if (txn_step_writes(&run->steps[i]) && have_same_key(run, i, at)) {
            *state = run->states[i]; /* its bytes came with the transaction, or were counted */
            return 0;
        }
    }
    if (run->carried != NULL) {
        *state = *run->carried;
        return 0;
    }
    struct kv_row_view row;
    int error = kv__row_get_header(run->machine, run->shards[at], step->key, &row);
    if (error != 0) {
        return error;
    }
    *state = (struct txn_key_state){0};
    if (row.found) {
        state_append(state, row.row.value);
        state->size = row.value_bytes;
    }
    if (row.row.end_ms != 0) {
        state->ttl_ms = row.row.end_ms - kv__shard_time(run->machine, run->shards[at]);
    }
    run->copied += step->kind == TXN_APPEND ? state->size : 0;
    kv__row_release(run->machine, &row);
    return 0;
}

/* Returns why the step is refused, or 0. */
static int judge_append(struct txn_run *run, uint32_t at)
{
    state_append(&run->states[at], run->steps[at].value);
    bool fits = (run->states[at].size <= VALUE_BYTES_MAX || MUTANT(txn_applied_in_part)) &&
                run->copied <= TXN_APPENDED_BYTES_MAX;
    return fits ? 0 : ERR_TOO_LARGE;
}

/* Resolves the step, and returns why it is refused, or 0. */
static int resolve(struct txn_step *step, struct txn_key_state *state)
{
    if (txn_step_increments(step)) {
        if (state->size > sizeof(state->text)) {
            return ERR_NOT_INTEGER;
        }
        struct bytes stored = bytes_of(state->text, state->size);
        int64_t delta = 0;
        int64_t sum = 0;
        int refusal = counter_parse(step->value, &delta);
        refusal = refusal != 0 ? refusal : counter_add(state->found ? &stored : NULL, delta, &sum);
        if (refusal != 0) {
            return refusal;
        }
        step->value = counter_format(sum, state->text);
        state->size = step->value.size;
        state->found = true;
    } else {
        state->size = 0;
        state_append(state, step->value);
    }
    if (state->ttl_ms != 0 && (step->kind != TXN_INCR || step->ttl_ms == 0)) {
        step->kind = TXN_PUT_KEEP_TTL;
        step->ttl_ms = state->ttl_ms < TTL_MS_MAX ? state->ttl_ms : TTL_MS_MAX;
    } else {
        step->kind = step->ttl_ms != 0 ? TXN_PUT_TTL : TXN_PUT;
        state->ttl_ms = step->ttl_ms;
    }
    return 0;
}

static int judge_write(struct txn_run *run, uint32_t at, int *refusal)
{
    struct txn_step *step = &run->steps[at];
    struct txn_key_state *state = &run->states[at];
    if (step->kind == TXN_PUT || step->kind == TXN_PUT_TTL || step->kind == TXN_DELETE) {
        *state = (struct txn_key_state){.ttl_ms = step->ttl_ms};
        if (step->kind != TXN_DELETE) {
            state_append(state, step->value);
        }
        return 0;
    }
    int error = load_state(run, at);
    if (error == 0) {
        *refusal = step->kind == TXN_APPEND ? judge_append(run, at) : resolve(step, state);
    }
    return error;
}

/* Another transaction may have judged the key while it was there, and is not at its end: nobody says before that it is
 * gone, as gets do not (kv_block.c). */
static bool has_ended_undecided(const struct txn_run *run, const struct txn_step *step,
                                const struct kv_row_view *row)
{
    const struct txn_table *txns = &run->machine->txns;
    return !row->found && row->filed_ms != 0 && txns->prepared_count > 0 &&
           txn_table_lock_of_others(txns, run->shards[step - run->steps], step->key, run->own) !=
               TXN_FREE;
}

static void answer_later_conditions(struct txn_run *run, uint32_t at, const struct kv_row_view *row)
{
    for (uint32_t i = at + 1; i < run->count; i++) {
        const struct txn_step *step = &run->steps[i];
        if (!txn_step_writes(step) && step->kind != TXN_IF_VALUE && have_same_key(run, i, at)) {
            run->known_to_hold[i] = holds(step, row);
        }
    }
}

static uint64_t own_reservation(const struct txn_run *run, uint32_t shard)
{
    for (uint32_t i = 0; i < run->count; i++) {
        if (run->steps[i].kind == TXN_IF_RESERVED && run->shards[i] == shard) {
            return run->steps[i].version;
        }
    }
    return run->own != NULL ? run->own->reservation : 0;
}

/* A prepared transaction keeps one reservation in each shard, and a merge can bring a second one there. */
static bool is_reserved(const struct txn_run *run, uint32_t at)
{
    uint32_t shard = run->shards[at];
    uint64_t number = run->steps[at].version;
    const struct txn_entry *held = kv_reservation_find(run->machine, shard, number);
    return held != NULL && held->number != TXN_REVOKED &&
           (!shard_map_is_range(run->machine->map, shard) ||
            (run->own == NULL && own_reservation(run, shard) == number));
}

/* *refusal: why the step stands in the way, or 0. */
static int judge_step(struct txn_run *run, uint32_t at, int *refusal)
{
    const struct txn_step *step = &run->steps[at];
    *refusal = 0;
    if (txn_step_writes(step)) {
        return judge_write(run, at, refusal);
    }
    if (step->kind == TXN_IF_RESERVED) {
        *refusal = is_reserved(run, at) ? 0 : ERR_VERSION_MISMATCH;
        return 0;
    }
    if (run->known_to_hold[at]) {
        return 0;
    }
    struct kv_row_view row;
    int error = read_row(run, step, &row);
    if (error == 0) {
        *refusal = has_ended_undecided(run, step, &row) ? ERR_BUSY
                   : holds(step, &row)                  ? 0
                                                        : ERR_VERSION_MISMATCH;
        if (*refusal == 0 && row.value_bytes >= LARGE_VALUE_BYTES) {
            answer_later_conditions(run, at, &row);
        }
        kv__row_release(run->machine, &row);
    }
    return error;
}

static bool meets_reservation(const struct txn_run *run, bool takes_locks)
{
    const struct txn_table *txns = &run->machine->txns;
    for (uint32_t i = 0; i < run->count && txns->reserved_count > 0; i++) {
        const struct txn_step *step = &run->steps[i];
        uint32_t shard = run->shards[i];
        if (txn_table_first(txns, shard, TXN_ROLE_RESERVED) != NULL &&
            step->kind != TXN_IF_RESERVED && (takes_locks || txn_step_writes(step)) &&
            kv_reservations_block(run->machine, shard, step, own_reservation(run, shard))) {
            return true;
        }
    }
    return false;
}

/* Reservations come last, so that an outdated transaction fails without waiting for them. */
static int judge(struct txn_run *run, bool takes_locks, struct op_result *result)
{
    hash_keys(run);
    memset(run->known_to_hold, 0, run->count * sizeof(run->known_to_hold[0]));
    for (uint32_t i = 0; i < run->count; i++) {
        int error = judge_step(run, i, &result->error);
        if (error != 0 || result->error != 0) {
            result->version = i;
            return error;
        }
    }
    result->error = meets_reservation(run, takes_locks) ? ERR_BUSY : 0;
    return 0;
}

/* Each append copies its whole value into the change log, up to 8 GiB in all. Finds the changes that
 * the later ones would evict. Overwrites the sizes in run->states. */
static int count_evicted(struct txn_run *run)
{
    uint32_t append_count = 0;
    run->evicted_count = 0;
    for (uint32_t i = 0; i < run->count && run->machine->keeps_changes; i++) {
        append_count += run->steps[i].kind == TXN_APPEND;
    }
    if (append_count < MANY_APPENDS) {
        return 0;
    }
    hash_keys(run);
    for (uint32_t i = 0; i < run->count; i++) {
        const struct txn_step *step = &run->steps[i];
        run->states[i].size = 0;
        int error = step->kind == TXN_APPEND ? load_state(run, i) : 0;
        if (error != 0) {
            return error;
        }
        run->states[i].size += txn_step_writes(step) ? step->value.size : 0;
    }
    uint64_t bytes_max = change_log_capacity(run->machine->changes) + VALUE_BYTES_MAX;
    run->evicted_count = run->count;
    for (uint64_t bytes = 0; run->evicted_count > 0 && bytes <= bytes_max;) {
        bytes += run->states[--run->evicted_count].size;
    }
    return 0;
}

/* A later change of the shard must follow: the gap before its number reports the loss to watchers. */
static bool skips_log(const struct txn_run *run, uint32_t at)
{
    for (uint32_t i = at + 1; at < run->evicted_count && i < run->count; i++) {
        if (run->steps[i].kind == TXN_APPEND && run->shards[i] == run->shards[at]) {
            return true;
        }
    }
    return false;
}

static int change(const struct txn_run *run, const struct txn_step *step, uint64_t *version)
{
    uint32_t shard = run->shards[step - run->steps];
    struct kv_row_change made = {.kind = step->kind == TXN_APPEND   ? KV_ROW_APPEND
                                         : step->kind == TXN_DELETE ? KV_ROW_DELETE
                                                                    : KV_ROW_SET,
                                 .shard = shard,
                                 .txn = run->txn,
                                 .locked_ms = run->locked_ms,
                                 .skips_log = skips_log(run, (uint32_t)(step - run->steps)),
                                 .key = step->key,
                                 .value = step->value};
    struct kv_row_view row = {0};
    if (step->value.data == run->states[step - run->steps].text) {
        made.kind = KV_ROW_APPEND; /* to an empty base: copies the sum, which is freed with `run` */
    }
    if (step->kind == TXN_APPEND || step->kind == TXN_PUT_KEEP_TTL) {
        int error = read_row(run, step, &row);
        if (error != 0) {
            return error;
        }
        made.base = step->kind == TXN_APPEND ? row.row.value : BYTES_EMPTY;
        made.end_ms = row.row.end_ms;
        made.filed_ms = row.filed_ms;
    } else if (step->kind == TXN_DELETE || step->kind == TXN_PUT_TTL) {
        int error = kv__filed_end(run->machine, shard, step->key, &made.filed_ms);
        if (error != 0) {
            return error;
        }
    }
    if (step->kind == TXN_PUT_TTL || (step->kind == TXN_PUT_KEEP_TTL && made.end_ms == 0)) {
        kv__let_rows_end(run->machine);
        made.end_ms = kv__shard_time(run->machine, shard) + step->ttl_ms;
    }
    struct buf marked = {0};
    if (run->locked_ms != 0 && step->kind == TXN_PUT) {
        int error = kv__rewind_keep_mark(run->machine, &made, &marked);
        if (error != 0) {
            return error;
        }
    }
    uint64_t number = kv__change_row(run->machine, &made);
    buf_deinit(&marked);
    *version = step->kind == TXN_DELETE ? *version : number;
    kv__row_release(run->machine, &row);
    return 0;
}

/* A migration throttles the operations addressed to its shard, which a group transaction would evade. */
static bool may_use_shard(const struct kv_machine *machine, const struct op *op, uint32_t shard)
{
    /* Ordered keys that were in one shard become a group transaction, which saves the client a retry. */
    bool was_split = op->kind == OP_TXN && shard != op->shard &&
                     shard_map_is_range(machine->map, op->shard) &&
                     shard_map_is_range(machine->map, shard);
    if (op->options != OP_OPTION_GROUP_TXN && !was_split) {
        return shard == op->shard;
    }
    const struct shard_record *record = &machine->shards[shard];
    return (kv__serves(machine, record) == 0 && record->noted_from == 0) ||
           MUTANT(group_txn_ignores_migration);
}

/* Sets run->shards, or returns why `op` may not use one of the keys. */
static int place_keys(struct txn_run *run, const struct op *op)
{
    const struct shard_map *map = run->machine->map;
    bool knows_ranges = op->as_parts || shard_map_is_range(map, op->shard);
    bool is_fenced = false;
    run->is_of_group = op->options == OP_OPTION_GROUP_TXN;
    for (uint32_t i = 0; i < run->count; i++) {
        uint32_t shard = shard_map_find(map, run->steps[i].key);
        if (shard_map_is_range(map, shard) && !knows_ranges) {
            return ERR_UNSUPPORTED;
        }
        if (!may_use_shard(run->machine, op, shard)) {
            return op->options == OP_OPTION_GROUP_TXN ? ERR_INVALID
                                                      : kv_txns_misplaced(run->machine, op->shard);
        }
        is_fenced |= key_interval_has(map->fence, run->steps[i].key);
        run->is_of_group |= shard != op->shard;
        run->shards[i] = shard;
    }
    return is_fenced ? ERR_BUSY : 0;
}

/* As place_keys, or ERR_BUSY: a transaction over several shards has locked a key. */
static int check_keys(struct txn_run *run, const struct op *op)
{
    const struct txn_table *txns = &run->machine->txns;
    int refusal = place_keys(run, op);
    if (refusal != 0) {
        return refusal;
    }
    if (MUTANT(group_txn_ignores_locks) && op->options == OP_OPTION_GROUP_TXN) {
        return 0;
    }
    for (uint32_t i = 0; i < run->count && txns->prepared_count > 0; i++) {
        enum txn_lock lock =
            txn_table_lock_of_others(txns, run->shards[i], run->steps[i].key, run->own);
        if (lock == TXN_LOCKED || (lock == TXN_READ_ONLY && txn_step_writes(&run->steps[i]) &&
                                   !MUTANT(txn_ignores_read_lock))) {
            kv_renewals_note_writer(run->machine, run->shards[i], run->steps[i].key, run->own);
            return ERR_BUSY;
        }
    }
    return 0;
}

static int make_changes(struct txn_run *run, struct op_result *result)
{
    result->version = 0;
    int error = count_evicted(run);
    for (uint32_t i = 0; i < run->count && error == 0; i++) {
        if (txn_step_writes(&run->steps[i])) {
            const struct kv_row_change write = {.shard = run->shards[i],
                                                .key = run->steps[i].key,
                                                .txn = run->txn,
                                                .locked_ms = run->locked_ms};
            error = kv__remove_if_ended(run->machine, &write);
        }
    }
    for (uint32_t i = 0; i < run->count && error == 0; i++) {
        error = txn_step_writes(&run->steps[i]) ? change(run, &run->steps[i], &result->version) : 0;
        struct txn_entry *used =
            run->steps[i].kind == TXN_IF_RESERVED
                ? kv_reservation_find(run->machine, run->shards[i], run->steps[i].version)
                : NULL;
        if (used != NULL) {
            kv__txn_entry_remove(run->machine, used);
        }
    }
    return error;
}

/* A restore joins changes by this number. Clients choose their IDs, so only a cryptographic hash
 * keeps a user from producing the number of another user's transaction. */
static uint64_t hash_with_user(const struct txn_part *part)
{
    uint8_t identity[3 * sizeof(uint64_t)];
    uint8_t hash[SHA256_DIGEST_LENGTH];
    store_u64(identity, part->user);
    store_u64(identity + sizeof(uint64_t), part->id.part[0]);
    store_u64(identity + 2 * sizeof(uint64_t), part->id.part[1]);
    const uint8_t *hashed = SHA256(identity, sizeof(identity), hash);
    ASSERT(hashed != NULL);
    return load_u64(hash);
}

/* What watchers see of a transaction's ID. A single-shard transaction has none, and is identified
 * by its shard and its first change number. */
static uint64_t change_txn(const struct kv_machine *machine, uint32_t shard,
                           const struct txn_part *part)
{
    if (part != NULL && part->user != 0) {
        return CHANGE_TXN_WITH_USER | (hash_with_user(part) % CHANGE_TXN_WITH_USER);
    }
    if (part != NULL) {
        const uint64_t odd_multiplier = 0x9e3779b97f4a7c15;
        uint64_t hash = part->id.part[0] * odd_multiplier + part->id.part[1];
        return CHANGE_TXN_WITHOUT_USER | (hash % CHANGE_TXN_WITHOUT_USER);
    }
    uint64_t first = machine->shards[shard].version + 1;
    return CHANGE_TXN_NONE + 1 + (first * SHARD_COUNT_MAX + shard) % (CHANGE_TXN_WITH_USER - 2);
}

static struct txn_run *run_create(struct kv_machine *machine)
{
    struct txn_run *run = mem_alloc(sizeof(*run));
    run->machine = machine;
    run->txn = CHANGE_TXN_UNKNOWN;
    run->copied = 0;
    run->is_of_group = false;
    run->locked_ms = 0;
    run->own = NULL;
    run->carried = NULL;
    return run;
}

/* An entry without the option, or of a lower level, replays as the release that wrote it rejected the step. */
static int read_steps(struct txn_run *run, struct bytes steps, uint64_t options)
{
    int error = txn_read(steps, run->steps, &run->count);
    for (uint32_t i = 0; error == 0 && i < run->count; i++) {
        if ((run->steps[i].kind >= TXN_PUT_KEEP_TTL && options == 0) ||
            (run->steps[i].kind == TXN_IF_RESERVED && run->machine->block_level < NODE_LEVEL_V0_4)) {
            error = ERR_INVALID;
        }
    }
    return error;
}

/* The operation's own shard may not change, so the first write identifies the transaction. */
static void begin_group_changes(struct txn_run *run)
{
    for (uint32_t i = 0; i < run->count; i++) {
        if (txn_step_writes(&run->steps[i])) {
            run->txn = change_txn(run->machine, run->shards[i], NULL);
            break;
        }
    }
    kv__barriers_note_group_txn(run->machine);
}

int kv__txn_judge(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                  struct buf *resolved, struct op_result *result)
{
    struct txn_run *run = run_create(machine);
    bool changes = part == NULL || part->verb == TXN_DECIDE;
    if (changes) {
        run->txn = change_txn(machine, op->shard, part);
    }
    int error = 0;
    result->error = read_steps(run, part != NULL ? part->steps : op->value, op->options);
    result->error = result->error != 0 ? result->error : check_keys(run, op);
    if (result->error == 0 && !MUTANT(txn_ignores_conditions)) {
        error = judge(run, !changes, result);
    }
    if (result->error == ERR_BUSY && op->options == OP_OPTION_GROUP_TXN) {
        /* It could wait forever for all its keys to be unlocked at once. Two-phase commit cannot. */
        *result = (struct op_result){.error = ERR_INVALID};
    } else if (result->error == ERR_BUSY) {
        result->version = RESULT_LOCKED;
    } else if (result->error == ERR_UNSUPPORTED) {
        result->version = RESULT_ORDERED_STEP;
    } else if (error == 0 && result->error == 0 && run->is_of_group) {
        begin_group_changes(run);
    }
    if (error == 0 && result->error == 0 && resolved != NULL) {
        txn_put(resolved, run->steps, run->count);
    }
    if (error == 0 && result->error == 0 && changes) {
        error = make_changes(run, result);
    }
    free(run);
    return error;
}

/* Checks that the chunk's keys follow those of the earlier chunks. If it continues their last key, it is judged as of
 * the same time, so that the key cannot expire between two of its steps. */
static int follow_chunks(struct txn_run *run, struct txn_chunk_row *row)
{
    const struct txn_entry *own = run->own;
    struct bytes last = own->steps[own->step_count - 1].key;
    uint32_t same = 0;
    for (uint32_t i = 0; i < run->count; i++) {
        int order = bytes_compare(run->steps[i].key, last);
        if (order < 0) { /* after a merge, the earlier chunk may be one of another planned shard */
            return kv_txns_misplaced(run->machine, own->shard);
        }
        same += order == 0;
    }
    if (same == run->count && !MUTANT(chunk_forgets_last_key)) {
        row->judged_ms = own->number;
        row->since_ms = own->since_ms; /* locked_ms_of compares the two */
        row->last = own->chunks->last;
        run->carried = row->last.written ? &row->last.state : NULL;
    }
    return same == 0 || same == run->count ? 0 : ERR_INVALID;
}

static void note_last_key(const struct txn_run *run, struct txn_last_key *last)
{
    struct bytes greatest = run->steps[0].key;
    for (uint32_t i = 0; i < run->count; i++) {
        int order = bytes_compare(run->steps[i].key, greatest);
        if (order > 0) {
            greatest = run->steps[i].key;
            *last = (struct txn_last_key){0};
        }
        if (order >= 0 && txn_step_writes(&run->steps[i])) {
            *last = (struct txn_last_key){.written = true, .state = run->states[i]};
        }
    }
}

int kv__txn_judge_chunk(struct kv_machine *machine, const struct op *op, struct txn_chunk_row *row,
                        struct buf *resolved, struct op_result *result)
{
    struct txn_run *run = run_create(machine);
    run->own = txn_table_find(&machine->txns, op->shard, TXN_ROLE_PREPARED, row->part.id);
    int error = 0;
    result->error = read_steps(run, row->part.steps, op->options);
    if (result->error == 0 && run->own != NULL) {
        result->error = follow_chunks(run, row);
    }
    if (result->error == 0) {
        result->error = check_keys(run, op);
        kv_renewals_note_chunk(machine, run->steps, run->count, result->error == ERR_BUSY);
    }
    if (result->error == 0) {
        machine->judged_ms = row->judged_ms;
        error = judge(run, true, result);
        machine->judged_ms = 0;
    }
    if (result->error == ERR_BUSY) {
        result->version = 0; /* not RESULT_LOCKED, whose quick retries would flood the log */
    } else if (result->error == ERR_UNSUPPORTED) {
        result->version = RESULT_ORDERED_STEP;
    } else if (error == 0 && result->error == 0) {
        note_last_key(run, &row->last);
        txn_put(resolved, run->steps, run->count);
    }
    free(run);
    return error;
}

/* How long ago the entry was prepared. That is unknown if it has migrated since, which restarts `since_ms`: the shard's
 * clock omits an outage of its former group. */
static uint32_t locked_ms_of(const struct kv_machine *machine, const struct txn_entry *entry)
{
    if (entry->number != entry->since_ms + machine->shards[entry->shard].clock_ahead_ms) {
        return CHANGE_LOCKED_UNKNOWN;
    }
    uint64_t now_ms = machine->time_ms;
    uint64_t locked_ms = now_ms > entry->since_ms ? now_ms - entry->since_ms : 1; /* 0: not prepared */
    return locked_ms < UINT32_MAX ? (uint32_t)locked_ms : UINT32_MAX;
}

int kv__txn_make(struct kv_machine *machine, const struct txn_entry *entry,
                 struct op_result *result)
{
    struct txn_run *run = run_create(machine);
    run->txn = change_txn(machine, entry->shard, &entry->part);
    run->count = entry->step_count;
    run->locked_ms = locked_ms_of(machine, entry);
    memcpy(run->steps, entry->steps, entry->step_count * sizeof(run->steps[0]));
    for (uint32_t i = 0; i < run->count; i++) {
        run->shards[i] = entry->shard;
    }
    int error = make_changes(run, result);
    free(run);
    return error;
}

int kv__run_txn(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    if (op->request != NULL && !op->as_parts && shard_map_is_range(machine->map, op->shard)) {
        result->error = ERR_SHARD_RANGE; /* a retry after a split could not read its record */
        return 0;
    }
    int error = kv__txn_judge(machine, op, NULL, NULL, result);
    kv_renewals_note(machine, op, result);
    return error;
}
