/* See array.h. */
#include "base/containers/array.h"

#include "base/assert.h"
#include "base/bytes.h"

#include <string.h>

enum { CAPACITY_MIN = 8 };

void *array__reserve(void *items, size_t item_size, size_t count, size_t *capacity, size_t more)
{
    ASSERT_CMP(count, <=, *capacity);
    if (more <= *capacity - count) {
        return items;
    }
    /* This limit is half of SIZE_MAX, so doubling the capacity cannot overflow either. */
    size_t count_max = PTRDIFF_MAX / item_size;
    ASSERT_CMP(more, <=, count_max - count);
    size_t grown = *capacity == 0 ? CAPACITY_MIN : 2 * *capacity;
    if (grown < count + more || grown > count_max) {
        grown = count + more;
    }
    *capacity = grown;
    return mem_realloc(items, grown * item_size);
}

void *array__resize(void *items, size_t item_size, size_t *count, size_t *capacity,
                    size_t new_count)
{
    if (new_count > *count) {
        size_t more = new_count - *count;
        items = array__reserve(items, item_size, *count, capacity, more);
        memset((uint8_t *)items + *count * item_size, 0, more * item_size);
    }
    *count = new_count;
    return items;
}
