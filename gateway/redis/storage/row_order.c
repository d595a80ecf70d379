/* See row_order.h. */
#include "gateway/redis/storage/row_order.h"

#include "gateway/common/runtime/fiber.h"

#include <stdlib.h>

enum { QUICK_SORT_KEYS = 1024 };

struct key_array {
    struct bytes *keys;
    size_t count;
};

static int compare_keys(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static void sort_keys(void *context)
{
    const struct key_array *array = context;
    qsort(array->keys, array->count, sizeof(*array->keys), compare_keys);
}

void row_keys_sort(struct bytes *keys, size_t count)
{
    struct key_array array = {keys, count};
    if (count <= QUICK_SORT_KEYS) {
        sort_keys(&array);
    } else {
        fiber_offload(sort_keys, &array);
    }
}
