/* Reads, and the proof that each is consistent with the earlier ones of its attempt.
 *
 *   QUEUE -> RESERVE -> FETCH -> EXPIRIES -> KEYS -> RANGES -> CONFIRM
 *
 * A get ends after FETCH if its keys have not changed since the attempt's instant. Otherwise it moves
 * the instant: KEYS shows that the earlier keys are unchanged. Ranges, and absent keys without a read
 * span, can change and change back, so they need a reservation, which CONFIRM shows to have lasted.
 *
 * Versions only grow, so an equal version proves that a key was unchanged in between. RANGES
 * compares each earlier scan by a checksum of its keys and versions. The first attempt releases
 * its reservation after each such read, but keeps the ninth, because every new one must repeat
 * all earlier scans.
 *
 * A reservation does not stop expiry, so EXPIRIES drops the rows that have expired during a scan.
 * Afterwards, a scanned row with a TTL also counts as a single read. */
#include "client/interactive/internal.h"

#include "base/mutant.h"

enum {
    UNRESERVED_TRIES = 2,
    /* Each of them scans all earlier ranges again, so the next one is kept. */
    BRIEF_RESERVATIONS_MAX = 8,
    EXCLUSIVE_RETRY_COUNT = 3, /* shared reservations may keep losing when they are upgraded */
};

static uint64_t next_batch_id(struct skv_tx *tx)
{
    pthread_mutex_lock(&tx->client->mutex);
    uint64_t id = router_next_batch_id(tx->client->router);
    pthread_mutex_unlock(&tx->client->mutex);
    return id;
}

static bool is_unchanged_since(struct read_span span, uint64_t batch_id)
{
    return span.since_id != 0 && span.since_id <= batch_id;
}

static void add_read(struct skv_tx *tx, struct tx_key *key, enum skv_op op)
{
    tx__add_call(tx, (struct tx_call){.op = op, .key = key->name, .subject = key});
}

/* SKV_TTL returns the version without the value. */
static void add_rereads(struct skv_tx *tx)
{
    for (size_t i = 0; i < tx->reads.count; i++) {
        add_read(tx, tx->reads.items[i], SKV_TTL);
    }
}

/* A step. */
static int await_reads(struct skv_tx *tx)
{
    if (!tx__round_is_done(tx)) {
        return SKV_PENDING;
    }
    int code = SKV_OK;
    for (size_t i = 0; i < tx->round.calls.count; i++) {
        const struct tx_call *call = &tx->round.calls.items[i];
        const struct tx_key *key = call->subject;
        if (call->result.outcome != SKV_DONE) {
            return call->result.code;
        }
        if (code == SKV_OK && key->is_read && key->version != call->result.version) {
            code = tx__conflict(tx, key->name);
        }
    }
    return code;
}

int tx__check_reads(struct skv_tx *tx)
{
    if (tx->round.calls.count == 0) {
        add_rereads(tx);
    }
    return await_reads(tx);
}

static void drop_values(struct skv_tx *tx)
{
    for (size_t i = 0; i < tx->read.keys.count; i++) {
        skv_result_free(&tx->read.keys.items[i]->stored);
    }
    tx__uncharge(tx, TX_MEMORY_VALUES);
}

void tx__clear_read(struct skv_tx *tx)
{
    drop_values(tx);
    for (size_t i = 0; i < tx->read.keys.count; i++) {
        tx->read.keys.items[i]->is_requested = false;
    }
    ARRAY_DEINIT(&tx->read.keys);
    tx->read = (struct tx_read){0};
}

/* ---- phases: each returns SKV_OK after it has chosen the next ---- */

static int enter(struct skv_tx *tx, enum read_phase phase)
{
    tx->read.phase = phase;
    return SKV_OK;
}

static int succeed(struct skv_tx *tx)
{
    tx->instant_id = tx->read.instant_id;
    if (!tx->is_pessimistic) {
        tx__release(tx, false);
    }
    return enter(tx, READ_IDLE);
}

