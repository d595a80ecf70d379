#include "shardkv/machine/count/key_set.h"

#include "base/assert.h"
#include "base/min_max.h"

#include <stdlib.h>
#include <string.h>

enum { BLOCK_SLOTS = 256, SPARE_SLOTS = 4 };

static size_t block_count(const struct key_set *set)
{
    return (set->capacity + BLOCK_SLOTS - 1) / BLOCK_SLOTS;
}

void key_set_deinit(struct key_set *set)
{
    free(set->slots);
    free(set->earliest_ms);
    *set = (struct key_set){0};
}

size_t key_set_bytes(const struct key_set *set)
{
    return set->capacity * sizeof(*set->slots) + block_count(set) * sizeof(*set->earliest_ms);
}

void key_totals_add(struct key_totals *totals, uint64_t deadline_ms, int64_t delta)
{
    totals->count += (size_t)delta;
    totals->undecided_count += deadline_ms == KEY_UNDECIDED ? (size_t)delta : 0;
    if (deadline_ms <= INT64_MAX) {
        totals->expiring_count += (size_t)delta;
        totals->deadline_sum_ms += (__uint128_t)delta * deadline_ms;
    }
}

/* It keeps the order of the hashes, so a resize writes sequentially. */
static size_t home_of(const struct key_set *set, uint64_t hash)
{
    return (size_t)((__uint128_t)hash * set->capacity >> 64);
}

static size_t next_of(const struct key_set *set, size_t index)
{
    return index + 1 < set->capacity ? index + 1 : 0;
}

/* The slot that has the hash, or would get it. */
static size_t probe(const struct key_set *set, uint64_t hash)
{
    size_t index = home_of(set, hash);
    while (set->slots[index].hash != 0 && set->slots[index].hash != hash) {
        index = next_of(set, index);
    }
    return index;
}

static void place(struct key_set *set, size_t index, struct key_slot key)
{
    set->slots[index] = key;
    if (key.deadline_ms <= INT64_MAX && key.deadline_ms < set->earliest_ms[index / BLOCK_SLOTS]) {
        set->earliest_ms[index / BLOCK_SLOTS] = key.deadline_ms;
    }
}

static void resize(struct key_set *set)
{
    struct key_set old = *set;
    set->capacity = set->totals.count * 15 / 8 + SPARE_SLOTS;
    set->slots = mem_calloc(set->capacity, sizeof(*set->slots));
    size_t bound_bytes = block_count(set) * sizeof(*set->earliest_ms);
    set->earliest_ms = memset(mem_alloc(bound_bytes), 0xff, bound_bytes);
    for (size_t i = 0; i < old.capacity; i++) {
        if (old.slots[i].hash != 0) {
            place(set, probe(set, old.slots[i].hash), old.slots[i]);
        }
    }
    key_set_deinit(&old);
}

const struct key_slot *key_set_find(const struct key_set *set, uint64_t hash)
{
    const struct key_slot *slot = set->capacity > 0 ? &set->slots[probe(set, hash)] : NULL;
    return slot != NULL && slot->hash != 0 ? slot : NULL;
}

void key_set_put(struct key_set *set, struct key_slot key)
{
    ASSERT(key.hash != 0);
    if (set->totals.count >= set->capacity * 4 / 5) {
        resize(set);
    }
    size_t index = probe(set, key.hash);
    if (set->slots[index].hash != 0) {
        key_totals_add(&set->totals, set->slots[index].deadline_ms, -1);
    }
    key_totals_add(&set->totals, key.deadline_ms, 1);
    place(set, index, key);
}

void key_set_remove(struct key_set *set, uint64_t hash)
{
    const struct key_slot *slot = key_set_find(set, hash);
    if (slot == NULL) {
        return;
    }
    key_totals_add(&set->totals, slot->deadline_ms, -1);
    size_t gap = (size_t)(slot - set->slots);
    for (size_t i = next_of(set, gap); set->slots[i].hash != 0; i = next_of(set, i)) {
        /* Unsigned differences order the distances correctly across the end of the table. */
        if (i - home_of(set, set->slots[i].hash) >= i - gap) {
            place(set, gap, set->slots[i]);
            gap = i;
        }
    }
    set->slots[gap].hash = 0;
    if (set->totals.count + SPARE_SLOTS < set->capacity / 4) {
        resize(set);
    }
}

size_t key_set_subtract_overdue(struct key_set *set, uint64_t unix_ms, struct key_totals *live)
{
    size_t blocks = set->totals.expiring_count > 0 ? block_count(set) : 0;
    size_t work = blocks;
    for (size_t block = 0; block < blocks; block++) {
        if (set->earliest_ms[block] > unix_ms) {
            continue;
        }
        uint64_t earliest_ms = KEY_NO_DEADLINE;
        size_t end = min_of(set->capacity, (block + 1) * BLOCK_SLOTS);
        for (size_t i = block * BLOCK_SLOTS; i < end; i++) {
            const struct key_slot *slot = &set->slots[i];
            uint64_t deadline_ms = slot->hash != 0 ? slot->deadline_ms : KEY_NO_DEADLINE;
            earliest_ms = min_of(earliest_ms, deadline_ms);
            if (deadline_ms <= unix_ms) {
                key_totals_add(live, deadline_ms, -1);
            }
        }
        set->earliest_ms[block] = earliest_ms;
        work += 2 * BLOCK_SLOTS;
    }
    return work;
}
