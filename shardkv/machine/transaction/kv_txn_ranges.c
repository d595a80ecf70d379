/* See kv_txn_ranges.h.
 *
 * A client's map may differ from the group's. Each command goes to the shard that has its key
 * now, and that shard checks all its other keys.
 *
 * - A one-shard transaction now spans ranges of one group: it runs as a group transaction.
 * - A step or a reserved range is in another shard: SHARD_RANGE.
 * - The shard has prepared another part of the transaction: SHARD_RANGE.
 * - A part and its coordinator are in one range shard: both proceed.
 * - A command for a hash shard has a step on an ordered key: UNSUPPORTED, which a client from
 *   0.4 on treats as SHARD_RANGE.
 * - A step or a reserved range is fenced: BUSY.
 *
 * The session records SHARD_RANGE, so a delayed copy cannot execute. The client cancels all
 * parts, and plans again with a new ID.
 *
 * At a transfer, for each entry of the shard that gives up keys:
 *
 * - A prepared part, decision, lease or reservation on one side: it follows its keys.
 * - A reservation on both sides: it ends, as after its lease.
 * - A prepared part that is on both sides, or relies on such a reservation: the config waits.
 * - A part whose transaction also has one in the receiver: the config waits.
 * - A large transaction's chunks: the config waits. After five seconds, the leader ends the
 *   lease.
 *
 * While the config waits, the leader answers SHARD_RANGE to new large transactions in that
 * shard, and to each PREPARE or RESERVE on both sides. Their clients release all locks, so the
 * wait causes no deadlock. Clients that have the new map do not send two parts to merging
 * shards.
 *
 * A prefix is added only when no entry of a hash shard uses its keys. Commands that end such an
 * entry pass the fence.
 *
 * An abort is final if the coordinator's key never gets an epoch that the client knew before its
 * first PREPARE. The client may have learned that epoch from another range shard, so a counter
 * would not do. ASK therefore gives a range shard a pseudorandom 62-bit epoch. A split copies
 * the epoch, and a merge of two different epochs draws a new one. One more bit separates these
 * epochs from those of hash shards. An attempt that a hash shard has aborted thus cannot commit
 * in a new prefix. */
#include "shardkv/machine/transaction/kv_txn_ranges.h"

#include "base/log.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/transaction/txn_chunks.h"

#include <inttypes.h>
#include <stdlib.h>

enum { PAUSE_MS = 1000 }; /* longer than the leader waits before it proposes a config again */

static const enum txn_role roles[] = {TXN_ROLE_RESERVED, TXN_ROLE_PREPARED, TXN_ROLE_DECIDED,
                                      TXN_ROLE_OPEN};
enum { ROLE_COUNT = sizeof(roles) / sizeof(roles[0]) };

/* ---- epochs ---- */

uint64_t kv_txns_epoch(const struct kv_machine *machine, uint32_t shard)
{
    uint64_t epoch = txn_table_epoch(&machine->txns, shard);
    return shard_map_is_range(machine->map, shard) ? epoch | TXN_RANGE_EPOCH : epoch;
}

/* 0 needs no row. */
static void store_epoch(struct kv_machine *machine, uint32_t shard, uint64_t epoch)
{
    const struct txn_entry made = {
        .shard = shard, .role = TXN_ROLE_EPOCH, .since_ms = machine->time_ms, .number = epoch};
    struct txn_entry *former = txn_table_first(&machine->txns, shard, TXN_ROLE_EPOCH);
    if (former != NULL) {
        kv__txn_entry_remove(machine, former);
    }
    if (epoch != 0) {
        kv__txn_entry_put(machine,
                          txn_table_add(&machine->txns, machine->shard_count, &made, BYTES_EMPTY));
    }
}

/* A client with another map may carry an epoch from one range shard to another. Their new epochs are
 * therefore numbers that no shard has had. */
