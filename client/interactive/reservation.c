/* Takes, renews and releases a transaction's reservation in each shard that it uses.
 *
 * It keeps to the lock order of two-phase commit (txn_across.c). Parallel commands hardly wait. If
 * some are refused, the client gives up the highest such shard and all lower ones, and waits for that
 * shard alone. Each acquisition has a new number, so a delayed command cannot affect a later one.
 *
 * A range is reserved in every shard that can have one of its keys. The modes are:
 *
 * - Read, for a key that was only read. It may overlap read reservations and prepared read
 *   locks.
 * - Scan, for a range before the commit. It may overlap scan reservations.
 * - Exclusive, for a written key, a range at the commit, and any key from the fourth attempt on.
 *
 * The commit names its reservation in an IF_RESERVED step, which fails if it is gone. While that
 * step is prepared, CANCEL only prevents further uses of the reservation. Applying the commit
 * releases it.
 *
 * The leader cancels a reservation after its lease. That is one second plus twice the longest
 * earlier attempt, and at most ten seconds or the remaining timeout. Reads renew it. A
 * reservation has up to 256 keys and ranges; beyond that, the client merges neighbors into
 * ranges. A shard holds 2,048, without those of the other user who holds the most. A rate limit
 * counts a transaction's reads and its commit, and only reservations above 16 KiB or 32 keys and
 * ranges.
 *
 * If a reserved shard gets other bounds, the client reserves everything again and compares its
 * scans. The client does the same after a prefix is added. A reservation from before the fence
 * delays the new prefix. Under a later one, the scan discovers the prefix, and the client checks
 * its map after the scan. */
#include "client/interactive/internal.h"

#include "base/min_max.h"
#include "base/rng.h"
#include "client/transaction/homes.h"

enum { LEASE_MS_MIN = 1000 };

/* ---- commands ---- */

static uint64_t lease_ms(const struct skv_tx *tx)
{
    return min_of(LEASE_MS_MIN + tx->reservation.lease_ms, TXN_OWNER_MS_MAX);
}

static struct tx_call call_of(const struct skv_tx *tx, struct reserved_shard *shard,
                              enum txn_verb verb)
{
    struct buf spans = {0};
    for (size_t i = 0; i < shard->spans.count && verb == TXN_RESERVE; i++) {
        span_put(&spans, &shard->spans.items[i]);
    }
    struct tx_call call = {
        .op = (enum skv_op)OP_TXN_PART, .key = buf_view(&shard->key), .subject = shard};
    txn_part_put(&call.value, &(struct txn_part){.verb = verb,
                                                 .id = {{shard->number, 0}},
                                                 .owner_ms = min_of(lease_ms(tx), tx__left_ms(tx)),
                                                 .home = call.key,
                                                 .extends = shard->is_held,
                                                 .spans = buf_view(&spans)});
    buf_deinit(&spans);
    return call;
}

static void add_reserve(struct skv_tx *tx, struct reserved_shard *shard)
{
    shard->number = shard->is_held ? shard->number : rng_seed_from_system() | 1;
    tx__add_call(tx, call_of(tx, shard, TXN_RESERVE));
}

static void forget(struct skv_tx *tx, struct reserved_shard *shard)
{
    tx->reservation.generation += shard->is_held;
    shard->number = 0;
    shard->is_held = false;
    shard->is_current = false;
}

static void ignore_result(void *context, const struct skv_result *result)
{
    (void)context;
    (void)result;
}

/* If the command fails, the lease ends the reservation. */
static void cancel(struct skv_tx *tx, struct reserved_shard *shard)
{
    if (shard->number != 0) {
        struct tx_call call = call_of(tx, shard, TXN_CANCEL);
        const struct skv_command command =
            client__part_command(call.key, buf_view(&call.value), TXN_CLEANUP_MS);
        (void)client__start_cleanup(tx->client, &command, NULL, ignore_result, NULL);
        buf_deinit(&call.value);
    }
    forget(tx, shard);
}

void tx__release(struct skv_tx *tx, bool has_committed)
{
    for (size_t i = 0; i < hash_table_count(&tx->reservation.shards); i++) {
        (has_committed ? forget : cancel)(tx, hash_table_at(&tx->reservation.shards, i));
    }
}

void tx__free_reservation(struct skv_tx *tx)
{
    for (size_t i = 0; i < hash_table_count(&tx->reservation.shards); i++) {
        struct reserved_shard *shard = hash_table_at(&tx->reservation.shards, i);
        cancel(tx, shard);
        ARRAY_DEINIT(&shard->spans);
        buf_deinit(&shard->key);
        free(shard);
    }
    hash_table_deinit(&tx->reservation.shards);
    tx->reservation.hash_count = 0;
    tx->reservation.spans_ranges = false;
    ARRAY_DEINIT(&tx->reservation.unplaced);
}

/* ---- acquiring ---- */

