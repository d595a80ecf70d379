/* Blocks of operations: applied from the log, and read. Apply thread.
 *
 * An operation is executed when its shard is SERVING, and then it ends in a result that is kept in
 * the client's session; what is refused (wrong group, full tables, too old, a locked key) is not executed and not
 * kept, so that the same sequence may run elsewhere or later.
 *
 * Rows are prefetched for 16 operations at a time, to overlap CPU cache misses. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/crc32c.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "proto/command.h"
#include "proto/counter.h"
#include "shardkv/machine/ranges/kv_ranges.h"
#include "shardkv/machine/request/kv_requests.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

struct block_run {
    struct kv_machine *machine;
    const struct block_header *header;
    uint64_t time_ms;
    uint8_t flags;
};

static uint64_t put_row(struct kv_machine *machine, const struct op *op, uint64_t filed_ms,
                        uint64_t end_ms)
{
    return kv__change_row(machine, &(struct kv_row_change){.kind = KV_ROW_SET,
                                                           .shard = op->shard,
                                                           .key = op->key,
                                                           .value = op->value,
                                                           .end_ms = end_ms,
                                                           .filed_ms = filed_ms});
}

/* Its value and the operation's behind it, with this end. */
static uint64_t add_to_row(struct kv_machine *machine, const struct op *op,
                           const struct kv_row_view *row, uint64_t end_ms)
{
    return kv__change_row(machine, &(struct kv_row_change){.kind = KV_ROW_APPEND,
                                                           .shard = op->shard,
                                                           .key = op->key,
                                                           .value = op->value,
                                                           .base = row->row.value,
                                                           .end_ms = end_ms,
                                                           .filed_ms = row->filed_ms});
}

/* ---- the operations: a function for each row of proto/operations.h --------------------------- */

/* In the machine's time, which may be behind the clock: so far, and no more, the answer may be wrong. */
enum { TTL_WRONG_MS_MAX = 10 };

/* 0: the row does not expire. */
static uint64_t read_ttl_ms(struct kv_machine *machine, const struct op *op,
                            const struct data_row *row)
{
    if (row->end_ms == 0) {
        return 0;
    }
    uint64_t until_ms = machine->time_ms + TTL_WRONG_MS_MAX;
    machine->read_until_ms = until_ms < machine->read_until_ms ? until_ms : machine->read_until_ms;
    return row->end_ms - kv__shard_time(machine, op->shard);
}

/* `row` is there; what the result points at is copied before anything else happens. */
static void read_get(struct kv_machine *machine, const struct op *op, const struct data_row *row,
                     struct op_result *result)
{
    (void)machine;
    (void)op;
    result->value = row->value;
}

static void read_ttl(struct kv_machine *machine, const struct op *op, const struct data_row *row,
                     struct op_result *result)
{
    if (row->end_ms == 0) {
        return;
    }
    int size = snprintf(machine->ttl_text, sizeof(machine->ttl_text), "%" PRIu64,
                        read_ttl_ms(machine, op, row));
    result->value = bytes_of(machine->ttl_text, (size_t)size);
}

/* The row's expiry time after a write with these TTL options; 0: none. */
static uint64_t end_after(struct kv_machine *machine, uint32_t shard, const struct data_row *row,
                          uint64_t options)
{
    uint64_t ttl_ms = options >> OP_OPTION_TTL_SHIFT;
    if ((options & OP_OPTION_KEEP_TTL) != 0 && row->end_ms != 0) {
        return row->end_ms;
    }
    if (ttl_ms == 0) {
        return 0;
    }
    kv__let_rows_end(machine);
    return kv__shard_time(machine, shard) + ttl_ms;
}

/* Without options it removes the TTL. The old expiry time stays filed, because the row is not read. */
static int run_put(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    if (op->options == 0) {
        result->version = put_row(machine, op, 0, 0);
        return 0;
    }
    struct kv_row_view row;
    int error = kv__row_get_header(machine, op->shard, op->key, &row);
    if (error == 0) {
        uint64_t end_ms = end_after(machine, op->shard, &row.row, op->options);
        result->version = put_row(machine, op, row.filed_ms, end_ms);
        kv__row_release(machine, &row);
    }
    return error;
}

