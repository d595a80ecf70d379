/* Takes, renews and releases a transaction's reservation in each shard that it uses.
 *
 * It keeps to the lock order of two-phase commit (txn_across.c). Parallel commands hardly wait. If
 * some are refused, the client gives up the highest such shard and all lower ones, and waits for that
 * shard alone. Each acquisition has a new number, so a delayed command cannot affect a later one. */
#include "client/interactive/internal.h"

#include "base/min_max.h"
#include "base/rng.h"
#include "client/transaction/homes.h"
#include "proto/shard_hash.h"

enum { LEASE_MS_MIN = 1000, SUFFIX_BYTES_MAX = 8 };

/* ---- what is wanted ---- */

void tx__want_key(struct skv_tx *tx, struct tx_key *key, enum span_mode mode)
{
    if (mode > key->wanted) {
        key->wanted = mode;
        ARRAY_PUSH(&tx->reservation.unplaced,
                   (struct wanted_span){span_of_key(key->name, mode), NULL});
    }
}

void tx__want_range(struct skv_tx *tx, struct tx_range *range, enum span_mode mode)
{
    if (mode > range->wanted) {
        const struct lock_span span = {.mode = mode,
                                       .start = buf_view(&range->bounds.from),
                                       .end = buf_view(&range->bounds.before)};
        range->wanted = mode;
        ARRAY_PUSH(&tx->reservation.unplaced, (struct wanted_span){span, &range->bounds});
    }
}

static bool is_shard(const void *item, const void *shard)
{
    return ((const struct reserved_shard *)item)->shard == *(const uint32_t *)shard;
}

struct reserved_shard *tx__reserved_shard(const struct skv_tx *tx, uint32_t shard)
{
    return hash_table_find(&tx->reservation.shards, shard, is_shard, &shard);
}

/* Finds or adds the shard of `key`. */
static struct reserved_shard *shard_at(struct skv_tx *tx, struct bytes key)
{
    uint32_t number = shard_of_key(key, tx->shard_count);
    struct reserved_shard *shard = tx__reserved_shard(tx, number);
    if (shard == NULL) {
        shard = mem_calloc(1, sizeof(*shard));
        shard->shard = number;
        buf_append_bytes(&shard->key, key);
        hash_table_add(&tx->reservation.shards, number, shard);
    }
    return shard;
}

/* Adds one shard, or all if `only` is NULL. Their keys are made from the range's start, so the same
 * permission covers them. If the start has a {tag} that the range leaves, the permission ends before it. */
static void add_shards(struct skv_tx *tx, struct bytes start, const uint32_t *only)
{
    struct buf key = {0};
    buf_append_bytes(&key, start);
    struct bytes tag = shard_hash_tag(start);
    size_t stem_size =
        tag.size < start.size ? (size_t)(tag.data - start.data) + tag.size : start.size;
    for (unsigned suffix = 0;
         only != NULL ? tx__reserved_shard(tx, *only) == NULL
                      : hash_table_count(&tx->reservation.shards) < tx->shard_count;
         suffix++) {
        if (key.size > 0 &&
            (only == NULL || shard_of_key(buf_view(&key), tx->shard_count) == *only)) {
            (void)shard_at(tx, buf_view(&key));
        }
        key.size = min_of(stem_size, SKV_KEY_BYTES_MAX - SUFFIX_BYTES_MAX);
        buf_printf(&key, "%x", suffix);
    }
    buf_deinit(&key);
}

static void add_span(struct reserved_shard *shard, struct lock_span span)
{
    ARRAY_PUSH(&shard->spans, span);
    if (shard->spans.count > RESERVATION_SPANS_MAX) {
        shard->spans.count = spans_coarsen(shard->spans.items, shard->spans.count);
    }
    shard->is_current = false;
}

static void place_spans(struct skv_tx *tx)
{
    struct tx_reservation *reservation = &tx->reservation;
    for (size_t i = 0; i < reservation->unplaced.count; i++) {
        const struct wanted_span *wanted = &reservation->unplaced.items[i];
        uint32_t only = 0;
        if (wanted->bounds == NULL) {
            add_span(shard_at(tx, wanted->span.start), wanted->span);
        } else if (scan_range_one_shard(wanted->bounds, tx->shard_count, &only)) {
            add_shards(tx, wanted->span.start, &only);
            add_span(tx__reserved_shard(tx, only), wanted->span);
        } else {
            add_shards(tx, wanted->span.start, NULL);
            for (size_t k = 0; k < tx->shard_count; k++) {
                add_span(hash_table_at(&reservation->shards, k), wanted->span);
            }
        }
    }
    ARRAY_DEINIT(&reservation->unplaced);
}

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
    ARRAY_DEINIT(&tx->reservation.unplaced);
}

