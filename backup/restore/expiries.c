/* See expiries.h. An entry is the key's hash, followed by the time in ticks. */
#include "backup/restore/expiries.h"

#include "proto/row_sum.h"

enum { TICK_MS = 250, TICKS_MAX = (1 << 24) - 1 };

static uint64_t hash_of(struct bytes key)
{
    return row_sum(key, 0, BYTES_EMPTY) & ~(uint64_t)TICKS_MAX;
}

void expiries_add(struct expiries *expiries, struct bytes key, uint64_t at_ms)
{
    if (at_ms / TICK_MS < TICKS_MAX) {
        ARRAY_PUSH(&expiries->entries, hash_of(key) | at_ms / TICK_MS);
        expiries->is_sorted = false;
    }
}

static int compare_entries(const void *left, const void *right)
{
    uint64_t a = *(const uint64_t *)left;
    uint64_t b = *(const uint64_t *)right;
    return (a > b) - (a < b);
}

uint64_t expiries_earliest_ms(struct expiries *expiries, struct bytes key)
{
    uint64_t *entries = expiries->entries.items;
    size_t count = expiries->entries.count;
    if (!expiries->is_sorted && count > 0) {
        qsort(entries, count, sizeof(*entries), compare_entries);
        expiries->is_sorted = true;
    }
    uint64_t hash = hash_of(key);
    size_t low = 0;
    for (size_t high = count; low < high;) {
        size_t middle = low + (high - low) / 2;
        if (entries[middle] < hash) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    bool found = low < count && entries[low] - hash < TICKS_MAX;
    return (found ? entries[low] - hash : TICKS_MAX) * TICK_MS;
}

void expiries_deinit(struct expiries *expiries)
{
    ARRAY_DEINIT(&expiries->entries);
}