static int run_incr(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    struct kv_row_view row;
    int error = kv__row_get(machine, op->shard, op->key, &row);
    if (error != 0) {
        return error;
    }
    int64_t sum = 0;
    result->error = counter_add(row.found ? &row.row.value : NULL, op->delta, &sum);
    if (result->error == 0) {
        uint8_t text[COUNTER_BYTES_MAX];
        uint64_t options = op->options != 0 ? op->options : OP_OPTION_KEEP_TTL;
        /* An append to an empty base copies the value; KV_ROW_SET would only borrow it. */
        const struct kv_row_change change = {.kind = KV_ROW_APPEND,
                                             .shard = op->shard,
                                             .key = op->key,
                                             .value = counter_format(sum, text),
                                             .end_ms =
                                                 end_after(machine, op->shard, &row.row, options),
                                             .filed_ms = row.filed_ms};
        (void)kv__change_row(machine, &change);
        result->version = (uint64_t)sum;
    }
    kv__row_release(machine, &row);
    return 0;
}

static int run_put_ttl(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    uint64_t filed_ms = 0;
    kv__let_rows_end(machine);
    int error = kv__filed_end(machine, op->shard, op->key, &filed_ms);
    if (error == 0) {
        result->version =
            put_row(machine, op, filed_ms, kv__shard_time(machine, op->shard) + op->ttl_ms);
    }
    return error;
}

/* Gives the row another end, if there is one; 0: it stays. */
static int change_end(struct kv_machine *machine, const struct op *op, uint64_t end_ms,
                      struct op_result *result)
{
    struct kv_row_view row;
    kv__let_rows_end(machine);
    int error = kv__row_get(machine, op->shard, op->key, &row);
    if (error != 0) {
        return error;
    }
    if (!row.found) {
        result->error = ERR_NOT_FOUND;
    } else if (row.row.end_ms == end_ms) {
        result->version = row.row.version; /* nothing is to be changed */
    } else {
        result->version = add_to_row(machine, op, &row, end_ms);
    }
    kv__row_release(machine, &row);
    return 0;
}

static int run_touch(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    return change_end(machine, op, kv__shard_time(machine, op->shard) + op->ttl_ms, result);
}

static int run_persist(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    return change_end(machine, op, 0, result);
}

/* A row that expires keeps its end. */
static int run_append(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    struct kv_row_view row;
    int error = kv__row_get(machine, op->shard, op->key, &row);
    if (error != 0) {
        return error;
    }
    if (op->value.size > VALUE_BYTES_MAX - row.row.value.size) {
        result->error = ERR_TOO_LARGE;
        result->version = row.row.version;
    } else {
        result->version = add_to_row(machine, op, &row, row.row.end_ms);
    }
    kv__row_release(machine, &row);
    return 0;
}

/* Like a put, it removes the TTL unless it has options. */
static int run_cas(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    struct kv_row_view row;
    int error = kv__row_get_header(machine, op->shard, op->key, &row);
    if (error != 0) {
        return error;
    }
    if (row.row.version != op->expected_version && !MUTANT(cas_ignores_version)) {
        result->error = ERR_VERSION_MISMATCH;
        result->version = row.row.version;
    } else {
        uint64_t end_ms = end_after(machine, op->shard, &row.row, op->options);
        result->version = put_row(machine, op, row.filed_ms, end_ms);
    }
    kv__row_release(machine, &row);
    return 0;
}

/* Of an absent key too: no read, unless rows of the shard expire, and done either way. The result's
 * version is the key's, which has none any more. */
static int run_delete(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    struct kv_row_change change = {.kind = KV_ROW_DELETE, .shard = op->shard, .key = op->key};
    int error = kv__filed_end(machine, op->shard, op->key, &change.filed_ms);
    if (error == 0) {
        (void)kv__change_row(machine, &change);
    }
    result->version = 0;
    return error;
}

