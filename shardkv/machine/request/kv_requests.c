/* Decides whether an operation with a request ID runs, and what is recorded. Apply thread.
 *
 * The forwarding server hashes the user, the ID and the write's position in its batch to 128
 * bits. It sends the hash with the write, in its ordinary batches and under its own session
 * (client/embedded.h). IDs therefore create no sessions.
 *
 * Each attempt across shards is a separate transaction:
 *
 * - DECIDE finds no record: it commits as usual, and records the commit.
 * - DECIDE finds a record: it does nothing. The client reads the record with RESOLVE, and
 *   cancels its attempt.
 * - A step fails on any shard: the client sends the failure with RESOLVE. The coordinator
 *   records it unless it has a record, and returns the recorded result.
 * - A group transaction finds no record: it runs, and stores the same records as a two-phase
 *   commit.
 * - A group transaction finds a record: it does nothing. The client continues with a two-phase
 *   commit, which reads the record.
 *
 * A retry whose condition fails because the first attempt committed thus reports success. If the
 * coordinator does not answer, the outcome is unknown.
 *
 * A transaction returns the version of its last write, which a participant assigns only at
 * FINISH. That participant records the version, even if its leader finishes the transaction. A
 * client that lacks the version reads it with RESOLVE, which waits while the key is locked. The
 * version is 0 if the participant does not answer before the deadline. */
#include "shardkv/machine/request/kv_requests.h"

#include "base/codec.h"
#include "base/mutant.h"

#include <stdlib.h>

struct attempt {
    struct kv_machine *machine;
    const struct op *op;
    kv_run_fn run;
    struct request_record record; /* to be stored */
    bool matches_any;             /* fingerprint */
};

/* A coordinator sees only its own steps, so the client supplies the fingerprint of a cross-shard
 * transaction. The lowest bit keeps these apart from the ones computed here. */
static uint64_t fingerprint_of(const struct op *op)
{
    if (op->kind == OP_TXN_PART) {
        return load_u64(op->request + REQUEST_ID_BYTES) | 1U;
    }
    if (op->as_parts) {
        return request_fingerprint(0, op->value) | 1U;
    }
    uint8_t numbers[2 * sizeof(uint64_t)];
    store_u64(numbers, op->expected_version);
    store_u64(numbers + sizeof(uint64_t), op->options);
    uint64_t hash = request_fingerprint(op->kind, bytes_of(numbers, sizeof(numbers)));
    return request_fingerprint(request_fingerprint(hash, op->key), op->value) << 1U;
}

/* ERR_NOT_FOUND if this is the first attempt. */
static int replay(const struct attempt *attempt, struct op_result *result)
{
    struct request_record first;
    int error = kv__request_find(attempt->machine, attempt->op->shard, attempt->record.id, &first);
    if (error == 0) {
        bool same = attempt->matches_any || first.fingerprint == attempt->record.fingerprint;
        result->error = same ? first.error : ERR_INVALID;
        result->version = same ? first.version : RESULT_ID_REUSED;
    }
    return error;
}

static void record_result(struct attempt *attempt, const struct op_result *result)
{
    attempt->record.error = result->error;
    attempt->record.version = result->version;
    kv__request_add(attempt->machine, attempt->op->shard, &attempt->record, false);
}

static int run_write(struct attempt *attempt, struct op_result *result)
{
    int error = replay(attempt, result);
    if (error != ERR_NOT_FOUND) {
        return error;
    }
    error = attempt->run(attempt->machine, attempt->op, result);
    if (error == 0 && result->error != ERR_BUSY && result->error != ERR_UNSUPPORTED &&
        result->error != ERR_SHARD_RANGE) {
        record_result(attempt, result);
    }
    return error;
}

/* ---- cross-shard transactions ---- */

/* Records only a commit. The client reports a failure with RESOLVE, because only it can translate
 * the index of the step. */
static int run_decide(struct attempt *attempt, struct op_result *result)
{
    int error = replay(attempt, result);
    if (error != ERR_NOT_FOUND) {
        *result = (struct op_result){.error = ERR_INVALID, .version = RESULT_ID_RECORDED};
        return error;
    }
    error = attempt->run(attempt->machine, attempt->op, result);
    if (error == 0 && result->error == 0) {
        record_result(attempt, result);
    }
    return error;
}

