/* See kv_reservations.h.
 *
 * When a write or a reservation has waited for 100 ms, the leader pauses younger reservations of
 * that key. A waiting reservation also pauses younger PREPARE commands. No command is paused for
 * more than a second, except the reservations of a user without write permission, which always
 * yield to a writer. */
#include "shardkv/machine/transaction/kv_reservations.h"

#include "base/metrics.h"
#include "base/min_max.h"
#include "base/mutant.h"
#include "proto/command.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/transaction/kv_txn_ranges.h"
#include "shardkv/machine/transaction/txn_chunks.h"

METRIC(txn_reservation_count, COUNTER,
       "reservations that interactive transactions took in a shard");

enum {
    PRIORITY_AGE_MS = 100,
    PAUSE_MS = 60, /* longer than a client's backoff on a locked key */
    READER_PAUSE_MS =
        250, /* so that users without write permission leave writers most of the time */
    /* An older command is not paused. It may be a retry whose first attempt holds the lock. */
    OVERTAKE_MS = 1000,
};

static struct lock_span span_of_step(const struct txn_step *step)
{
    return span_of_key(step->key, txn_step_writes(step) ? SPAN_EXCLUSIVE : SPAN_READ);
}

/* ---- waiters ---- */

void kv_waiters_init(struct kv_waiters *waiters)
{
    pthread_mutex_init(&waiters->mutex, NULL);
}

void kv_waiters_deinit(struct kv_waiters *waiters)
{
    for (size_t i = 0; i < KV_WAITER_SLOTS; i++) {
        buf_deinit(&waiters->slots[i].key);
    }
    shard_map_unref(waiters->next_map);
    pthread_mutex_destroy(&waiters->mutex);
}

/* What a command waits for. */
struct obstacle {
    struct bytes key; /* the first of the overlap */
    uint64_t reader;  /* as in struct kv_waiter */
};

static bool outranks(const struct kv_waiter *waiter, const struct kv_waiter *other)
{
    if ((waiter->reader != 0) != (other->reader != 0)) {
        return waiter->reader != 0;
    }
    return waiter->since_ms < other->since_ms || waiter->reservation == other->reservation;
}

static void add_waiter(struct kv_machine *machine, uint32_t shard, struct obstacle obstacle,
                       uint64_t reservation)
{
    uint64_t now_ms = machine->time_ms;
    if (machine->block_age_ms < PRIORITY_AGE_MS) {
        return;
    }
    struct kv_waiter waiter = {.shard = shard,
                               .reservation = reservation,
                               .reader = obstacle.reader,
                               .since_ms = now_ms - min_of(now_ms, machine->block_age_ms),
                               .until_ms =
                                   now_ms + (obstacle.reader != 0 ? READER_PAUSE_MS : PAUSE_MS)};
    struct kv_waiters *waiters = &machine->waiters;
    struct kv_waiter *slot =
        &waiters->slots[overlay_key_hash(shard, obstacle.key) % KV_WAITER_SLOTS];
    pthread_mutex_lock(&waiters->mutex);
    if (slot->until_ms <= now_ms || outranks(&waiter, slot)) {
        buf_deinit(&slot->key);
        buf_append_bytes(&waiter.key, obstacle.key);
        *slot = waiter;
        waiters->until_ms = max_of(waiters->until_ms, waiter.until_ms);
    }
    pthread_mutex_unlock(&waiters->mutex);
}

static void remove_waiter(struct kv_waiters *waiters, uint64_t reservation)
{
    pthread_mutex_lock(&waiters->mutex);
    for (size_t i = 0; i < KV_WAITER_SLOTS; i++) {
        if (waiters->slots[i].reservation == reservation) {
            waiters->slots[i].until_ms = 0;
        }
    }
    pthread_mutex_unlock(&waiters->mutex);
}

static bool reserves_key(struct bytes spans, struct bytes key)
{
    for (struct lock_span span; span_next(&spans, &span);) {
        if (span_contains(&span, key)) {
            return true;
        }
    }
    return false;
}