/* BUSY: it was not executed. */
static int run(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    if (machine->txns.prepared_count + machine->txns.reserved_count > 0 &&
        kv__waits_for_txn(machine, op)) {
        kv_renewals_note_writer(machine, op->shard, op->key, NULL);
        *result = (struct op_result){.error = ERR_BUSY, .version = RESULT_LOCKED};
        return 0;
    }
    if (machine->keeps_changes && op->kind != OP_TXN && op->kind != OP_TXN_PART) {
        const struct kv_row_change write = {.shard = op->shard, .key = op->key};
        int error = kv__remove_if_ended(machine, &write);
        if (error != 0) {
            return error;
        }
    }
    switch (op->kind) {
#define run_txn         kv__run_txn /* of many keys: kv_txn.c */
#define run_txn_part    kv__run_txn_part
#define RUN_WRITE(word) return run_##word(machine, op, result)
#define RUN_READ(word)                                                                             \
    result->error = ERR_PROTOCOL; /* never in the log */                                           \
    return 0
#define RUN(NAME, number, word, Method, access, arguments, level, others, help, more)              \
    case OP_##NAME:                                                                                \
        RUN_##access(word);
        OPERATIONS_KNOWN(RUN)
    }
    UNREACHABLE();
}

/* Whether a hash shard delays the key because of the fence, or refuses it as an ordered one. */
static bool refuses_key(const struct kv_machine *machine, const struct op *op,
                        struct op_result *result)
{
    const struct shard_map *map = machine->map;
    if (map->version == SHARD_MAP_FIRST_VERSION || shard_map_is_range(map, op->shard)) {
        return false;
    }
    if (key_interval_has(map->fence, op->key) && !kv_txns_pass_fence(machine, op) &&
        !MUTANT(write_ignores_fence)) {
        *result = (struct op_result){.error = ERR_BUSY, .version = RESULT_LOCKED};
        return true;
    }
    if (shard_map_is_range(map, shard_map_find(map, op->key))) {
        *result = (struct op_result){.error = ERR_UNSUPPORTED, .version = RESULT_ORDERED_KEY};
        return true;
    }
    return false;
}

static int run_once(const struct block_run *block, const struct op *op, struct op_result *result)
{
    if (refuses_key(block->machine, op, result)) {
        return op->request != NULL ? kv__replay_request(block->machine, op, result) : 0;
    }
    if (op->request != NULL || op->kind == OP_TXN_PART) {
        return kv__run_once(block->machine, op, block->time_ms, run, result);
    }
    return run(block->machine, op, result);
}

static void read_row(struct kv_machine *machine, const struct op *op, const struct data_row *row,
                     struct op_result *result)
{
    result->version = row->version;
    if (row->end_ms != 0) {
        uint64_t end_ms = row->end_ms - machine->shards[op->shard].clock_ahead_ms;
        machine->read_until_ms = end_ms < machine->read_until_ms ? end_ms : machine->read_until_ms;
    }
    switch (op->kind) {
#define ANSWER_READ(word)  read_##word(machine, op, row, result)
#define ANSWER_WRITE(word) result->error = ERR_PROTOCOL /* never without the log */
#define ANSWER(NAME, number, word, Method, access, arguments, level, others, help, more)           \
    case OP_##NAME:                                                                                \
        ANSWER_##access(word);                                                                     \
        break;
        OPERATIONS_KNOWN(ANSWER)
    }
}

/* ---- sessions ---- */

/* The client's session of this shard, made if it has none. *refused: SESSIONS_FULL. */
static int session_of(struct kv_machine *machine, uint32_t shard, uint64_t client_id,
                      struct session_entry **out, int *refused)
{
    int error = session_cache_get(&machine->sessions, &machine->store, shard, client_id, out);
    if (error != ERR_NOT_FOUND) {
        return error;
    }
    if (machine->shards[shard].session_count >= machine->options.sessions_per_shard_max) {
        *refused = ERR_SESSIONS_FULL;
        return 0;
    }
    machine->shards[shard].session_count++;
    kv__shard_touch(machine, shard);
    if (machine->shards[shard].session_count == 1) {
        machine->table_dirty =
            true; /* the driver wants to know whether there is anything to expire */
    }
    *out = session_cache_add(&machine->sessions, shard, client_id);
    return 0;
}