static int run_resolve(struct attempt *attempt, const struct txn_part *part,
                       struct op_result *result)
{
    int error = replay(attempt, result);
    if (error != ERR_NOT_FOUND) {
        return error;
    }
    const struct op *op = attempt->op;
    if (part->failure != 0) {
        *result = (struct op_result){.error = part->failure, .version = part->failed_step};
        if (!MUTANT(failed_request_not_fenced)) {
            record_result(attempt, result);
        }
    } else if (txn_table_lock(&attempt->machine->txns, op->shard, op->key) != TXN_FREE) {
        *result = (struct op_result){.error = ERR_BUSY, .version = RESULT_LOCKED};
    } else {
        result->error = ERR_NOT_FOUND;
    }
    return 0;
}

/* A group leader that finishes an abandoned transaction knows only the transaction's ID. PREPARE
 * therefore stores a link: a record under that ID, whose two numbers hold the request ID. */
static struct request_id link_id(const struct txn_part *part, uint64_t binding)
{
    return (struct request_id){{part->id.part[0] ^ binding, part->id.part[1]}};
}

/* A merge can bring one part of a transaction into the shard that has finished another. The link and
 * the FINISH of that other part must not get this one's version, so they are matched by key. Returns
 * the prepared part if that applies. In a large transaction, only one chunk has a version. */
static const struct txn_entry *find_movable(const struct attempt *attempt,
                                            const struct txn_part *part)
{
    const struct kv_machine *machine = attempt->machine;
    uint32_t shard = attempt->op->shard;
    if (machine->block_level < NODE_LEVEL_V0_5 || !shard_map_is_range(machine->map, shard)) {
        return NULL;
    }
    const struct txn_entry *entry =
        txn_table_find(&machine->txns, shard, TXN_ROLE_PREPARED, part->id);
    return entry != NULL && entry->chunks == NULL && entry->step_count > 0 ? entry : NULL;
}

static uint64_t binding_of(const struct txn_entry *movable)
{
    return movable != NULL ? request_fingerprint(0, movable->steps[0].key) : 0;
}

static bool has_key(const struct txn_entry *entry, struct bytes key)
{
    bool found = false;
    for (uint32_t i = 0; i < entry->step_count && !found; i++) {
        found = bytes_equal(entry->steps[i].key, key);
    }
    return found;
}

static int put_record(const struct attempt *attempt, uint32_t shard, struct request_record record)
{
    struct request_record older;
    int error = kv__request_find(attempt->machine, shard, record.id, &older);
    if (error != 0 && error != ERR_NOT_FOUND) {
        return error;
    }
    record.expiry_ms = attempt->record.expiry_ms;
    kv__request_add(attempt->machine, shard, &record, error == 0);
    return 0;
}

static int run_prepare(const struct attempt *attempt, const struct txn_part *part,
                       struct op_result *result)
{
    int error = attempt->run(attempt->machine, attempt->op, result);
    if (error != 0 || result->error != 0) {
        return error;
    }
    uint64_t binding = binding_of(find_movable(attempt, part));
    return put_record(attempt, attempt->op->shard,
                      (struct request_record){.id = link_id(part, binding),
                                              .fingerprint = attempt->record.id.part[0],
                                              .version = attempt->record.id.part[1]});
}

static int run_finish(const struct attempt *attempt, const struct txn_part *part,
                      struct op_result *result)
{
    const struct txn_entry *movable = find_movable(attempt, part);
    uint64_t binding = binding_of(movable);
    bool is_other_part = movable != NULL && !has_key(movable, attempt->op->key);
    int error = attempt->run(attempt->machine, attempt->op, result);
    uint64_t version = result->version & ~RESULT_MORE_CHUNKS;
    if (error != 0 || result->error != 0 || version == 0) {
        return error;
    }
    result->version = is_other_part ? 0 : result->version;
    struct request_record link;
    error = kv__request_find(attempt->machine, attempt->op->shard, link_id(part, binding), &link);
    if (error == ERR_NOT_FOUND &&
        binding != 0) { /* it may have been prepared at an earlier level */
        error = kv__request_find(attempt->machine, attempt->op->shard, link_id(part, 0), &link);
    }
    if (error != 0) {
        return error == ERR_NOT_FOUND ? 0 : error;
    }
    return put_record(attempt, attempt->op->shard,
                      (struct request_record){.id = {{link.fingerprint, link.version}},
                                              .fingerprint = REQUEST_VERSION_FINGERPRINT,
                                              .version = version});
}