/* Stores the highest shard that was refused, if any. */
static int take_results(struct skv_tx *tx, struct reserved_shard **refused)
{
    int code = SKV_OK;
    bool was_lost = false;
    bool is_misplaced = false;
    for (size_t i = 0; i < tx->round.calls.count; i++) {
        const struct skv_result *result = &tx->round.calls.items[i].result;
        struct reserved_shard *shard = tx->round.calls.items[i].subject;
        if (result->outcome == SKV_DONE) {
            shard->is_held = shard->is_current = true;
            shard->renewed_ns = tx__now_ns(tx);
            continue;
        }
        if (result->code == CLIENT_SHARD_RANGE) {
            is_misplaced = true;
            continue;
        }
        (result->outcome == SKV_NOT_DONE && !shard->is_held ? forget : cancel)(tx, shard);
        was_lost |= result->code == SKV_NOT_FOUND;
        if (result->code == SKV_BUSY) {
            *refused = *refused == NULL || shard->rank > (*refused)->rank ? shard : *refused;
        } else if (result->code != SKV_NOT_FOUND) {
            code = result->code;
        }
    }
    if (is_misplaced) { /* to wait for the map with other shards would break the lock order */
        tx__release(tx, false);
    }
    tx->reservation.lease_ms += was_lost ? lease_ms(tx) : 0;
    tx__clear_round(tx);
    return code == SKV_OK && *refused != NULL && tx__left_ms(tx) == 0 ? SKV_CONFLICT : code;
}

static void wait_for_shard(struct skv_tx *tx, struct reserved_shard *refused)
{
    for (size_t i = 0; i < hash_table_count(&tx->reservation.shards); i++) {
        struct reserved_shard *shard = hash_table_at(&tx->reservation.shards, i);
        if (shard->rank < refused->rank) {
            cancel(tx, shard);
        }
    }
    add_reserve(tx, refused);
    tx->reservation.has_waited = true;
}

static int ask_all(struct skv_tx *tx, uint64_t age_max_ns)
{
    int code = tx__place_spans(tx);
    size_t count = code == SKV_OK ? hash_table_count(&tx->reservation.shards) : 0;
    const struct reserved_shard *top = NULL;
    for (size_t i = 0; i < count; i++) {
        const struct reserved_shard *shard = hash_table_at(&tx->reservation.shards, i);
        top = top == NULL || shard->rank > top->rank ? shard : top;
    }
    /* Competitors for a range meet in the highest shard, instead of each getting some of the shards. */
    bool is_wide =
        tx->reservation.hash_count == tx->map->hash_count || tx->reservation.spans_ranges;
    bool asks_only_top = is_wide && top != NULL && !top->is_current;
    /* Among so many shards, one usually has a lock that is about to end. */
    uint32_t manner = is_wide && !asks_only_top ? CLIENT_OUT_OF_ORDER : CLIENT_GIVES_WAY;
    uint64_t now_ns = tx__now_ns(tx);
    for (size_t i = 0; i < count; i++) {
        struct reserved_shard *shard = hash_table_at(&tx->reservation.shards, i);
        shard->is_current &= now_ns - shard->renewed_ns < age_max_ns;
        if (!shard->is_current && (!asks_only_top || shard == top)) {
            add_reserve(tx, shard);
            tx->round.manner = manner;
        }
    }
    return code;
}

/* Renews those that are older than `age_max_ns`. */
static int acquire(struct skv_tx *tx, uint64_t age_max_ns)
{
    int code = tx->round.calls.count == 0 ? ask_all(tx, age_max_ns) : SKV_OK;
    while (tx->round.calls.count > 0) {
        if (!tx__round_is_done(tx)) {
            return SKV_PENDING;
        }
        bool has_waited = tx->round.manner == 0;
        struct reserved_shard *refused = NULL;
        code = take_results(tx, &refused);
        if (code != SKV_OK) {
            return code == SKV_TIMEOUT && has_waited ? SKV_CONFLICT : code;
        }
        if (refused != NULL) {
            wait_for_shard(tx, refused);
        } else {
            code = ask_all(tx, has_waited ? age_max_ns : UINT64_MAX);
        }
    }
    return code;
}

int tx__reserve(struct skv_tx *tx)
{
    return acquire(tx, lease_ms(tx) * NS_PER_MS / 3);
}

static int take_cancels(struct skv_tx *tx)
{
    int code = SKV_OK;
    for (size_t i = 0; i < tx->round.calls.count; i++) {
        const struct tx_call *call = &tx->round.calls.items[i];
        (call->result.outcome == SKV_DONE ? forget : cancel)(tx, call->subject);
        if (call->result.outcome != SKV_DONE) {
            code = call->result.code;
        } else if (call->result.version != 1 && code == SKV_OK) {
            code = SKV_RETRY;
        }
    }
    tx->reservation.lease_ms += code != SKV_OK ? lease_ms(tx) : 0;
    tx__clear_round(tx);
    return code;
}

int tx__confirm(struct skv_tx *tx)
{
    struct tx_reservation *reservation = &tx->reservation;
    if (tx->round.calls.count == 0) {
        if (tx__follow_map(tx)) {
            return SKV_RETRY;
        }
        for (size_t i = 0; i < hash_table_count(&reservation->shards); i++) {
            tx__add_call(tx, call_of(tx, hash_table_at(&reservation->shards, i),
                                     tx->is_pessimistic ? TXN_RESERVE : TXN_CANCEL));
        }
        tx->round.manner = tx->is_pessimistic ? CLIENT_GIVES_WAY : 0;
    }
    if (!tx__round_is_done(tx)) {
        return SKV_PENDING;
    }
    if (!tx->is_pessimistic) {
        return take_cancels(tx);
    }
    uint64_t generation = reservation->generation;
    int code = take_results(tx, &(struct reserved_shard *){NULL});
    return code == SKV_OK && reservation->generation != generation ? SKV_RETRY : code;
}