/* The client's session that the shard has yet to inherit; NULL: there is none. */
static int donor_session(struct kv_machine *machine, uint32_t shard, uint64_t client_id,
                         struct session_entry **out)
{
    uint32_t donor = kv__donor(machine, shard, INHERIT_SESSIONS);
    if (donor == 0 || MUTANT(donor_session_ignored)) {
        return 0;
    }
    int error = session_cache_get(&machine->sessions, &machine->store, donor, client_id, out);
    return error == ERR_NOT_FOUND ? 0 : error;
}

static int run_with_session(struct block_run *block, const struct op *op, uint32_t fingerprint,
                            struct op_result *result)
{
    struct kv_machine *machine = block->machine;
    struct session_entry *entry = NULL;
    struct session_entry *inherited = NULL;
    int error = donor_session(machine, op->shard, block->header->client_id, &inherited);
    const struct session_result *kept = NULL;
    /* With these zeros, the check does not change the donor's session. */
    enum session_verdict verdict =
        inherited != NULL
            ? session_check(&inherited->session, 0, op->sequence, fingerprint, 0, &kept)
            : SESSION_EXECUTE;
    if (verdict == SESSION_EXECUTE || verdict == SESSION_FULL) {
        error = error != 0 ? error
                           : session_of(machine, op->shard, block->header->client_id, &entry,
                                        &result->error);
        if (error != 0 || result->error != 0) {
            return error;
        }
        session_cache_mark_dirty(&machine->sessions, entry);
        verdict = session_check(&entry->session, block->header->acked_below, op->sequence,
                                fingerprint, block->time_ms, &kept);
    }
    switch (verdict) {
    case SESSION_EXECUTE:
        break;
    case SESSION_REPEAT:
        if (MUTANT(retry_executed_again)) {
            return run(machine, op, result);
        }
        result->error = err_from_wire(kept->code);
        result->version = kept->version;
        return 0;
    case SESSION_STALE:
        result->error = ERR_SEQUENCE_STALE;
        return 0;
    case SESSION_REUSED:
        result->error = ERR_SEQUENCE_REUSED;
        return 0;
    case SESSION_FULL:
        result->error = ERR_BUSY;
        return 0;
    }
    error = run_once(block, op, result);
    if (error == 0 && result->error != ERR_BUSY) {
        session_record(&entry->session, &(struct session_result){
                                            .sequence = op->sequence,
                                            .fingerprint = fingerprint,
                                            .code = err_to_wire(result->error),
                                            .version = result->version,
                                        });
    }
    return error;
}

/* ---- blocks ---- */

static int run_op(struct block_run *block, const struct op *op, uint32_t fingerprint,
                  struct op_result *result)
{
    const struct shard_record *record = kv__shard(block->machine, op->shard);
    result->error = record == NULL                        ? ERR_WRONG_GROUP
                    : MUTANT(write_skips_ownership_check) ? 0
                                                          : kv__serves(block->machine, record);
    if (result->error != 0) {
        block->flags |= KV_RESULT_REFUSED;
        return 0;
    }
    if (block->header->client_id == 0) {
        return run_once(block, op, result);
    }
    if (block->header->age_ms > COMMAND_AGE_MS_MAX && !MUTANT(expired_command_executed)) {
        result->error = ERR_SESSION_EXPIRED;
        return 0;
    }
    return run_with_session(block, op, fingerprint, result);
}

/* Operations that are read before the first of them runs, so that what they need of a large table
 * comes from memory together and not one after the other. */
enum { OPS_TOGETHER = STORE_EXPECTED_MAX };

struct coming_op {
    struct op op;
    int error; /* of reading it */
    uint32_t fingerprint;
};

/* Omits the user of a transaction: a retry may get another, if the access rules or the cluster version have changed. */
static uint32_t fingerprint_of(const struct op *op, const uint8_t *start, const uint8_t *end)
{
    struct txn_part part;
    if (op->kind != OP_TXN_PART || op->options != OP_OPTION_LARGE_TXN ||
        txn_part_of(op, &part) != 0) {
        return crc32c_extend(0, start, (size_t)(end - start));
    }
    struct buf sent = {0};
    part.user = 0;
    part.yields = false;
    txn_part_put_op(&sent, op, &part);
    uint32_t crc = crc32c_extend(0, sent.data, sent.size);
    buf_deinit(&sent);
    return crc;
}

