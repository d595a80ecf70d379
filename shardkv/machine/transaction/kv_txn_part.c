/* One shard's part in a transaction over several (proto/transaction.h). Apply thread, but for kv_machine_*.
 *
 *   at another shard                                at the home
 *   (nothing) --PREPARE--> PREPARED                 (nothing) --DECIDE--> DECIDED --FORGET--> (nothing)
 *   PREPARED  --FINISH---> (nothing), changed       (nothing) --ASK-----> the next epoch
 *   PREPARED  --CANCEL---> (nothing)
 *
 *   1. What is PREPARED can be made: its keys stay as they were judged until FINISH or CANCEL.
 *   2. FINISH comes only after DECIDE was done, CANCEL only when it never will be: it was refused, was never sent, or
 *      carries a former epoch. The sender must see to it. That of DECIDE learned its epoch before it sent the first
 *      PREPARE, and ASK follows a PREPARE: so the epoch that ASK ends is not before that of DECIDE.
 *   3. The home is DECIDED until every other shard has finished: who still has a lock finds it there.
 *
 * A large transaction is prepared in chunks (kv_txn_chunk.c), and a lease takes the place of the epoch:
 *
 *   (nothing) --BEGIN--> OPEN --DECIDE--> DECIDED        OPEN --FORGET, or ASK after the lease--> (nothing)
 *
 * BEGIN runs once, and before the first PREPARE. So if ASK finds nothing, DECIDE will find nothing either.
 *
 * A scan page ends before a locked key. In a shard without locks, the lock check costs one
 * comparison per operation. The limits on locks and decisions omit the other user who holds the
 * most (user_usage.h).
 *
 * Locks, leases and decisions keep their user through a failover or migration. A leader that
 * completes a transaction acts for its user, so a decision of another user under the same ID has
 * no effect. ASK needs a server, or write permission on all keys. Watches and journals identify
 * a transaction by 59 bits of the SHA-256 hash of its user and ID. A restore therefore does not
 * join the transactions of two users. A snapshot matches decisions by ID alone. It never applies
 * a prepared write, so another user's decision can only make it wait. */
#include "shardkv/machine/kv_machine_internal.h"

#include "base/codec.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "proto/command.h"
#include "shardkv/machine/ranges/kv_tombstones.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"

#include <string.h>

METRIC(txn_part_prepared_count, COUNTER, "parts of cross-shard transactions prepared");
METRIC(txn_lease_refused_count, COUNTER,
       "attempts to begin a large transaction while too many were in progress");
METRIC(txn_part_given_up_count, COUNTER,
       "undecided cross-shard transactions aborted because their client was gone");

bool kv__waits_for_txn(struct kv_machine *machine, const struct op *op)
{
    if (op->kind == OP_TXN || op->kind == OP_TXN_PART) { /* they look at all their keys */
        return false;
    }
    if (!MUTANT(put_ignores_reservation) &&
        kv_reservations_block(machine, op->shard,
                              &(struct txn_step){.kind = TXN_PUT, .key = op->key}, 0)) {
        return true;
    }
    if (MUTANT(put_ignores_read_lock) &&
        txn_table_lock(&machine->txns, op->shard, op->key) != TXN_LOCKED) {
        return false;
    }
    return !MUTANT(put_ignores_lock) &&
           txn_table_lock(&machine->txns, op->shard, op->key) != TXN_FREE;
}

/* ---- entries and their rows ---- */

static void changed(struct kv_machine *machine)
{
    machine->batch_meta = true;
}

void kv__txn_row_put(struct kv_machine *machine, struct bytes store_key, struct bytes value)
{
    machine->store.ops->batch_put(machine->batch, store_key, value);
    changed(machine);
    if (!atomic_exchange(&machine->txns_told, true) && machine->options.changed != NULL) {
        machine->options.changed(machine->options.context); /* wakes the settler */
    }
}

void kv__txn_entry_put(struct kv_machine *machine, const struct txn_entry *entry)
{
    struct store_key key;
    key_of_txn(entry->shard, (uint8_t)entry->role, entry->id.part, &key);
    buf_clear(&machine->scratch);
    txn_entry_encode(entry, &machine->scratch);
    kv__txn_row_put(machine, store_key_view(&key), buf_view(&machine->scratch));
}