static int begin_try(struct skv_tx *tx)
{
    struct tx_read *read = &tx->read;
    read->reserves = tx->is_pessimistic || read->scan.range != NULL ||
                     read->try_count >= (tx->scans.count > 0 ? 1 : UNRESERVED_TRIES);
    read->try_count++;
    tx->is_pessimistic |= read->reserves && ++tx->brief_reservation_count > BRIEF_RESERVATIONS_MAX;
    drop_values(tx);
    return enter(tx, READ_RESERVE);
}

static int reserve(struct skv_tx *tx)
{
    int code = tx->read.reserves ? tx__reserve(tx) : SKV_OK;
    if (code != SKV_OK) {
        return code;
    }
    tx->read.instant_id = next_batch_id(tx);
    tx->read.generation = tx->reservation.generation;
    for (size_t i = 0; i < tx->read.keys.count; i++) {
        add_read(tx, tx->read.keys.items[i], SKV_GET);
    }
    return enter(tx, READ_FETCH);
}

static int take_values(struct skv_tx *tx)
{
    struct tx_read *read = &tx->read;
    struct read_overlap overlap = {0}; /* of the new keys */
    for (size_t i = 0; i < tx->round.calls.count; i++) {
        struct tx_call *call = &tx->round.calls.items[i];
        struct tx_key *key = call->subject;
        key->stored = call->result;
        call->result.owner = NULL;
        if (!key->is_read) {
            read_overlap_add(&overlap, call->span);
        }
    }
    tx__clear_round(tx);
    bool is_first = tx->reads.count == 0 && tx->scans.count == 0;
    if (!overlap.has_spans || (!is_first && overlap.first_id <= tx->instant_id) ||
        MUTANT(tx_reads_not_validated)) {
        read->instant_id = tx->instant_id;
        return succeed(tx);
    }
    if (tx->scans.count > 0 && !read->reserves) {
        return begin_try(tx);
    }
    bool is_one_read = read_overlap_exists(&overlap);
    read->instant_id = is_one_read ? overlap.last_id : next_batch_id(tx);
    add_rereads(tx);
    for (size_t i = 0; i < read->keys.count && !is_one_read; i++) {
        add_read(tx, read->keys.items[i], SKV_TTL);
    }
    return enter(tx, READ_KEYS);
}

static int fetch(struct skv_tx *tx)
{
    int code = tx->read.scan.range != NULL ? tx__fetch_rows(tx) : await_reads(tx);
    if (code != SKV_OK) {
        return code;
    }
    return tx->read.scan.range == NULL ? take_values(tx) : enter(tx, READ_EXPIRIES);
}

static int check_expiries(struct skv_tx *tx)
{
    int code = tx__drop_expired_rows(tx);
    if (code != SKV_OK) {
        return code == SKV_RETRY ? begin_try(tx) : code;
    }
    add_rereads(tx);
    return enter(tx, READ_KEYS);
}

static int check_keys(struct skv_tx *tx)
{
    int code = await_reads(tx);
    if (code != SKV_OK) {
        return code;
    }
    bool is_proven = tx->scans.count == 0 && tx->read.scan.range == NULL;
    bool is_outdated = false;
    for (size_t i = 0; i < tx->round.calls.count; i++) {
        const struct tx_call *call = &tx->round.calls.items[i];
        const struct tx_key *key = call->subject;
        is_outdated |= !key->is_read && key->stored.version != call->result.version;
        is_proven &=
            call->result.version != 0 || is_unchanged_since(call->span, tx->read.instant_id);
    }
    tx__clear_round(tx);
    if (is_outdated || (!is_proven && !tx->read.reserves)) {
        return begin_try(tx);
    }
    return is_proven ? succeed(tx) : enter(tx, READ_RANGES);
}