static void read_ops(const struct block_run *block, struct block_reader *reader,
                     struct coming_op *ops, uint32_t count)
{
    const struct kv_machine *machine = block->machine;
    uint32_t shards[OPS_TOGETHER];
    uint32_t shard_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        const uint8_t *start = reader->reader.at;
        ops[i] = (struct coming_op){.op.kind = OP_PUT};
        ops[i].error = block_next(reader, &ops[i].op);
        if (ops[i].error == 0) {
            ops[i].fingerprint = MUTANT(fingerprint_omits_value)
                                     ? crc32c_extend(0, ops[i].op.key.data, ops[i].op.key.size)
                                     : fingerprint_of(&ops[i].op, start, reader->reader.at);
            ops[i].op.shard = op_shard(&ops[i].op, machine->map);
        }
        if (ops[i].error == 0 && ops[i].op.shard < machine->shard_count) {
            shards[shard_count++] = ops[i].op.shard;
            __builtin_prefetch(&machine->shards[ops[i].op.shard], 1);
            last_changes_expect(machine->last_changes, ops[i].op.key);
        }
    }
    if (shard_count > 1) {
        session_cache_expect(&machine->sessions, shards, shard_count, block->header->client_id);
    }
}

static int run_counted(struct block_run *block, const struct coming_op *coming,
                       struct op_result *result)
{
    struct kv_machine *machine = block->machine;
    struct row_reads reads = {0};
    machine->row_reads = &reads;
    int error = run_op(block, &coming->op, coming->fingerprint, result);
    machine->row_reads = NULL;
    block->flags |= result->error == ERR_UNSUPPORTED || result->error == ERR_SHARD_RANGE
                        ? KV_RESULT_REFUSED
                        : 0;
    if (reads.value_bytes > 0 && machine->block_level >= NODE_LEVEL_V0_4) {
        apply_cost_add(&machine->cost, &coming->op, result, reads, machine->keeps_changes);
    }
    return error;
}

static uint8_t cost_flags(uint64_t bytes)
{
    return (uint8_t)(bytes == 0 ? 0 : (64 - __builtin_clzll(bytes)) << KV_RESULT_COST_SHIFT);
}

/* Of this very block, when a crash came behind a barrier within it. */
static uint32_t ops_applied_before(const struct kv_machine *machine,
                                   const struct sm_command *command, uint32_t ordinal)
{
    bool next =
        command->position.index == machine->partial_index && ordinal == machine->partial_count;
    return next && !MUTANT(operation_applied_again_after_crash) ? machine->partial_ops : 0;
}

int kv__apply_block(struct kv_machine *machine, const struct sm_command *command, uint32_t ordinal)
{
    struct block_reader reader;
    struct buf *out = command->result;
    if (block_open(command->payload, &reader) != 0) {
        return 0; /* the leader checked it before; whoever waits sees an empty answer */
    }
    struct block_run block = {
        .machine = machine, .header = &reader.header, .time_ms = command->time_ms};
    machine->block_age_ms = reader.header.age_ms;
    machine->block_level = command->level;
    size_t flags_at = 0;
    if (out != NULL) {
        flags_at = out->size;
        put_u8(out, 0);
        results_put_count(out, reader.header.count);
    }
    uint32_t applied_before = ops_applied_before(machine, command, ordinal);
    if (applied_before == 0) {
        machine->cost.block_bytes = 0;
    }
    struct coming_op ops[OPS_TOGETHER];
    for (uint32_t i = 0; i < reader.header.count; i++) {
        uint32_t left = reader.header.count - i;
        if (i % OPS_TOGETHER == 0) {
            read_ops(&block, &reader, ops, left < OPS_TOGETHER ? left : OPS_TOGETHER);
        }
        if (i < applied_before) {
            continue; /* nobody has waited for the result since before the crash */
        }
        const struct coming_op *coming = &ops[i % OPS_TOGETHER];
        if (apply_cost_cuts(&machine->cost, &coming->op)) {
            block.flags |= KV_RESULT_CUT;
            break;
        }
        struct op_result result = {.error = coming->error};
        int error = result.error == 0 ? run_counted(&block, coming, &result) : 0;
        if (error == 0 && machine->overlay.copied_bytes > machine->options.copied_bytes_max) {
            error = kv__barrier(machine, command->position.index, ordinal,
                                MUTANT(barrier_omits_last_operation) ? i : i + 1);
        }
        if (error != 0) {
            return error;
        }
        if (out != NULL) {
            results_put(out, coming->op.kind, &result);
        }
    }
    if (out != NULL) {
        out->data[flags_at] = block.flags | cost_flags(machine->cost.block_bytes);
    }
    return 0;
}

