/* See key_merge.h. */
#include "base/containers/key_merge.h"

static bool is_before(const void *a, const void *b)
{
    const struct key_cursor *first = a;
    const struct key_cursor *second = b;
    int order = bytes_compare(first->key, second->key);
    return order != 0 ? order < 0 : first->rank < second->rank;
}

void key_merge_init(struct key_merge *merge)
{
    heap_init(&merge->heap, is_before, NULL);
}

void key_merge_deinit(struct key_merge *merge)
{
    heap_deinit(&merge->heap);
}

void key_merge_add(struct key_merge *merge, struct key_cursor *cursor)
{
    heap_push(&merge->heap, cursor);
}

void *key_merge_first(const struct key_merge *merge)
{
    return heap_first(&merge->heap);
}

void key_merge_advanced(struct key_merge *merge, bool has_key)
{
    if (has_key) {
        heap_update(&merge->heap, HEAP_FIRST);
    } else {
        heap_remove(&merge->heap, HEAP_FIRST);
    }
}
