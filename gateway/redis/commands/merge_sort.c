#include "gateway/redis/commands/merge_sort.h"

#include "gateway/common/runtime/fiber.h"

#include <string.h>

struct sorter {
    size_t size;
    int (*compare)(const void *, const void *);
    uint8_t *spare; /* for half of the items */
};

/* NOLINTNEXTLINE(misc-no-recursion): the depth is logarithmic. */
static void sort_range(const struct sorter *sorter, uint8_t *items, size_t count)
{
    if (count < 2) {
        return;
    }
    size_t size = sorter->size;
    size_t left_bytes = count / 2 * size;
    sort_range(sorter, items, count / 2);
    sort_range(sorter, items + left_bytes, count - count / 2);
    for (size_t at = 0; at < left_bytes; at += size) {
        fiber_work(size);
        memcpy(sorter->spare + at, items + at, size);
    }
    const uint8_t *left = sorter->spare;
    const uint8_t *right = items + left_bytes;
    const uint8_t *end = items + count * size;
    for (uint8_t *out = items; out < right; out += size) {
        fiber_work(size);
        const uint8_t **next = right == end || sorter->compare(left, right) <= 0 ? &left : &right;
        memcpy(out, *next, size);
        *next += size;
    }
}

void merge_sort(struct tx *tx, void *items, size_t count, size_t size,
                int (*compare)(const void *, const void *))
{
    size_t mark = tx_scratch_mark(tx);
    sort_range(&(struct sorter){size, compare, tx_scratch(tx, count / 2, size)}, items, count);
    tx_scratch_release(tx, mark);
}