static int run_phase(struct skv_tx *tx)
{
    int code = SKV_OK;
    switch (tx->read.phase) {
    case READ_IDLE:
        break;
    case READ_QUEUE:
        code = tx__await_turn(tx);
        return code == SKV_OK ? begin_try(tx) : code;
    case READ_RESERVE:
        return reserve(tx);
    case READ_FETCH:
        return fetch(tx);
    case READ_EXPIRIES:
        return check_expiries(tx);
    case READ_KEYS:
        return check_keys(tx);
    case READ_RANGES:
        code = tx__check_scans(tx);
        if (code == SKV_OK && tx->read.generation != tx->reservation.generation) {
            return begin_try(tx);
        }
        return code == SKV_OK ? enter(tx, READ_CONFIRM) : code;
    case READ_CONFIRM:
        code = tx__confirm(tx);
        return code == SKV_OK ? succeed(tx) : code == SKV_RETRY ? begin_try(tx) : code;
    }
    return code;
}

int tx__read(struct skv_tx *tx)
{
    int code = SKV_OK;
    while (code == SKV_OK && tx->read.phase != READ_IDLE) {
        code = run_phase(tx);
    }
    return code;
}

/* ---- gets ---- */

static int request_keys(struct skv_tx *tx, const struct skv_key *keys, size_t count)
{
    tx__clear_read(tx);
    for (size_t i = 0; i < count; i++) {
        struct tx_key *key = NULL;
        int code = tx__key(tx, bytes_of(keys[i].key, keys[i].size), &key);
        if (code != SKV_OK) {
            return code;
        }
        key->given = NULL;
        if (key->is_replaced || key->is_requested) {
            continue;
        }
        key->is_requested = true;
        ARRAY_PUSH(&tx->read.keys, key);
        tx__want_key(tx, key, tx->retry_count < EXCLUSIVE_RETRY_COUNT ? SPAN_READ : SPAN_EXCLUSIVE);
        if (!tx->is_pessimistic) {
            tx__approach_key(tx, key);
        }
        tx->read.phase = READ_QUEUE;
    }
    return SKV_OK;
}

static int give_result(struct skv_tx *tx, struct skv_key name, struct skv_result *result)
{
    struct tx_key *key = NULL;
    int code = tx__key(tx, bytes_of(name.key, name.size), &key);
    if (code != SKV_OK) {
        return code;
    }
    if (key->is_requested) {
        tx__mark_read(tx, key, key->stored.version);
    }
    const struct bytes stored = bytes_of(key->stored.value, key->stored.value_size);
    struct buf value = {0};
    if (key->given != NULL) { /* the key may have millions of writes */
        buf_append(&value, key->given->value, key->given->value_size);
        code = key->given->code;
    } else {
        code = tx__apply_writes(tx, key, key->version != 0 ? &stored : NULL, &value);
        key->given = result;
    }
    *result = (struct skv_result){.code = code,
                                  .version = key->writes.count == 0 ? key->version : 0,
                                  .value = value.data,
                                  .value_size = value.size,
                                  .owner = value.data};
    return code == SKV_OK || code == SKV_NOT_FOUND ? tx__charge(tx, TX_MEMORY_VALUES, value.size)
                                                   : code;
}

int skv_tx_get_many(struct skv_tx *tx, const struct skv_key *keys, size_t count,
                    struct skv_result *results)
{
    size_t given = 0;
    int code = tx__check(tx);
    if (code == SKV_OK) {
        code = tx->read.phase == READ_IDLE ? request_keys(tx, keys, count) : SKV_OK;
        code = code != SKV_OK ? code : tx__run(tx, tx__read);
        for (; given < count && code == SKV_OK; given++) {
            code = give_result(tx, keys[given], &results[given]);
        }
        (void)tx__note(tx, code);
    }
    for (size_t i = 0; i < count && code != SKV_OK; i++) {
        free(i < given ? results[i].owner : NULL);
        results[i] = (struct skv_result){.outcome = SKV_NOT_DONE, .code = code};
    }
    return code;
}

int skv_tx_get(struct skv_tx *tx, const void *key, size_t key_size, struct skv_result *result)
{
    (void)skv_tx_get_many(tx, &(struct skv_key){key, key_size}, 1, result);
    return result->code;
}