void kv_txns_end_epoch(struct kv_machine *machine, uint32_t shard)
{
    uint64_t epoch = txn_table_epoch(&machine->txns, shard);
    uint64_t next = epoch + 1;
    if (shard_map_is_range(machine->map, shard)) {
        uint8_t origin[3 * sizeof(uint64_t)];
        store_u64(origin, shard);
        store_u64(origin + sizeof(uint64_t), machine->map->version);
        store_u64(origin + 2 * sizeof(uint64_t), machine->time_ms);
        next = request_fingerprint(epoch, bytes_of(origin, sizeof(origin))) % TXN_RANGE_EPOCH;
    }
    store_epoch(machine, shard, MUTANT(aborted_txn_commits) ? epoch : next);
}

/* ---- where an entry's keys are ---- */

enum { INSIDE = 1, OUTSIDE = 2, BOTH_SIDES = INSIDE | OUTSIDE };

static unsigned side_of_key(struct bytes key, struct key_interval keys)
{
    return key_interval_has(keys, key) ? INSIDE : OUTSIDE;
}

/* The key that addresses an entry other than a prepared one. */
static struct bytes address_of(const struct txn_entry *entry)
{
    struct bytes key = entry->part.home;
    struct bytes keys = entry->part.keys;
    if (entry->role == TXN_ROLE_DECIDED) {
        (void)txn_part_key(&keys, &key);
    }
    return key;
}

static unsigned sides_of_steps(const struct txn_step *steps, uint32_t count,
                               struct key_interval keys)
{
    unsigned sides = 0;
    for (uint32_t i = 0; i < count; i++) {
        sides |= side_of_key(steps[i].key, keys);
    }
    return sides;
}

static unsigned sides_of(const struct txn_entry *entry, struct key_interval keys)
{
    if (entry->role == TXN_ROLE_PREPARED) {
        return sides_of_steps(entry->steps, entry->step_count, keys);
    }
    return side_of_key(address_of(entry), keys) |
           (spans_overlap(entry->part.spans, keys) ? INSIDE : 0U) |
           (spans_are_within(entry->part.spans, keys) ? 0U : OUTSIDE);
}

/* ---- transfers ---- */

static bool is_on_both_sides(const struct kv_machine *machine, const struct txn_entry *prepared,
                             struct key_interval keys)
{
    const struct txn_entry *held =
        kv_reservation_find(machine, prepared->shard, prepared->reservation);
    return (sides_of(prepared, keys) | (held != NULL ? sides_of(held, keys) : 0U)) == BOTH_SIDES;
}

static bool can_follow(const struct kv_machine *machine, const struct txn_entry *entry,
                       const struct key_transfer *transfer)
{
    if (entry->chunks != NULL ||
        txn_table_find(&machine->txns, transfer->to, entry->role, entry->id) != NULL) {
        return false;
    }
    /* A reservation on both sides ends. */
    return entry->role != TXN_ROLE_PREPARED || !is_on_both_sides(machine, entry, transfer->keys);
}

static void await_map(struct kv_machine *machine, const struct shard_map *next)
{
    struct kv_waiters *waiters = &machine->waiters;
    pthread_mutex_lock(&waiters->mutex);
    shard_map_unref(waiters->next_map);
    waiters->next_map = shard_map_ref(next);
    if (next != NULL) {
        waiters->until_ms = max_of(waiters->until_ms, machine->time_ms + PAUSE_MS);
    }
    pthread_mutex_unlock(&waiters->mutex);
}

bool kv_txns_may_transfer(struct kv_machine *machine, const struct key_transfer *transfer,
                          const struct shard_map *next)
{
    bool may = true;
    for (size_t i = 0; i < ROLE_COUNT; i++) {
        struct txn_entry *entry = txn_table_first(&machine->txns, transfer->from, roles[i]);
        for (; entry != NULL; entry = entry->next) {
            if (can_follow(machine, entry, transfer)) {
                continue;
            }
            may = false;
            if (entry->blocks_since_ms == 0) { /* the settler then limits its lease */
                entry->blocks_since_ms = machine->time_ms;
            }
        }
    }
    if (!may) {
        await_map(machine, next);
    }
    return may;
}

