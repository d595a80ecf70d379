/* A binary min-heap of pointers to items that the caller owns. Not thread-safe.
 *
 * Push, update and remove take O(log n). The order of items that compare equal depends only on the
 * sequence of calls, never on addresses. Allocation cannot fail (array.h). */
#ifndef BASE_HEAP_H
#define BASE_HEAP_H

#include "base/containers/array.h"

#include <stdbool.h>
#include <stdint.h>

#define HEAP_FIRST    ((size_t)0) /* the index of the smallest item */
#define HEAP_NO_INDEX SIZE_MAX

/* Whether `a` sorts strictly before `b`. */
typedef bool (*heap_less_fn)(const void *a, const void *b);
/* Reports the new index of an item, or HEAP_NO_INDEX when the item is removed. */
typedef void (*heap_moved_fn)(void *item, size_t index);

struct heap {
    ARRAY(void *) nodes;
    heap_less_fn less;
    heap_moved_fn moved;
};

/* `moved` may be NULL if the caller only updates and removes HEAP_FIRST. */
void heap_init(struct heap *heap, heap_less_fn less, heap_moved_fn moved);
/* Does not touch the items. Safe on a zeroed heap. */
void heap_deinit(struct heap *heap);

/* The heap borrows `item`, which must not be NULL, until it is removed. */
void heap_push(struct heap *heap, void *item);
/* The smallest item, or NULL if the heap is empty. */
void *heap_first(const struct heap *heap);
/* Restores the order after the sort key of the item at `index` has changed. */
void heap_update(struct heap *heap, size_t index);
/* Does not read the sort key of the removed item, which may already be invalid. */
void heap_remove(struct heap *heap, size_t index);

#endif
