/* Ends an attempt: commits it, or prepares the next one.
 *
 *   IDLE -> RESERVE -> RANGES -> PREPARED -> COMMIT -> FENCE (outcome unknown) or BLAME (a step failed)
 *   any of these -> ENDED, or after a conflict: BACK_OFF -> QUEUE -> RESERVE_AGAIN -> IDLE
 *
 * A ticket is random bytes, from which the request ID is made, and a key of the shard with its record.
 *
 * Strict serializability. A transaction that only reads takes effect at its last instant. Any
 * other takes effect at its commit point, where the conditions show that the keys are unchanged.
 * Its ranges were compared under a reservation. IF_RESERVED shows that this reservation lasted
 * until the shard was prepared, and keeps it until the commit. Both moments lie within the call.
 *
 * A retry reserves each further key before it reads or commits. Attempts after the second also
 * back off, for up to 100 ms. */
#include "client/interactive/internal.h"

#include "base/backoff.h"
#include "base/min_max.h"
#include "client/transaction/txn_keys.h"

#include <stdio.h>

enum {
    NONCE_BYTES = 16,
    BACKOFF_MS_MAX = 100,
    /* A command that times out after less shows only that the earlier attempts have used the time. */
    OUTAGE_MS = 1000,
};
/* Later, a missing record no longer shows that the commit was not executed. */
#define FENCE_WINDOW_NS (REQUEST_WINDOW_MS * 4 / 5 * NS_PER_MS)

static int enter(struct skv_tx *tx, enum finish_phase phase)
{
    tx->phase = phase;
    return SKV_OK;
}

static int end_with(struct skv_tx *tx, struct skv_result result)
{
    tx__release(tx, result.outcome == SKV_DONE && tx->ticket.size > 0);
    tx__leave_queue(tx);
    tx->result = result;
    (void)tx__note(tx, result.code);
    return enter(tx, FINISH_ENDED);
}

