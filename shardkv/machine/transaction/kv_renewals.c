#include "shardkv/machine/transaction/kv_renewals.h"

#include "base/crc32c.h"
#include "base/min_max.h"
#include "proto/keys/lock_key.h"
#include "shardkv/machine/kv_machine_internal.h"

#include <stdlib.h>

enum {
    PAUSE_MS = 250, /* longer than a client's backoff on a locked key */
    /* An older PREPARE is admitted. It may be a retry whose first attempt holds the read lock. */
    OVERTAKE_MS = 1000,
    CHUNK_PAUSE_MS = 500, /* longer than a client's backoff on a busy server */
    FREE_WAIT_MS = 100,   /* behind each read lock: enough for a client that does not stall */
    DEBT_PER_WAIT = 5,    /* so a user delays writers for a fifth of the time */
    DEBT_MS_MAX = (DEBT_PER_WAIT - 1) * TXN_YIELD_MS, /* one stalled transaction stays below it */
    WANTED_TIME_SHIFT = 16,
    WANTED_TAG_MASK = 0xfffe,
    WANTED_WRITES = 1,
};

/* NULL if `key` is not a lock's. */
static _Atomic uint64_t *slot_of(struct kv_machine *machine, struct bytes key)
{
    if (!is_lock_key(key)) {
        return NULL;
    }
    return &machine->renewals.until_ms[crc32c_extend(0, key.data, key.size) % KV_RENEWAL_SLOTS];
}

/* gives. No steps if they are malformed. */
static struct txn_step *read_steps(struct bytes packed, uint32_t *count)
{
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    if (txn_read(packed, steps, count) != 0) {
        *count = 0;
    }
    return steps;
}

/* A guarded transaction also begins with the lock's key, but does not write it. */
static bool writes_first_key(const struct op *op)
{
    uint32_t count;
    struct txn_step *steps = read_steps(op->value, &count);
    bool writes = false;
    for (uint32_t i = 0; i < count && !writes; i++) {
        writes = txn_step_writes(&steps[i]) && bytes_equal(steps[i].key, op->key);
    }
    free(steps);
    return writes;
}

void kv_renewals_note(struct kv_machine *machine, const struct op *op,
                      const struct op_result *result)
{
    bool refused = result->error == ERR_BUSY;
    _Atomic uint64_t *slot = slot_of(machine, op->key);
    if (slot == NULL || (!refused && *slot == 0) || !writes_first_key(op)) {
        return;
    }
    *slot = refused ? machine->time_ms + PAUSE_MS : 0;
    uint64_t latest_ms = 0;
    for (size_t i = 0; i < KV_RENEWAL_SLOTS; i++) {
        uint64_t until_ms = machine->renewals.until_ms[i];
        latest_ms = until_ms > latest_ms ? until_ms : latest_ms;
    }
    machine->renewals.latest_ms = latest_ms > machine->time_ms ? latest_ms : 0;
}

static _Atomic uint64_t *wanted_slot(_Atomic uint64_t *slots, struct bytes key, uint64_t *tag)
{
    uint64_t hash = overlay_key_hash(0, key);
    *tag = hash / KV_WANTED_SLOTS & WANTED_TAG_MASK;
    return &slots[hash % KV_WANTED_SLOTS];
}

static void extend_pause(struct kv_renewals *renewals, uint64_t until_ms)
{
    if (until_ms > renewals->wanted_until_ms) {
        renewals->wanted_until_ms = until_ms;
    }
}

void kv_renewals_note_chunk(struct kv_machine *machine, const struct txn_step *steps,
                            uint32_t count, bool refused)
{
    if (!refused && machine->renewals.wanted_until_ms <= machine->time_ms) {
        return;
    }
    uint64_t until_ms = machine->time_ms + CHUNK_PAUSE_MS;
    /* Of two keys with one slot, the later wins. The start varies, so that each has its turn. */
    for (uint32_t i = 0; i < count; i++) {
        const struct txn_step *step = &steps[(machine->time_ms + i) % count];
        uint64_t tag = 0;
        _Atomic uint64_t *slot = wanted_slot(machine->renewals.wanted, step->key, &tag);
        uint64_t wanted = until_ms << WANTED_TIME_SHIFT | tag;
        if (refused && *slot != (wanted | WANTED_WRITES)) {
            *slot = wanted | (txn_step_writes(step) ? WANTED_WRITES : 0);
        } else if (!refused && (*slot & WANTED_TAG_MASK) == tag) {
            *slot = 0;
        }
    }
    if (refused) {
        extend_pause(&machine->renewals, until_ms);
    }
}