uint64_t kv_txns_newest_blocker_ms(const struct kv_machine *machine,
                                   const struct key_transfer *transfer)
{
    uint64_t newest_ms = 0;
    const struct txn_entry *entry =
        txn_table_first(&machine->txns, transfer->from, TXN_ROLE_PREPARED);
    for (; entry != NULL; entry = entry->next) {
        if (!can_follow(machine, entry, transfer)) {
            newest_ms = max_of(newest_ms, max_of(entry->since_ms, 1));
        }
    }
    return newest_ms;
}

static void discard(struct kv_machine *machine, struct txn_entry *entry)
{
    if (entry->role == TXN_ROLE_PREPARED) {
        log_event(LOG_WARN, "txn.discarded",
                  "shard=%" PRIu32 " txn=%016" PRIx64 "%016" PRIx64 " steps=%" PRIu32, entry->shard,
                  entry->id.part[0], entry->id.part[1], entry->step_count);
    }
    if (entry->chunks != NULL) {
        kv__chunks_cancel(machine, entry);
    } else {
        kv__txn_entry_remove(machine, entry);
    }
}

void kv_txns_drop_blockers(struct kv_machine *machine, const struct key_transfer *transfer)
{
    for (size_t i = 0; i < ROLE_COUNT; i++) {
        struct txn_entry *rest = txn_table_first(&machine->txns, transfer->from, roles[i]);
        while (rest != NULL) {
            struct txn_entry *entry = rest;
            rest = entry->next;
            if (!can_follow(machine, entry, transfer)) {
                discard(machine, entry);
            }
        }
    }
}

/* The receiver is new, so only prepared entries can block. */
int kv_txns_prepare_repair(struct kv_machine *machine, const struct key_transfer *transfer)
{
    int error = 0;
    struct txn_entry *rest = txn_table_first(&machine->txns, transfer->from, TXN_ROLE_PREPARED);
    while (rest != NULL && error == 0) {
        struct txn_entry *entry = rest;
        rest = entry->next;
        if (is_on_both_sides(machine, entry, transfer->keys)) {
            discard(machine, entry);
        } else if (entry->chunks != NULL && sides_of(entry, transfer->keys) == INSIDE) {
            error = kv__chunks_move(machine, entry, transfer->to);
        }
    }
    return error;
}

static void move_entry(struct kv_machine *machine, struct txn_entry *entry, uint32_t to)
{
    struct store_key key;
    key_of_txn(entry->shard, (uint8_t)entry->role, entry->id.part, &key);
    machine->store.ops->batch_delete(machine->batch, store_key_view(&key));
    txn_table_move(&machine->txns, machine->shard_count, entry, to);
    kv__txn_entry_put(machine, entry);
}

void kv_txns_transfer(struct kv_machine *machine, const struct key_transfer *transfer,
                      const struct shard_map *next)
{
    for (size_t i = 0; i < ROLE_COUNT; i++) {
        struct txn_entry *rest = txn_table_first(&machine->txns, transfer->from, roles[i]);
        while (rest != NULL) {
            struct txn_entry *entry = rest;
            rest = entry->next;
            unsigned sides = sides_of(entry, transfer->keys);
            if (sides == INSIDE) {
                move_entry(machine, entry, transfer->to);
            } else if (sides == BOTH_SIDES) {
                ASSERT(entry->role == TXN_ROLE_RESERVED);
                kv__txn_entry_remove(machine, entry);
            }
        }
    }
    uint64_t epoch = txn_table_epoch(&machine->txns, transfer->from);
    if (!key_interval_is_empty(shard_map_keys(next, transfer->from))) {
        store_epoch(machine, transfer->to, epoch);
    } else if (epoch != txn_table_epoch(&machine->txns, transfer->to)) {
        kv_txns_end_epoch(machine, transfer->to);
    }
    await_map(machine, NULL);
}

