#include "shardkv/machine/transaction/kv_renewals.h"

#include "base/crc32c.h"
#include "proto/keys/lock_key.h"
#include "shardkv/machine/kv_machine_internal.h"

#include <stdlib.h>

enum {
    PAUSE_MS = 250, /* longer than a client's backoff on a locked key */
    /* An older PREPARE is admitted. It may be a retry whose first attempt holds the read lock. */
    OVERTAKE_MS = 1000,
    CHUNK_PAUSE_MS = 500, /* longer than a client's backoff on a busy server */
    WANTED_TIME_SHIFT = 16,
    WANTED_TAG_MASK = 0xfffe,
    WANTED_WRITES = 1,
};

/* NULL if `key` is not a lock's. */
static _Atomic uint64_t *slot_of(struct kv_machine *machine, struct bytes key)
{
    const struct bytes suffix = bytes_of(LOCK_KEY_SUFFIX, sizeof(LOCK_KEY_SUFFIX) - 1);
    if (key.size <= suffix.size ||
        !bytes_equal(bytes_of(key.data + key.size - suffix.size, suffix.size), suffix)) {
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
        machine->renewals.wanted_until_ms = until_ms;
    }
}

void kv_renewals_note_writer(struct kv_machine *machine, uint32_t shard, struct bytes key,
                             const struct txn_entry *own)
{
    if (txn_table_note_writer(&machine->txns, shard, key, own, machine->time_ms)) {
        uint64_t until_ms = machine->time_ms + CHUNK_PAUSE_MS;
        uint64_t tag = 0;
        _Atomic uint64_t *slot = wanted_slot(machine->renewals.awaited, key, &tag);
        *slot = until_ms << WANTED_TIME_SHIFT | tag | WANTED_WRITES;
        machine->renewals.wanted_until_ms = until_ms;
    }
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
    return renewal_ms > chunk_ms ? renewal_ms : chunk_ms;
}

bool kv_renewals_pause(struct kv_machine *machine, const struct op *op, struct kv_write_time time)
{
    struct txn_part part;
    if (op->kind != OP_TXN_PART || time.now_ms >= kv_renewals_pause_until(machine) ||
        txn_part_read(op->value, &part) != 0 || part.verb != TXN_PREPARE) {
        return false;
    }
    bool overtakes = time.age_ms >= OVERTAKE_MS;
    uint32_t count;
    struct txn_step *steps = read_steps(part.steps, &count);
    bool paused = false;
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

bool kv_renewals_delays_writer(struct kv_machine *machine, const struct op *op, uint64_t now_ms)
{
    struct txn_part part;
    if (op->kind != OP_TXN_PART || now_ms >= kv_renewals_pause_until(machine) ||
        txn_part_read(op->value, &part) != 0 || part.verb != TXN_PREPARE || part.large) {
        return false;
    }
    uint32_t count;
    struct txn_step *steps = read_steps(part.steps, &count);
    bool delays = false;
    for (uint32_t i = 0; i < count && !delays; i++) {
        delays =
            !txn_step_writes(&steps[i]) && is_wanted(machine->renewals.awaited, &steps[i], now_ms);
    }
    free(steps);
    return delays;
}