/* ---- acquiring ---- */

/* Stores the highest shard that was refused, if any. */
static int take_results(struct skv_tx *tx, struct reserved_shard **refused)
{
    int code = SKV_OK;
    bool was_lost = false;
    for (size_t i = 0; i < tx->round.calls.count; i++) {
        const struct skv_result *result = &tx->round.calls.items[i].result;
        struct reserved_shard *shard = tx->round.calls.items[i].subject;
        if (result->outcome == SKV_DONE) {
            shard->is_held = shard->is_current = true;
            shard->renewed_ns = tx__now_ns(tx);
            continue;
        }
        (result->outcome == SKV_NOT_DONE && !shard->is_held ? forget : cancel)(tx, shard);
        was_lost |= result->code == SKV_NOT_FOUND;
        if (result->code == SKV_BUSY) {
            *refused = *refused == NULL || shard->shard > (*refused)->shard ? shard : *refused;
        } else if (result->code != SKV_NOT_FOUND) {
            code = result->code;
        }
    }
    tx->reservation.lease_ms += was_lost ? lease_ms(tx) : 0;
    tx__clear_round(tx);
    return code == SKV_OK && *refused != NULL && tx__left_ms(tx) == 0 ? SKV_CONFLICT : code;
}

static void wait_for_shard(struct skv_tx *tx, struct reserved_shard *refused)
{
    for (size_t i = 0; i < hash_table_count(&tx->reservation.shards); i++) {
        struct reserved_shard *shard = hash_table_at(&tx->reservation.shards, i);
        if (shard->shard < refused->shard) {
            cancel(tx, shard);
        }
    }
    add_reserve(tx, refused);
    tx->reservation.has_waited = true;
}

static void ask_all(struct skv_tx *tx, uint64_t age_max_ns)
{
    /* Competitors for a range meet in the highest shard, instead of each getting some of the shards. */
    size_t count = hash_table_count(&tx->reservation.shards);
    const struct reserved_shard *top = tx__reserved_shard(tx, tx->shard_count - 1);
    bool asks_only_top = count == tx->shard_count && top != NULL && !top->is_current;
    /* Among so many shards, one usually has a lock that is about to end. */
    uint32_t manner =
        count == tx->shard_count && !asks_only_top ? CLIENT_OUT_OF_ORDER : CLIENT_GIVES_WAY;
    uint64_t now_ns = tx__now_ns(tx);
    for (size_t i = 0; i < count; i++) {
        struct reserved_shard *shard = hash_table_at(&tx->reservation.shards, i);
        shard->is_current &= now_ns - shard->renewed_ns < age_max_ns;
        if (!shard->is_current && (!asks_only_top || shard == top)) {
            add_reserve(tx, shard);
            tx->round.manner = manner;
        }
    }
}

/* Renews those that are older than `age_max_ns`. */
static int acquire(struct skv_tx *tx, uint64_t age_max_ns)
{
    if (tx->round.calls.count == 0) {
        place_spans(tx);
        ask_all(tx, age_max_ns);
    }
    while (tx->round.calls.count > 0) {
        if (!tx__round_is_done(tx)) {
            return SKV_PENDING;
        }
        bool has_waited = tx->round.manner == 0;
        struct reserved_shard *refused = NULL;
        int code = take_results(tx, &refused);
        if (code != SKV_OK) {
            return code == SKV_TIMEOUT && has_waited ? SKV_CONFLICT : code;
        }
        if (refused != NULL) {
            wait_for_shard(tx, refused);
        } else {
            ask_all(tx, has_waited ? age_max_ns : UINT64_MAX);
        }
    }
    return SKV_OK;
}

int tx__reserve(struct skv_tx *tx)
{
    int code = tx->reservation.is_unsupported ? SKV_UNSUPPORTED
                                              : acquire(tx, lease_ms(tx) * NS_PER_MS / 3);
    if (code != SKV_UNSUPPORTED) {
        return code;
    }
    tx->reservation.is_unsupported = true;
    tx__release(tx, false);
    return tx->ranges.count == 0 ? SKV_OK : SKV_UNSUPPORTED;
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