void kv__txn_entry_remove(struct kv_machine *machine, struct txn_entry *entry)
{
    struct store_key key;
    key_of_txn(entry->shard, (uint8_t)entry->role, entry->id.part, &key);
    machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
    txn_table_remove(&machine->txns, entry);
    changed(machine);
}

/* ---- the verbs: an error is the store's ---- */

static int run_prepare(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                       struct op_result *result)
{
    if (txn_table_find(&machine->txns, op->shard, TXN_ROLE_PREPARED, part->id) != NULL ||
        (!shard_map_is_range(machine->map, op->shard) &&
         shard_map_find(machine->map, part->home) == op->shard)) {
        result->error = kv_txns_misplaced(machine, op->shard);
        return 0;
    }
    bool resolves = part->user != 0 ? txn_op_options(OP_TXN, part->steps) != 0
                                    : op->options == OP_OPTION_V0_3_STEPS;
    struct buf resolved = {0};
    if (resolves) {
        buf_append(&resolved, op->value.data, op->value.size - part->steps.size);
    }
    int error = kv__txn_judge(machine, op, part, resolves ? &resolved : NULL, result);
    if (resolved.size > VALUE_BYTES_MAX + (part->user != 0 ? sizeof(part->user) : 0)) {
        result->error = ERR_TOO_LARGE;
    }
    if (error != 0 || result->error != 0) {
        buf_deinit(&resolved);
        return error;
    }
    struct txn_entry made = {.shard = op->shard,
                             .role = TXN_ROLE_PREPARED,
                             .id = part->id,
                             .since_ms = machine->time_ms,
                             .number = kv__shard_time(machine, op->shard)};
    struct txn_entry *entry = txn_table_add(&machine->txns, machine->shard_count, &made,
                                            resolves ? buf_view(&resolved) : op->value);
    buf_deinit(&resolved);
    result->error = entry == NULL ? ERR_BUSY : 0;
    if (entry != NULL) {
        kv__txn_entry_put(machine, entry);
        kv__barriers_note_txn(machine, entry, TXN_PREPARE);
        metric_add(&txn_part_prepared_count, 1);
    }
    return 0;
}

static int run_decide(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                      struct op_result *result)
{
    uint64_t epoch = kv_txns_epoch(machine, op->shard);
    if (part->epoch != epoch) {
        *result = (struct op_result){.error = ERR_NOT_FOUND, .version = epoch};
        return 0;
    }
    struct bytes keys = part->keys;
    struct bytes own_key;
    if (!txn_part_key(&keys, &own_key) || shard_map_find(machine->map, own_key) != op->shard) {
        result->error = ERR_INVALID;
        return 0;
    }
    bool is_range = shard_map_is_range(machine->map, op->shard);
    bool has_steps = part->steps.size > 0 || !is_range;
    const struct txn_entry *own =
        is_range ? txn_table_find(&machine->txns, op->shard, TXN_ROLE_PREPARED, part->id) : NULL;
    if (has_steps && own != NULL && own->reservation != 0) {
        result->error = ERR_SHARD_RANGE; /* it could wait for its own reservation */
        return 0;
    }
    struct buf packed = {0};
    struct txn_part kept = *part;
    kept.steps = BYTES_EMPTY;
    txn_part_put(&packed, &kept);
    struct txn_entry made = {
        .shard = op->shard, .role = TXN_ROLE_DECIDED, .id = part->id, .since_ms = machine->time_ms};
    struct txn_entry *entry =
        txn_table_add(&machine->txns, machine->shard_count, &made, buf_view(&packed));
    buf_deinit(&packed);
    if (entry == NULL) {
        result->error = ERR_BUSY;
        return 0;
    }
    int error = has_steps ? kv__txn_judge(machine, op, part, NULL, result) : 0;
    if (is_range && part->key_count == 1) { /* a lock's renewal with a request ID */
        kv_renewals_note(machine, &(struct op){.key = op->key, .value = part->steps}, result);
    }
    if (error == 0 && result->error == 0) {
        kv__txn_entry_put(machine, entry);
        kv__barriers_note_txn(machine, entry, TXN_DECIDE);
    } else {
        txn_table_remove(&machine->txns, entry); /* it has no row yet */
    }
    return error;
}

