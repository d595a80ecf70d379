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

static void add_to(struct key_totals *totals, uint64_t deadline_ms)
{
    totals->count++;
    totals->intent_count += deadline_ms == REDIS_INTENT_DEADLINE;
    if (deadline_ms <= INT64_MAX) {
        totals->expiring_count++;
        totals->deadline_sum_ms += deadline_ms;
    }
}

static void subtract_from(struct key_totals *totals, uint64_t deadline_ms)
{
    totals->count--;
    totals->intent_count -= deadline_ms == REDIS_INTENT_DEADLINE;
    if (deadline_ms <= INT64_MAX) {
        totals->expiring_count--;
        totals->deadline_sum_ms -= deadline_ms;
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

static bool is_in_sample(const struct key_set *set, uint64_t hash)
{
    return (hash & ((UINT64_C(1) << set->sample_bits) - 1)) == 0;
}

void key_set_halve_sample(struct key_set *set)
{
    set->sample_bits++;
    for (size_t i = 0; i < set->capacity; i++) {
        struct key_slot *slot = &set->slots[i];
        if (slot->hash != 0 && !is_in_sample(set, slot->hash)) {
            subtract_from(&set->totals, slot->deadline_ms);
            slot->hash = 0;
        }
    }
    resize(set);
}

void key_set_put(struct key_set *set, struct key_slot key)
{
    ASSERT(key.hash != 0);
    if (!is_in_sample(set, key.hash)) {
        return;
    }
    if (set->totals.count >= set->capacity * 4 / 5) {
        resize(set);
    }
    size_t index = probe(set, key.hash);
    if (set->slots[index].hash != 0) {
        subtract_from(&set->totals, set->slots[index].deadline_ms);
    }
    add_to(&set->totals, key.deadline_ms);
    place(set, index, key);
}

void key_set_remove(struct key_set *set, uint64_t hash)
{
    const struct key_slot *slot = key_set_find(set, hash);
    if (slot == NULL) {
        return;
    }
    subtract_from(&set->totals, slot->deadline_ms);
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

size_t key_set_count(struct key_set *set, uint64_t unix_ms, struct key_count *out)
{
    ASSERT(unix_ms <= INT64_MAX);
    struct key_totals live = set->totals;
    size_t blocks = live.expiring_count > 0 ? block_count(set) : 0;
    size_t work = blocks;
    for (size_t block = 0; block < blocks; block++) {
        if (set->earliest_ms[block] > unix_ms) {
            continue;
        }
        uint64_t earliest_ms = REDIS_NO_DEADLINE;
        size_t end = min_of(set->capacity, (block + 1) * BLOCK_SLOTS);
        for (size_t i = block * BLOCK_SLOTS; i < end; i++) {
            const struct key_slot *slot = &set->slots[i];
            uint64_t deadline_ms = slot->hash != 0 ? slot->deadline_ms : REDIS_NO_DEADLINE;
            earliest_ms = min_of(earliest_ms, deadline_ms);
            if (deadline_ms <= unix_ms) {
                subtract_from(&live, deadline_ms);
            }
        }
        set->earliest_ms[block] = earliest_ms;
        work += 2 * BLOCK_SLOTS;
    }
    uint64_t scale = UINT64_C(1) << set->sample_bits;
    out->is_approximate |= scale > 1 || live.intent_count > 0;
    out->keys += scale * live.count;
    out->expiring += scale * live.expiring_count;
    out->overdue += scale * (set->totals.count - live.count);
    out->ttl_sum_ms +=
        (double)scale * (double)(live.deadline_sum_ms - (__uint128_t)unix_ms * live.expiring_count);
    return work;
}