/* ---- reading ---- */

/* Whether a transaction over several shards may have changed the row, as others can see already; or has judged it
 * before it expired. */
static bool is_undecided(const struct kv_machine *machine, const struct op *op,
                         const struct kv_row_view *row)
{
    enum txn_lock lock = txn_table_lock(&machine->txns, op->shard, op->key);
    return (lock == TXN_LOCKED && !MUTANT(get_ignores_lock)) ||
           (lock == TXN_READ_ONLY && !row->found && row->filed_ms != 0);
}

/* A row expires without a command of its own, so the last entry may have caused that. */
static uint64_t change_age(const struct kv_machine *machine, const struct op *op,
                           const struct kv_row_view *row)
{
    if (!row->found && row->filed_ms != 0 && !MUTANT(expired_key_seems_unchanged)) {
        return 0;
    }
    uint64_t index = machine->applied.index; /* only this thread writes it */
    return index - min_of(index, last_changes_bound(machine->last_changes, op->key));
}

struct read_bytes {
    size_t answered;
    size_t discarded; /* of rows that were read but not returned, as for a TTL or a locked key */
};

/* Appends one get's result. A value that does not fit any more is answered BUSY: it was not read,
 * ask again. */
static int read_one(struct kv_machine *machine, const struct op *op, struct read_bytes *bytes,
                    uint8_t *flags, struct buf *out)
{
    struct op_result result = {0};
    struct kv_row_view row = {0};
    bool skip = MUTANT(get_returns_neighbor_value) &&
                (kv__shard(machine, op->shard) == NULL ||
                 kv__serves(machine, kv__shard(machine, op->shard)) != 0);
    struct row_lookup *lookup = skip ? NULL : kv__reads_next(machine);
    const struct shard_record *record = kv__shard(machine, op->shard);
    result.error = record == NULL                       ? ERR_WRONG_GROUP
                   : MUTANT(read_skips_ownership_check) ? 0
                                                        : kv__serves(machine, record);
    if (result.error != 0) {
        *flags |= KV_RESULT_REFUSED;
    } else if (bytes->discarded > VALUE_BYTES_MAX) {
        result.error = ERR_BUSY; /* or one batch could make the apply thread read 64 GiB */
    } else if (refuses_key(machine, op, &result)) {
        *flags |= result.error == ERR_UNSUPPORTED ? KV_RESULT_REFUSED : 0;
    } else {
        int error = kv__row_read(machine, op->shard, op->key, lookup, &row);
        if (error != 0) {
            return error;
        }
        if (machine->txns.prepared_count > 0 && is_undecided(machine, op, &row)) {
            result = (struct op_result){.error = ERR_BUSY, .version = RESULT_LOCKED};
        } else if (row.found) {
            read_row(machine, op, &row.row, &result);
        } else {
            result.error = ERR_NOT_FOUND;
        }
        if (result.value.size > VALUE_BYTES_MAX - bytes->answered) {
            result = (struct op_result){.error = ERR_BUSY};
        }
        bytes->answered += result.value.size;
        bytes->discarded += max_of(row.pinned.bytes.size, result.value.size) - result.value.size;
    }
    bool with_ttl = op->options == OP_OPTION_RETURN_TTL && result.error == 0;
    uint64_t ttl_ms = with_ttl ? read_ttl_ms(machine, op, &row.row) : 0;
    if (machine->read_until_ms < machine->read_horizon_ms) {
        machine->read_until_ms = UINT64_MAX;
        result = (struct op_result){.error = ERR_NOT_LEADER};
    }
    put_varint(&machine->read_ages, change_age(machine, op, &row));
    machine->read_all_well &= result.error == 0;
    if (with_ttl && result.error == 0) {
        results_put_with_ttl(out, &result, ttl_ms);
    } else {
        results_put(out, OP_GET, &result);
    }
    kv__row_release(machine, &row);
    return 0;
}

