/* See key_filter.h. Open addressing: the low bits of a hash choose the first slot, and the high
 * bits are stored. At least half of the slots stay free. */
#include "shardkv/machine/read/key_filter.h"

#include "base/assert.h"

#include <stdlib.h>
#include <xxhash.h>

struct key_filter {
    uint64_t seed;
    size_t slot_count; /* a power of two */
    uint32_t adds_left;
    uint32_t slots[]; /* 0: free */
};

static size_t slot_count_for(uint32_t keys_max)
{
    size_t count = 2;
    while (count / 2 < keys_max) {
        count *= 2;
    }
    return count;
}

size_t key_filter_bytes(uint32_t keys_max)
{
    return sizeof(struct key_filter) + slot_count_for(keys_max) * sizeof(uint32_t);
}

struct key_filter *key_filter_create(uint32_t keys_max, uint64_t seed)
{
    struct key_filter *filter = mem_calloc(1, key_filter_bytes(keys_max));
    filter->seed = seed;
    filter->slot_count = slot_count_for(keys_max);
    filter->adds_left = keys_max;
    return filter;
}

void key_filter_destroy(struct key_filter *filter)
{
    free(filter);
}

/* The slot that has the key's fingerprint, or the free one where it belongs. */
static size_t find_slot(const struct key_filter *filter, struct bytes key, uint32_t *fingerprint)
{
    uint64_t hash = XXH64(key.data, key.size, filter->seed);
    size_t mask = filter->slot_count - 1;
    size_t slot = (size_t)hash & mask;
    *fingerprint = (uint32_t)(hash >> 32) | 1;
    while (filter->slots[slot] != 0 && filter->slots[slot] != *fingerprint) {
        slot = (slot + 1) & mask;
    }
    return slot;
}

void key_filter_add(struct key_filter *filter, struct bytes key)
{
    uint32_t fingerprint;
    ASSERT(filter->adds_left > 0);
    filter->adds_left--;
    size_t slot = find_slot(filter, key, &fingerprint);
    filter->slots[slot] = fingerprint;
}

bool key_filter_has(const struct key_filter *filter, struct bytes key)
{
    uint32_t fingerprint;
    return filter->slots[find_slot(filter, key, &fingerprint)] != 0;
}
