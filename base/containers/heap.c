/* See heap.h. Invariant: no node sorts before its parent, which is at (index - 1) / 2. */
#include "base/containers/heap.h"

#include "base/assert.h"

void heap_init(struct heap *heap, heap_less_fn less, heap_moved_fn moved)
{
    *heap = (struct heap){.less = less, .moved = moved};
}

void heap_deinit(struct heap *heap)
{
    ARRAY_DEINIT(&heap->nodes);
}

static void place(struct heap *heap, size_t index, void *item)
{
    heap->nodes.items[index] = item;
    if (heap->moved != NULL) {
        heap->moved(item, index);
    }
}

/* Moves the vacant position `index` up or down to where `item` belongs, and stores it there. */
static void sift(struct heap *heap, size_t index, void *item)
{
    void **nodes = heap->nodes.items;
    size_t count = heap->nodes.count;
    while (index > 0 && heap->less(item, nodes[(index - 1) / 2])) {
        place(heap, index, nodes[(index - 1) / 2]);
        index = (index - 1) / 2;
    }
    for (size_t child = 2 * index + 1; child < count; child = 2 * index + 1) {
        if (child + 1 < count && heap->less(nodes[child + 1], nodes[child])) {
            child++;
        }
        if (!heap->less(nodes[child], item)) {
            break;
        }
        place(heap, index, nodes[child]);
        index = child;
    }
    place(heap, index, item);
}

void heap_push(struct heap *heap, void *item)
{
    ASSERT(item != NULL);
    ARRAY_PUSH(&heap->nodes, item);
    sift(heap, heap->nodes.count - 1, item);
}

void *heap_first(const struct heap *heap)
{
    return heap->nodes.count > 0 ? heap->nodes.items[HEAP_FIRST] : NULL;
}

void heap_update(struct heap *heap, size_t index)
{
    ASSERT_CMP(index, <, heap->nodes.count);
    sift(heap, index, heap->nodes.items[index]);
}

void heap_remove(struct heap *heap, size_t index)
{
    ASSERT_CMP(index, <, heap->nodes.count);
    if (heap->moved != NULL) {
        heap->moved(heap->nodes.items[index], HEAP_NO_INDEX);
    }
    size_t last = --heap->nodes.count;
    if (index < last) {
        sift(heap, index, heap->nodes.items[last]);
    }
}