static void expect_rows(struct kv_machine *machine, const struct coming_op *ops, uint32_t count)
{
    struct store_key keys[OPS_TOGETHER];
    struct bytes views[OPS_TOGETHER];
    size_t key_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (ops[i].error == 0) {
            key_of_data(kv__data_shard(machine, ops[i].op.shard), ops[i].op.key, &keys[key_count]);
            views[key_count] = store_key_view(&keys[key_count]);
            key_count++;
        }
    }
    machine->store.ops->expect(machine->store.store, views, key_count);
}

static void read_gets(struct kv_machine *machine, struct block_reader *reader,
                      struct coming_op *ops, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        ops[i] = (struct coming_op){.op.kind = OP_GET};
        ops[i].error = block_next(reader, &ops[i].op);
        if (ops[i].error == 0) {
            ops[i].op.shard = op_shard(&ops[i].op, machine->map);
        }
        if (ops[i].error == 0 && ops[i].op.shard < machine->shard_count) {
            __builtin_prefetch(&machine->shards[ops[i].op.shard]);
            last_changes_expect(machine->last_changes, ops[i].op.key);
        }
    }
    bool looked_up = machine->reads.next != machine->reads.next_end; /* before, with others */
    if (count > 1 && !looked_up && machine->store.ops->expect != NULL) {
        expect_rows(machine, ops, count);
    }
}

int kv_machine_read(struct kv_machine *machine, struct bytes bytes, struct buf *out)
{
    struct block_reader reader;
    if (block_open(bytes, &reader) != 0) {
        return 0;
    }
    ASSERT(!kv__has_unwritten_rows(machine));
    size_t flags_at = out->size;
    put_u8(out, 0);
    results_put_count(out, reader.header.count);
    struct read_bytes value_bytes = {0};
    uint8_t flags = 0;
    machine->read_until_ms = UINT64_MAX;
    machine->read_all_well = true;
    buf_clear(&machine->read_ages);
    struct coming_op ops[OPS_TOGETHER];
    for (uint32_t i = 0; i < reader.header.count; i++) {
        uint32_t left = reader.header.count - i;
        if (i % OPS_TOGETHER == 0) {
            read_gets(machine, &reader, ops, left < OPS_TOGETHER ? left : OPS_TOGETHER);
        }
        const struct coming_op *coming = &ops[i % OPS_TOGETHER];
        if (coming->error != 0) {
            struct op_result result = {.error = coming->error};
            machine->read_all_well = false;
            put_varint(&machine->read_ages, 0);
            results_put(out, OP_GET, &result);
            continue;
        }
        int error = read_one(machine, &coming->op, &value_bytes, &flags, out);
        if (error != 0) {
            return error;
        }
    }
    out->data[flags_at] = flags;
    machine->read_row_bytes = value_bytes.answered + value_bytes.discarded;
    return 0;
}

int kv_machine_read_before(struct kv_machine *machine, struct bytes block, uint64_t horizon_ms,
                           struct buf *result)
{
    machine->read_horizon_ms = MUTANT(follower_returns_expired_key) ? 0 : horizon_ms;
    int error = kv_machine_read(machine, block, result);
    machine->read_horizon_ms = 0;
    return error;
}

bool kv_machine_read_all_well(const struct kv_machine *machine)
{
    return machine->read_all_well;
}

struct bytes kv_machine_read_ages(const struct kv_machine *machine, uint64_t *applied_index)
{
    *applied_index = machine->applied.index;
    return buf_view(&machine->read_ages);
}

size_t kv_machine_read_row_bytes(const struct kv_machine *machine)
{
    return machine->read_row_bytes;
}

uint64_t kv_machine_read_until(const struct kv_machine *machine)
{
    return machine->read_until_ms;
}