/* The home's entry of the transaction, or NULL. */
static struct txn_entry *find_at_home(const struct kv_machine *machine, uint32_t shard,
                                      struct txn_id id)
{
    struct txn_entry *entry = txn_table_find(&machine->txns, shard, TXN_ROLE_DECIDED, id);
    return entry != NULL ? entry : txn_table_find(&machine->txns, shard, TXN_ROLE_OPEN, id);
}

static bool is_of_another_user(const struct txn_entry *entry, const struct txn_part *part)
{
    return entry != NULL && entry->part.user != 0 && part->user != 0 &&
           entry->part.user != part->user;
}

/* Sets result->error if the command would act on another user's transaction. */
static void check_user(const struct kv_machine *machine, uint32_t shard,
                       const struct txn_part *part, struct op_result *result)
{
    bool on_locks = part->verb == TXN_PREPARE || part->verb == TXN_FINISH || part->verb == TXN_CANCEL;
    const struct txn_entry *entry =
        on_locks ? txn_table_find(&machine->txns, shard, TXN_ROLE_PREPARED, part->id)
                 : find_at_home(machine, shard, part->id);
    if (part->verb == TXN_RESERVE || (on_locks && !is_of_another_user(entry, part))) {
        entry = txn_table_find(&machine->txns, shard, TXN_ROLE_RESERVED, part->id);
    }
    if (part->verb == TXN_ASK || part->verb == TXN_DELETE_RANGE ||
        !is_of_another_user(entry, part)) {
        return;
    }
    /* The other user may have taken this client's ID first. NOT_FOUND makes the client draw a new one. */
    bool restarts = part->verb == (part->large ? TXN_PREPARE : TXN_DECIDE);
    result->error = restarts ? ERR_NOT_FOUND : ERR_DENIED;
    result->version = restarts && !part->large ? kv_txns_epoch(machine, shard) : 0;
}

/* Only a range shard needs a longer key than an address key. */
static bool has_needless_key(const struct kv_machine *machine, struct bytes keys)
{
    for (struct bytes key;
         machine->map->version == SHARD_MAP_FIRST_VERSION && txn_part_key(&keys, &key);) {
        if (key.size > ADDRESS_KEY_BYTES) {
            return true;
        }
    }
    return false;
}

/* BEGIN, and the DECIDE of a large transaction. */
static void run_large_at_home(struct kv_machine *machine, const struct op *op,
                              const struct txn_part *part, struct op_result *result)
{
    bool decides = part->verb == TXN_DECIDE;
    struct txn_entry *former = find_at_home(machine, op->shard, part->id);
    struct bytes keys = part->keys;
    struct bytes own_key = part->home;
    if ((decides && (has_needless_key(machine, keys) || !txn_part_key(&keys, &own_key))) ||
        shard_map_find(machine->map, own_key) != op->shard ||
        (former != NULL && (!decides || former->role != TXN_ROLE_OPEN))) {
        result->error = ERR_INVALID;
        return;
    }
    if (decides && former == NULL) {
        result->error = ERR_NOT_FOUND;
        return;
    }
    const struct txn_entry made = {.shard = op->shard,
                                   .role = decides ? TXN_ROLE_DECIDED : TXN_ROLE_OPEN,
                                   .id = part->id,
                                   .since_ms = machine->time_ms};
    struct txn_entry *entry = txn_table_add(&machine->txns, machine->shard_count, &made, op->value);
    if (entry == NULL) {
        metric_add(&txn_lease_refused_count, 1);
        result->error = ERR_BUSY;
        return;
    }
    kv__txn_entry_put(machine, entry);
    if (decides) {
        kv__txn_entry_remove(machine, former);
        kv__barriers_note_txn(machine, entry, TXN_DECIDE);
    }
}