/* The commit of a reservation's holder passes, because the waiter may be waiting for it. */
static bool prepares_key(struct bytes packed, struct bytes key)
{
    struct txn_step *steps = mem_alloc(TXN_STEPS_MAX * sizeof(*steps));
    uint32_t count = 0;
    bool found = false;
    if (txn_read(packed, steps, &count) == 0 && txn_reservation_of(steps, count) == 0) {
        for (uint32_t i = 0; i < count && !found; i++) {
            found = bytes_equal(steps[i].key, key);
        }
    }
    free(steps);
    return found;
}

static bool would_overtake(const struct kv_waiter *waiter, const struct txn_part *part,
                           struct kv_write_time time)
{
    if (waiter->reader != 0) { /* the reader's client chooses its age, so that does not count */
        return part->yields && !(part->extends && part->id.part[0] == waiter->reader) &&
               reserves_key(part->spans, buf_view(&waiter->key));
    }
    if (time.age_ms >= OVERTAKE_MS || waiter->since_ms + time.age_ms >= time.now_ms) {
        return false;
    }
    if (part->verb == TXN_RESERVE) {
        return !part->extends && part->id.part[0] != waiter->reservation &&
               reserves_key(part->spans, buf_view(&waiter->key));
    }
    return part->verb == TXN_PREPARE && !part->large && waiter->reservation != 0 &&
           prepares_key(part->steps, buf_view(&waiter->key));
}

bool kv_waiters_pause(struct kv_machine *machine, const struct op *op, struct kv_write_time time)
{
    struct kv_waiters *waiters = &machine->waiters;
    struct txn_part part;
    if (op->kind != OP_TXN_PART || time.now_ms >= waiters->until_ms ||
        txn_part_read(op->value, &part) != 0) {
        return false;
    }
    bool paused = false;
    pthread_mutex_lock(&waiters->mutex);
    for (size_t i = 0; i < KV_WAITER_SLOTS && !paused; i++) {
        const struct kv_waiter *waiter = &waiters->slots[i];
        paused = (waiter->shard == op->shard || op->shard == OP_SHARD_ORDERED) &&
                 time.now_ms < waiter->until_ms && would_overtake(waiter, &part, time);
    }
    pthread_mutex_unlock(&waiters->mutex);
    return paused;
}

/* ---- conflicts ---- */

struct txn_entry *kv_reservation_find(const struct kv_machine *machine, uint32_t shard,
                                      uint64_t number)
{
    return txn_table_find(&machine->txns, shard, TXN_ROLE_RESERVED, (struct txn_id){{number, 0}});
}

struct txn_entry *kv_reservation_pin(const struct kv_machine *machine,
                                     const struct txn_entry *reservation)
{
    struct txn_entry *entry = machine->txns.shards[reservation->shard].prepared;
    while (entry != NULL && entry->reservation != reservation->id.part[0]) {
        entry = entry->next;
    }
    return entry;
}

static bool meets_reservation(struct kv_machine *machine, uint32_t shard,
                              const struct lock_span *wanted, uint64_t own, struct obstacle *out)
{
    bool found = false;
    for (struct txn_entry *entry = txn_table_first(&machine->txns, shard, TXN_ROLE_RESERVED);
         entry != NULL; entry = entry->next) {
        for (uint32_t i = 0; i < entry->span_count && entry->id.part[0] != own; i++) {
            const struct lock_span *held = &entry->spans[i];
            if (spans_conflict(held, wanted)) {
                out->reader = entry->part.yields ? entry->id.part[0] : out->reader;
                out->key =
                    bytes_compare(held->start, wanted->start) > 0 ? held->start : wanted->start;
                kv_renewals_note_reservation(machine, entry);
                found = true;
                break;
            }
        }
    }
    return found;
}