/* A lock that outlasts its time to yield is waiting for another group, which is not the user's fault. */
static void charge_wait(struct kv_renewals *renewals, const struct txn_entry *entry,
                        uint64_t now_ms)
{
    struct kv_lock_debt *debt = &renewals->debts[entry->part.user % KV_RENEWAL_SLOTS];
    uint64_t from_ms = max_of(debt->charged_ms, entry->blocks_since_ms + FREE_WAIT_MS);
    uint64_t to_ms = min_of(now_ms, entry->blocks_since_ms + txn_entry_yield_ms(entry));
    if (from_ms >= to_ms) {
        return;
    }
    uint64_t repaid_ms = debt->user == entry->part.user ? debt->repaid_ms : 0;
    repaid_ms = max_of(repaid_ms, from_ms) + DEBT_PER_WAIT * (to_ms - from_ms);
    debt->repaid_ms = repaid_ms;
    debt->user = entry->part.user;
    debt->charged_ms = to_ms;
    if (repaid_ms > now_ms + DEBT_MS_MAX) {
        extend_pause(renewals, repaid_ms - DEBT_MS_MAX);
    }
}

void kv_renewals_note_writer(struct kv_machine *machine, uint32_t shard, struct bytes key,
                             const struct txn_entry *own)
{
    for (struct txn_entry *entry = txn_table_first(&machine->txns, shard, TXN_ROLE_PREPARED);
         entry != NULL; entry = entry->next) {
        if (!entry->part.yields || entry == own || txn_entry_lock(entry, key) != TXN_READ_ONLY) {
            continue;
        }
        if (entry->blocks_since_ms == 0) {
            entry->blocks_since_ms = machine->time_ms;
        }
        charge_wait(&machine->renewals, entry, machine->time_ms);
        uint64_t until_ms = machine->time_ms + CHUNK_PAUSE_MS;
        uint64_t tag = 0;
        _Atomic uint64_t *slot = wanted_slot(machine->renewals.awaited, key, &tag);
        *slot = until_ms << WANTED_TIME_SHIFT | tag | WANTED_WRITES;
        extend_pause(&machine->renewals, until_ms);
    }
}

void kv_renewals_note_reservation(struct kv_machine *machine, struct txn_entry *reservation)
{
    if (!reservation->part.yields) {
        return;
    }
    if (reservation->blocks_since_ms == 0) {
        reservation->blocks_since_ms = machine->time_ms;
    }
    for (struct txn_entry *pin = machine->txns.shards[reservation->shard].prepared; pin != NULL;
         pin = pin->next) {
        if (pin->reservation == reservation->id.part[0] && pin->blocks_since_ms == 0) {
            pin->blocks_since_ms = reservation->blocks_since_ms;
        }
    }
    charge_wait(&machine->renewals, reservation, machine->time_ms);
}

static bool is_wanted(_Atomic uint64_t *slots, const struct txn_step *step, uint64_t now_ms)
{
    uint64_t tag = 0;
    uint64_t wanted = *wanted_slot(slots, step->key, &tag);
    return now_ms < wanted >> WANTED_TIME_SHIFT && (wanted & WANTED_TAG_MASK) == tag &&
           ((wanted & WANTED_WRITES) != 0 || txn_step_writes(step));
}

uint64_t kv_renewals_pause_until(struct kv_machine *machine)
{
    uint64_t renewal_ms = atomic_load_explicit(&machine->renewals.latest_ms, memory_order_relaxed);
    uint64_t chunk_ms =
        atomic_load_explicit(&machine->renewals.wanted_until_ms, memory_order_relaxed);
    return max_of(max_of(renewal_ms, chunk_ms), machine->waiters.until_ms);
}

bool kv_renewals_pause(struct kv_machine *machine, const struct op *op, struct kv_write_time time)
{
    struct txn_part part;
    if (op->kind != OP_TXN_PART || time.now_ms >= kv_renewals_pause_until(machine) ||
        txn_part_read(op->value, &part) != 0 ||
        (part.verb != TXN_PREPARE && part.verb != TXN_RESERVE)) {
        return false;
    }
    const struct kv_lock_debt *debt = &machine->renewals.debts[part.user % KV_RENEWAL_SLOTS];
    if (part.yields && debt->user == part.user && debt->repaid_ms > time.now_ms + DEBT_MS_MAX) {
        return true;
    }
    bool overtakes = time.age_ms >= OVERTAKE_MS;
    uint32_t count;
    struct txn_step *steps = read_steps(part.steps, &count);
    bool paused = kv_waiters_pause(machine, op, time);
    for (uint32_t i = 0; i < count && !paused; i++) {
        _Atomic uint64_t *slot = slot_of(machine, steps[i].key);
        bool delayed = (slot != NULL && time.now_ms < *slot) ||
                       (!part.large && is_wanted(machine->renewals.wanted, &steps[i], time.now_ms));
        bool yields = part.yields && !txn_step_writes(&steps[i]) &&
                      is_wanted(machine->renewals.awaited, &steps[i], time.now_ms);
        paused = yields || (delayed && !overtakes);
    }
    free(steps);
    return paused;
}