static void run_renew(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                      struct op_result *result)
{
    struct txn_entry *entry = find_at_home(machine, op->shard, part->id);
    if (entry == NULL || !entry->part.large || entry->number >= TXN_LEASE_AGE_MS_MAX) {
        result->error = ERR_NOT_FOUND;
        return;
    }
    /* The age is a sum, so that neither a migration nor a jump of the clock distorts it. */
    uint64_t passed_ms = machine->time_ms > entry->since_ms ? machine->time_ms - entry->since_ms : 0;
    entry->number += passed_ms < TXN_LEASE_MS_MAX ? passed_ms : TXN_LEASE_MS_MAX;
    entry->since_ms = machine->time_ms;
    kv__txn_entry_put(machine, entry);
}

/* The rows are taken as they were when they were judged, also if their time has come since. */
static int run_finish(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                      struct op_result *result)
{
    struct txn_entry *entry =
        txn_table_find(&machine->txns, op->shard, TXN_ROLE_PREPARED, part->id);
    if (part->verb == TXN_CANCEL) {
        result->version = kv_reservation_cancel(machine, op->shard, part);
    }
    if (entry == NULL) {
        return 0; /* done before */
    }
    if (entry->chunks != NULL && part->verb == TXN_FINISH) {
        return kv__chunk_finish(machine, entry, result);
    }
    if (entry->chunks != NULL) {
        kv__chunks_cancel(machine, entry);
        return 0;
    }
    int error = 0;
    if (part->verb == TXN_FINISH) {
        machine->judged_ms = entry->number;
        error = kv__txn_make(machine, entry, result);
        machine->judged_ms = 0;
        kv__barriers_note_txn(machine, entry, TXN_FINISH);
    }
    if (error == 0) {
        kv__txn_entry_remove(machine, entry);
    }
    return error;
}

/* No transaction that is undecided now will ever be: that ends others, too, which begin again. It is rare. */
static void run_ask(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                    struct op_result *result)
{
    struct txn_entry *entry = find_at_home(machine, op->shard, part->id);
    if (entry != NULL && !is_of_another_user(entry, part)) {
        if (entry->part.large && entry->since_ms + entry->part.owner_ms > machine->time_ms &&
            !part->large && !MUTANT(lease_ignored)) {
            result->version = TXN_LEASED;
        } else if (entry->role == TXN_ROLE_DECIDED) {
            result->version = TXN_COMMITTED;
        } else {
            if (!MUTANT(expired_lease_commits)) {
                kv__txn_entry_remove(machine, entry);
            }
            metric_add(&txn_part_given_up_count, 1);
        }
        return;
    }
    kv_txns_end_epoch(machine, op->shard);
    metric_add(&txn_part_given_up_count, 1);
}

int kv__run_txn_part(struct kv_machine *machine, const struct op *op, struct op_result *result)
{
    struct txn_part part;
    result->error = txn_part_of(op, &part);
    bool once = part.verb == TXN_PREPARE || part.verb == TXN_DECIDE || part.verb == TXN_BEGIN ||
                part.verb == TXN_RESERVE;
    if (result->error == 0 && once && op->sequence == 0) {
        result->error = ERR_INVALID; /* without a session it might run twice */
    }
    if (result->error == 0) {
        check_user(machine, op->shard, &part, result);
    }
    if (result->error != 0) {
        return 0;
    }
    struct txn_entry *entry = NULL;
    switch (part.verb) {
    case TXN_PREPARE:
        return part.large ? kv__chunk_prepare(machine, op, &part, result)
                          : run_prepare(machine, op, &part, result);
    case TXN_BEGIN:
    case TXN_DECIDE:
        if (!part.large) {
            return run_decide(machine, op, &part, result);
        }
        run_large_at_home(machine, op, &part, result);
        return 0;
    case TXN_RENEW:
        run_renew(machine, op, &part, result);
        return 0;
    case TXN_FINISH:
    case TXN_CANCEL:
        return run_finish(machine, op, &part, result);
    case TXN_ASK:
        run_ask(machine, op, &part, result);
        return 0;
    case TXN_RESERVE:
        kv_reserve(machine, op, &part, result);
        return 0;
    case TXN_DELETE_RANGE:
        kv__delete_range(machine, op->shard, &part, result);
        return 0;
    case TXN_RESOLVE:
    case TXN_FENCE:
        result->error = ERR_INVALID; /* it has no request tag */
        return 0;
    case TXN_FORGET:
        entry = find_at_home(machine, op->shard, part.id);
        if (entry != NULL) {
            kv__txn_entry_remove(machine, entry);
        }
        result->version = kv_txns_epoch(machine, op->shard);
        return 0;
    }
    UNREACHABLE();
}