/* The shard that assigned the version of a committed group transaction. */
static uint32_t last_write_shard(const struct attempt *attempt)
{
    struct txn_step *steps = NULL;
    uint32_t count = 0;
    int error = txn_read_large(attempt->op->value, &steps, &count);
    ASSERT(error == 0);
    uint32_t shard = attempt->op->shard;
    for (uint32_t i = 0; i < count; i++) {
        if (txn_step_writes(&steps[i]) && steps[i].kind != TXN_DELETE) {
            shard = shard_map_find(attempt->machine->map, steps[i].key);
        }
    }
    free(steps);
    return shard;
}

/* Leaves the records of a two-phase commit, because another attempt may be one. After INVALID and
 * TOO_LARGE, the client continues with a two-phase commit, so these are not final. */
static int run_group_txn(struct attempt *attempt, struct op_result *result)
{
    int error = run_decide(attempt, result);
    if (error == 0 && txn_is_step_failure(result->error) && result->error != ERR_TOO_LARGE &&
        !MUTANT(group_txn_failure_not_recorded)) {
        record_result(attempt, result);
    }
    if (error != 0 || result->error != 0 || MUTANT(group_txn_version_not_recorded)) {
        return error;
    }
    struct request_record version = {.id = attempt->record.id,
                                     .fingerprint = REQUEST_VERSION_FINGERPRINT,
                                     .version = result->version};
    version.id.part[0] ^= request_fingerprint(0, attempt->op->value);
    uint32_t shard = last_write_shard(attempt);
    return shard != attempt->op->shard ? put_record(attempt, shard, version) : 0;
}

int kv__run_once(struct kv_machine *machine, const struct op *op, uint64_t time_ms, kv_run_fn run,
                 struct op_result *result)
{
    struct attempt attempt = {
        .machine = machine, .op = op, .run = run, .record.expiry_ms = time_ms + REQUEST_WINDOW_MS};
    if (op->request != NULL) {
        attempt.record.id.part[0] = load_u64(op->request);
        attempt.record.id.part[1] = load_u64(op->request + sizeof(uint64_t));
        attempt.record.fingerprint = fingerprint_of(op);
    }
    if (op->kind != OP_TXN_PART) {
        return op->as_parts ? run_group_txn(&attempt, result) : run_write(&attempt, result);
    }
    struct txn_part part;
    if (txn_part_of(op, &part) != 0 || (op->request == NULL && part.verb != TXN_FINISH)) {
        return run(machine, op, result);
    }
    switch (part.verb) {
    case TXN_PREPARE:
        return run_prepare(&attempt, &part, result);
    case TXN_DECIDE:
        return run_decide(&attempt, result);
    case TXN_FINISH:
        return run_finish(&attempt, &part, result);
    case TXN_RESOLVE:
        return run_resolve(&attempt, &part, result);
    case TXN_FENCE:
        attempt.matches_any = true;
        part.failure = ERR_VERSION_MISMATCH;
        return run_resolve(&attempt, &part, result);
    case TXN_RESERVE:
    case TXN_DELETE_RANGE:
    case TXN_CANCEL:
    case TXN_ASK:
    case TXN_FORGET:
    case TXN_BEGIN:
    case TXN_RENEW:
        break;
    }
    return run(machine, op, result);
}

/* kv_run_fn. A request that has a record never runs. */
static int run_nothing(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    (void)machine;
    (void)op;
    result->error = ERR_BUSY;
    return 0;
}

int kv__replay_request(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    struct txn_part part;
    if (op->kind == OP_TXN_PART &&
        (txn_part_of(op, &part) != 0 ||
         (part.verb != TXN_DECIDE && part.verb != TXN_RESOLVE && part.verb != TXN_FENCE))) {
        return 0;
    }
    const struct request_id id = {
        {load_u64(op->request), load_u64(op->request + sizeof(uint64_t))}};
    struct request_record record;
    int error = kv__request_find(machine, op->shard, id, &record);
    if (error != 0) {
        return error == ERR_NOT_FOUND ? 0 : error;
    }
    return kv__run_once(machine, op, 0, run_nothing, result);
}