static bool meets_prepared(struct kv_machine *machine, uint32_t shard,
                           const struct lock_span *wanted, struct bytes *key)
{
    for (const struct txn_entry *entry = txn_table_first(&machine->txns, shard, TXN_ROLE_PREPARED);
         entry != NULL; entry = entry->next) {
        /* Only the first lock of a large transaction in the span is examined, whatever its mode. */
        bool is_large = entry->chunks != NULL;
        uint32_t first = is_large ? txn_chunks_seek(entry->chunks, wanted->start) : 0;
        for (uint32_t i = first; i < entry->step_count && (!is_large || i == first); i++) {
            const struct lock_span held = span_of_step(&entry->steps[i]);
            if (is_large ? span_contains(wanted, held.start) : spans_conflict(&held, wanted)) {
                *key = held.start;
                kv_renewals_note_writer(machine, shard, *key, NULL);
                return true;
            }
        }
    }
    return false;
}

bool kv_reservations_block(struct kv_machine *machine, uint32_t shard, const struct txn_step *step,
                           uint64_t own)
{
    const struct lock_span wanted = span_of_step(step);
    struct obstacle obstacle = {0};
    if (machine->txns.reserved_count == 0 ||
        !meets_reservation(machine, shard, &wanted, own, &obstacle)) {
        return false;
    }
    obstacle.reader = txn_step_writes(step) ? obstacle.reader : 0;
    add_waiter(machine, shard, obstacle, 0);
    return true;
}

static bool must_wait(struct kv_machine *machine, uint32_t shard, const struct txn_part *part)
{
    struct bytes spans = txn_table_has(&machine->txns, shard) ? part->spans : BYTES_EMPTY;
    struct obstacle obstacle = {0};
    for (struct lock_span span; span_next(&spans, &span);) {
        if (meets_reservation(machine, shard, &span, part->id.part[0], &obstacle) ||
            meets_prepared(machine, shard, &span, &obstacle.key)) {
            obstacle.reader = part->yields ? 0 : obstacle.reader;
            add_waiter(machine, shard, obstacle, part->id.part[0]);
            return true;
        }
    }
    return false;
}

bool kv_reservation_cancel(struct kv_machine *machine, uint32_t shard, const struct txn_part *part)
{
    struct txn_entry *entry = txn_table_find(&machine->txns, shard, TXN_ROLE_RESERVED, part->id);
    if (entry == NULL) {
        return false;
    }
    if (kv_reservation_pin(machine, entry) == NULL || MUTANT(reservation_not_pinned)) {
        kv__txn_entry_remove(machine, entry);
    } else {
        entry->number = TXN_REVOKED;
        kv__txn_entry_put(machine, entry);
    }
    return true;
}

void kv_reserve(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                struct op_result *result)
{
    struct txn_entry *former = kv_reservation_find(machine, op->shard, part->id.part[0]);
    if (shard_map_find(machine->map, part->home) != op->shard ||
        (former != NULL && (!part->extends || kv_reservation_pin(machine, former) != NULL))) {
        result->error = ERR_INVALID;
        return;
    }
    if (part->extends && (former == NULL || former->number == TXN_REVOKED)) {
        result->error = ERR_NOT_FOUND;
        return;
    }
    if (!spans_are_within(part->spans, shard_map_keys(machine->map, op->shard))) {
        result->error = ERR_SHARD_RANGE;
        return;
    }
    if (spans_overlap(part->spans, machine->map->fence) || must_wait(machine, op->shard, part)) {
        *result = (struct op_result){.error = ERR_BUSY, .version = RESULT_LOCKED};
        return;
    }
    const struct txn_entry made = {.shard = op->shard,
                                   .role = TXN_ROLE_RESERVED,
                                   .id = part->id,
                                   .since_ms = machine->time_ms,
                                   .blocks_since_ms = former != NULL ? former->blocks_since_ms : 0};
    const struct txn_entry *entry =
        txn_table_add(&machine->txns, machine->shard_count, &made, op->value);
    if (entry == NULL) {
        result->error = ERR_BUSY;
        return;
    }
    if (former != NULL) {
        txn_table_remove(&machine->txns, former);
    } else {
        remove_waiter(&machine->waiters, part->id.part[0]);
        metric_add(&txn_reservation_count, 1);
    }
    kv__txn_entry_put(machine, entry);
}