/* ---- what somebody has to bring to its end --------------------------------------------------- */

static void add_due(const struct kv_machine *machine, const struct txn_entry *entry,
                    uint64_t time_ms, uint32_t *pass, struct kv_due_txns *out)
{
    for (; entry != NULL && out->count < KV_DUE_TXNS_MAX; entry = entry->next) {
        bool decided = entry->role == TXN_ROLE_DECIDED;
        uint64_t owner_ms = decided && !entry->part.large ? TXN_OWNER_MS : entry->part.owner_ms;
        bool blocks = entry->blocks_since_ms != 0 &&
                      entry->blocks_since_ms + txn_entry_yield_ms(entry) <= time_ms;
        if ((entry->since_ms + owner_ms > time_ms && !blocks) ||
            (entry->role == TXN_ROLE_RESERVED && entry->number == TXN_REVOKED &&
             kv_reservation_pin(machine, entry) != NULL)) {
            continue;
        }
        if (*pass > 0) {
            (*pass)--;
            continue;
        }
        struct kv_due_txn *due = &out->txns[out->count++];
        *due = (struct kv_due_txn){.shard = entry->shard, .decided = decided, .id = entry->id};
        due->user = entry->part.user;
        due->large = entry->part.large;
        /* A small transaction has no lease, but its client may have given it the ID of one. */
        due->ends_lease = blocks || !entry->part.large;
        if (entry->role == TXN_ROLE_RESERVED) {
            txn_part_add_key(&due->keys, entry->part.home);
        } else if (!decided) {
            bool open = entry->role == TXN_ROLE_OPEN; /* the home asks itself */
            txn_part_add_key(&due->keys, open ? entry->part.home : entry->steps[0].key);
            txn_part_add_key(&due->keys, entry->part.home);
        } else {
            buf_append_bytes(&due->keys, entry->part.keys);
        }
    }
}

bool kv_machine_txns_due(struct kv_machine *machine, uint64_t time_ms, struct kv_due_txns *out)
{
    uint32_t pass = out->passed;
    out->count = 0;
    if (!atomic_load(&machine->txns_told)) {
        return false;
    }
    kv__apply_lock(machine);
    const struct txn_table *txns = &machine->txns;
    bool any = txns->prepared_count + txns->decided_count + txns->reserved_count > 0;
    for (uint32_t i = 0; any && i < txns->shard_count; i++) {
        if (shard_record_serves(&machine->shards[i]) == 0) {
            add_due(machine, txns->shards[i].prepared, time_ms, &pass, out);
            add_due(machine, txns->shards[i].decided, time_ms, &pass, out);
            add_due(machine, txns->shards[i].open, time_ms, &pass, out);
            add_due(machine, txns->shards[i].reserved, time_ms, &pass, out);
        }
    }
    atomic_store(&machine->txns_told, any);
    kv__apply_unlock(machine);
    return any;
}

bool kv_machine_has_prepared(struct kv_machine *machine, uint32_t shard)
{
    if (!atomic_load(&machine->txns_told)) {
        return false;
    }
    kv__apply_lock(machine);
    bool found =
        txn_table_has(&machine->txns, shard) && machine->txns.shards[shard].prepared != NULL;
    kv__apply_unlock(machine);
    return found;
}

void kv_due_txns_clear(struct kv_due_txns *due)
{
    for (uint32_t i = 0; i < due->count; i++) {
        buf_deinit(&due->txns[i].keys);
    }
    due->count = 0;
}