/* `kept`: those of its shard's keys that will stay with the command's key. */
static bool would_block(const struct txn_part *part, struct key_interval kept)
{
    if (part->verb == TXN_RESERVE) {
        return !spans_are_within(part->spans, kept);
    }
    if (part->large) {
        return part->chunk == 0;
    }
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    bool blocks =
        txn_read(part->steps, steps, &count) == 0 && sides_of_steps(steps, count, kept) != INSIDE;
    free(steps);
    return blocks;
}

bool kv_txns_would_block_transfer(struct kv_machine *machine, const struct op *op, uint64_t now_ms)
{
    struct kv_waiters *waiters = &machine->waiters;
    struct txn_part part;
    if (op->kind != OP_TXN_PART || now_ms >= waiters->until_ms || txn_part_of(op, &part) != 0 ||
        (part.verb != TXN_PREPARE && part.verb != TXN_RESERVE)) {
        return false;
    }
    struct kv_table *table = kv_machine_table(machine);
    pthread_mutex_lock(&waiters->mutex);
    const struct shard_map *next = shard_map_ref(waiters->next_map);
    pthread_mutex_unlock(&waiters->mutex);
    uint32_t shard = op_shard(op, table->map);
    bool blocks =
        next != NULL && kv_table_serves(table, shard) == 0 && next->version > table->map->version &&
        !key_interval_covers(shard_map_keys(next, shard), shard_map_keys(table->map, shard)) &&
        would_block(&part, shard_map_keys(next, shard_map_find(next, op->key)));
    shard_map_unref(next);
    kv_table_unref(table);
    return blocks;
}

/* ---- a new prefix ---- */

static bool uses_keys(const struct txn_entry *entry, struct key_interval keys)
{
    if (entry->chunks == NULL) {
        /* The decision of a large transaction does not store the key that addresses it. */
        return (entry->role == TXN_ROLE_DECIDED && entry->part.large) ||
               (sides_of(entry, keys) & INSIDE) != 0;
    }
    /* Its lowest key still addresses it after that key's chunk is finished. */
    bool is_finishing = entry->chunks->list.items[entry->chunks->first].index > 0;
    uint32_t at = txn_chunks_seek(entry->chunks, keys.start);
    return at < entry->step_count && (is_finishing || key_interval_has(keys, entry->steps[at].key));
}

bool kv_txns_use_keys(const struct kv_machine *machine, uint32_t shard, struct key_interval keys)
{
    for (size_t i = 0; i < ROLE_COUNT; i++) {
        const struct txn_entry *entry = txn_table_first(&machine->txns, shard, roles[i]);
        for (; entry != NULL; entry = entry->next) {
            if (uses_keys(entry, keys)) {
                return true;
            }
        }
    }
    return false;
}

/* The key may already be ordered elsewhere, unless an entry here uses it. */
bool kv_txns_pass_fence(const struct kv_machine *machine, const struct op *op)
{
    struct txn_part part;
    if (op->kind != OP_TXN_PART || txn_part_of(op, &part) != 0 ||
        (part.verb != TXN_FINISH && part.verb != TXN_CANCEL && part.verb != TXN_ASK &&
         part.verb != TXN_FORGET)) {
        return false;
    }
    for (size_t i = 0; i < ROLE_COUNT; i++) {
        const struct txn_entry *entry =
            txn_table_find(&machine->txns, op->shard, roles[i], part.id);
        if (entry != NULL &&
            (roles[i] == TXN_ROLE_PREPARED ? txn_entry_lock(entry, op->key) != TXN_FREE
                                           : bytes_equal(address_of(entry), op->key))) {
            return true;
        }
    }
    return false;
}

int kv_txns_misplaced(const struct kv_machine *machine, uint32_t shard)
{
    return shard_map_is_range(machine->map, shard) ? ERR_SHARD_RANGE : ERR_INVALID;
}