/* The attempt had no effect. `code` is the result if no time is left for another. */
static int retry(struct skv_tx *tx, int code)
{
    if (tx__left_ms(tx) == 0) {
        return end_with(tx, (struct skv_result){.outcome = SKV_NOT_DONE, .code = code});
    }
    uint64_t now_ns = tx__now_ns(tx);
    tx__release(tx, false);
    tx__clear_attempt(tx);
    tx->reservation.lease_ms =
        max_of(tx->reservation.lease_ms, 2 * (now_ns - tx->began_ns) / NS_PER_MS);
    tx->is_pessimistic = true;
    tx->result = (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
    struct rng rng;
    rng_init(&rng, rng_seed_from_system());
    uint64_t delay_ns = backoff_delay(NS_PER_MS, BACKOFF_MS_MAX * NS_PER_MS, tx->retry_count);
    tx->phase_ns = now_ns + (tx->retry_count++ > 0 ? backoff_jitter(&rng, delay_ns) : 0);
    return enter(tx, FINISH_BACK_OFF);
}

/* `code` may also be SKV_PENDING. */
static int fail(struct skv_tx *tx, int code)
{
    if (code == SKV_PENDING || code == SKV_CONFLICT) {
        return code == SKV_CONFLICT ? retry(tx, code) : code;
    }
    if (code == SKV_TIMEOUT && tx->retry_count > 0 && tx->last_timeout_ms < OUTAGE_MS) {
        tx__clear_attempt(tx);
        code = tx->result.code;
    }
    return end_with(tx, (struct skv_result){.outcome = SKV_NOT_DONE, .code = code});
}

/* ---- the commit ---- */

static struct request_id id_of(struct bytes ticket)
{
    return request_id_of(bytes_of_string("interactive transaction"),
                         bytes_of(ticket.data, NONCE_BYTES), UINT32_MAX);
}

struct commit_steps {
    ARRAY(struct txn_step) all;
};

/* Each gets the lowest key in its shard, so that it is in the first chunk of a large transaction. */
static void add_reservations(const struct skv_tx *tx, struct commit_steps *steps)
{
    for (size_t i = 0; i < steps->all.count; i++) {
        struct bytes key = steps->all.items[i].key;
        struct reserved_shard *shard = tx__reserved_shard(tx, txn_rank(tx->map, key));
        if (shard != NULL && (shard->lowest.size == 0 || bytes_compare(key, shard->lowest) < 0)) {
            shard->lowest = key;
        }
    }
    for (size_t i = 0; i < hash_table_count(&tx->reservation.shards); i++) {
        struct reserved_shard *shard = hash_table_at(&tx->reservation.shards, i);
        struct bytes key = shard->lowest.size > 0 ? shard->lowest : buf_view(&shard->key);
        shard->lowest = BYTES_EMPTY;
        if (shard->is_held) {
            ARRAY_PUSH(
                &steps->all,
                (struct txn_step){.kind = TXN_IF_RESERVED, .key = key, .version = shard->number});
        }
    }
}

/* The steps are the function's, then a condition for each read, and then the reservations. */
static int pack_commit(struct skv_tx *tx)
{
    struct commit_steps steps = {0};
    for (size_t i = 0; i < tx->steps.count; i++) {
        ARRAY_PUSH(&steps.all, tx->steps.items[i]);
    }
    for (size_t i = 0; i < tx->reads.count; i++) {
        const struct tx_key *key = tx->reads.items[i];
        ARRAY_PUSH(
            &steps.all,
            (struct txn_step){.kind = TXN_IF_VERSION, .key = key->name, .version = key->version});
    }
    if (hash_table_count(&tx->reservation.shards) > 0) {
        add_reservations(tx, &steps);
    }
    struct tx_call call = {.op = SKV_TXN,
                           .key = txn_request_key(tx->map, steps.all.items, steps.all.count)};
    put_u64(&tx->ticket, rng_seed_from_system());
    put_u64(&tx->ticket, rng_seed_from_system());
    buf_append_bytes(&tx->ticket, call.key);
    call.id = id_of(buf_view(&tx->ticket));
    txn_put(&call.value, steps.all.items, (uint32_t)steps.all.count);
    tx__add_call(tx, call);
    ARRAY_DEINIT(&steps.all);
    return enter(tx, FINISH_PREPARED);
}

static int begin_commit(struct skv_tx *tx)
{
    if (tx->failure != SKV_OK) {
        return fail(tx, tx->failure);
    }
    if (tx->steps.count == 0) { /* it took effect at the instant of its reads */
        return end_with(tx, (struct skv_result){.outcome = SKV_DONE});
    }
    for (size_t i = 0; i < tx->scans.count; i++) {
        tx__want_range(tx, tx->scans.items[i].range, SPAN_EXCLUSIVE);
    }
    return tx->is_pessimistic || tx->scans.count > 0 ? enter(tx, FINISH_RESERVE) : pack_commit(tx);
}

/* Counts the time in system suspend too. */
static uint64_t elapsed_ns(const struct skv_tx *tx)
{
    return tx__now_ns(tx) + clock_asleep_ns();
}

static int take_outcome(struct skv_tx *tx)
{
    struct skv_result result = tx->round.calls.items[0].result;
    tx__clear_round(tx);
    bool is_own_step = txn_is_step_failure(-result.code) && result.version < tx->steps.count;
    if (result.outcome == SKV_UNKNOWN || is_own_step) {
        tx->result = result;
        return enter(tx, result.outcome == SKV_UNKNOWN ? FINISH_FENCE : FINISH_BLAME);
    }
    if (result.code == SKV_VERSION_MISMATCH) {
        uint64_t index = result.version - tx->steps.count;
        return retry(tx, index < tx->reads.count ? tx__conflict(tx, tx->reads.items[index]->name)
                                                 : SKV_CONFLICT);
    }
    if (result.code == SKV_BUSY || result.code == SKV_UNAVAILABLE) {
        return retry(tx, result.code);
    }
    return result.code == SKV_TIMEOUT ? fail(tx, result.code) : end_with(tx, result);
}

/* A step, with the results of client_tx_resolve. */
static int fence(struct skv_tx *tx)
{
    if (tx->round.calls.count == 0) {
        struct tx_call call = {
            .op = (enum skv_op)OP_TXN_PART,
            .key = bytes_of(tx->ticket.data + NONCE_BYTES, tx->ticket.size - NONCE_BYTES),
            .id = id_of(buf_view(&tx->ticket))};
        txn_part_put(&call.value, &(struct txn_part){.verb = TXN_FENCE});
        tx__add_call(tx, call);
    }
    if (!tx__round_is_done(tx)) {
        return SKV_PENDING;
    }
    int code = tx->round.calls.items[0].result.code;
    tx__clear_round(tx);
    return txn_is_step_failure(-code) ? SKV_RETRY : code;
}

static int resolve(struct skv_tx *tx)
{
    tx->deadline_ns += SKV_TX_RESOLVE_MS * NS_PER_MS;
    int code = fence(tx);
    tx->deadline_ns -= SKV_TX_RESOLVE_MS * NS_PER_MS;
    if (code == SKV_PENDING) {
        return code;
    }
    if (code == SKV_RETRY && elapsed_ns(tx) < tx->phase_ns + FENCE_WINDOW_NS) {
        return retry(tx, tx->result.code);
    }
    return end_with(tx, code == SKV_OK ? (struct skv_result){.outcome = SKV_DONE} : tx->result);
}

/* A step may have failed only because the function had read outdated values. */
static int blame(struct skv_tx *tx)
{
    int code = tx__check_reads(tx);
    if (code == SKV_PENDING || (code == SKV_CONFLICT && tx__left_ms(tx) > 0)) {
        return fail(tx, code);
    }
    if (tx->result.code == SKV_VERSION_MISMATCH) {
        (void)snprintf(tx->why, sizeof(tx->why), "a condition of the transaction is false");
    }
    return end_with(tx, tx->result);
}

/* ---- phases: each returns SKV_OK after it has chosen the next ---- */

static int back_off(struct skv_tx *tx)
{
    if (tx__left_ms(tx) == 0) {
        return end_with(tx, tx->result);
    }
    if (tx__now_ns(tx) < tx->phase_ns) {
        return tx__wait_until(tx, tx->phase_ns);
    }
    tx__join_queue(tx, tx->conflict_hash, tx->conflict_hash != 0);
    return enter(tx, FINISH_QUEUE);
}

static int begin_attempt(struct skv_tx *tx)
{
    tx->began_ns = tx__now_ns(tx);
    tx->phase = FINISH_IDLE;
    return SKV_RETRY;
}

static int run_phase(struct skv_tx *tx)
{
    int code = SKV_OK;
    switch (tx->phase) {
    case FINISH_IDLE:
        return begin_commit(tx);
    case FINISH_RESERVE:
        code = tx__reserve(tx);
        return code == SKV_OK ? enter(tx, FINISH_RANGES) : fail(tx, code);
    case FINISH_RANGES:
        code = tx__check_scans(tx);
        if (code == SKV_OK && tx__follow_map(tx)) {
            return enter(tx, FINISH_RESERVE);
        }
        return code == SKV_OK ? pack_commit(tx) : fail(tx, code);
    case FINISH_PREPARED:
        tx->phase_ns = elapsed_ns(tx);
        return enter(tx, FINISH_COMMIT);
    case FINISH_COMMIT:
        return tx__round_is_done(tx) ? take_outcome(tx) : SKV_PENDING;
    case FINISH_FENCE:
        return resolve(tx);
    case FINISH_BLAME:
        return blame(tx);
    case FINISH_BACK_OFF:
        return back_off(tx);
    case FINISH_QUEUE:
        code = tx__await_turn(tx);
        return code == SKV_OK ? enter(tx, FINISH_RESERVE_AGAIN) : fail(tx, code);
    case FINISH_RESERVE_AGAIN:
        code = tx__reserve(tx);
        return code == SKV_OK ? begin_attempt(tx) : fail(tx, code);
    case FINISH_ENDED:
        break;
    }
    return code;
}

static int run_until(struct skv_tx *tx, enum finish_phase phase)
{
    int code = SKV_OK;
    while (code == SKV_OK && tx->phase < phase) {
        code = run_phase(tx);
    }
    return code;
}

static int prepare(struct skv_tx *tx)
{
    return run_until(tx, FINISH_PREPARED);
}

static int finish(struct skv_tx *tx)
{
    return run_until(tx, FINISH_ENDED);
}

int skv_tx_finish(struct skv_tx *tx, int commit, struct skv_result *result)
{
    int code = SKV_SHUTDOWN;
    if (!client__is_inherited(tx->client)) {
        if (!commit && tx->phase <= FINISH_PREPARED && tx->failure == SKV_OK) {
            (void)fail(tx, SKV_CANCELED);
        }
        code = tx__run(tx, finish);
    }
    *result =
        code == SKV_OK ? tx->result : (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
    return result->code;
}

int client_tx_timeout_code(const struct skv_tx *tx)
{
    return tx->failure != SKV_OK ? tx->failure
           : tx->retry_count > 0 ? tx->result.code
                                 : SKV_TIMEOUT;
}

int client_tx_prepare(struct skv_tx *tx, struct bytes *ticket)
{
    int code = tx__run(tx, prepare);
    *ticket = buf_view(&tx->ticket);
    return code;
}

int client_tx_resolve(struct skv_tx *tx, struct bytes ticket)
{
    if (ticket.size <= NONCE_BYTES || ticket.size > NONCE_BYTES + SKV_KEY_BYTES_MAX) {
        return tx__note(tx, SKV_INVALID);
    }
    if (tx->ticket.size == 0) {
        buf_append_bytes(&tx->ticket, ticket);
    }
    return tx__note(tx, tx__run(tx, fence));
}
