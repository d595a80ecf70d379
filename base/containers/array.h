/* A growable array of any element type. Not thread-safe.
 *
 *   ARRAY(struct point) points = {0};
 *   ARRAY_PUSH(&points, (struct point){1, 2});
 *   for (size_t i = 0; i < points.count; i++) {
 *       draw(&points.items[i]);
 *   }
 *   ARRAY_DEINIT(&points);
 *
 * A zeroed array is empty. The owner may lower `count` to drop elements. Growing moves the
 * elements, so it invalidates pointers to them. Like mem_alloc, growing cannot fail: the process
 * aborts if memory runs out or the size overflows. Check sizes from outside against a limit first.
 *
 * The macros evaluate `array` several times and their other arguments once. */
#ifndef BASE_ARRAY_H
#define BASE_ARRAY_H

#include <stddef.h>
#include <stdlib.h>
#include <string.h>

/* NOLINTBEGIN(bugprone-macro-parentheses,bugprone-sizeof-expression): `type` may be a pointer. */

/* Each use is a distinct type. To pass an array to a function, make it a member of a struct. */
#define ARRAY(type)                                                                                \
    struct {                                                                                       \
        type *items;                                                                               \
        size_t count;                                                                              \
        size_t capacity;                                                                           \
    }

/* Ensures capacity for `more` elements after the last one. */
#define ARRAY_RESERVE(array, more)                                                                 \
    ((void)((array)->items = array__reserve((array)->items, sizeof(*(array)->items),               \
                                            (array)->count, &(array)->capacity, (more))))

/* Appends a value in amortized constant time. The value is evaluated after the array has grown. */
#define ARRAY_PUSH(array, ...)                                                                     \
    do {                                                                                           \
        ARRAY_RESERVE(array, 1);                                                                   \
        (array)->items[(array)->count] = (__VA_ARGS__);                                            \
        (array)->count++;                                                                          \
    } while (0)

/* Inserts a value before the element at `index`, which may be the count. */
#define ARRAY_INSERT(array, index, ...)                                                            \
    do {                                                                                           \
        size_t array__at = (index);                                                                \
        ARRAY_RESERVE(array, 1);                                                                   \
        memmove((array)->items + array__at + 1, (array)->items + array__at,                        \
                ((array)->count - array__at) * sizeof(*(array)->items));                           \
        (array)->items[array__at] = (__VA_ARGS__);                                                 \
        (array)->count++;                                                                          \
    } while (0)

/* Removes an element, and keeps the order of the others. */
#define ARRAY_REMOVE(array, index)                                                                 \
    do {                                                                                           \
        size_t array__at = (index);                                                                \
        (array)->count--;                                                                          \
        memmove((array)->items + array__at, (array)->items + array__at + 1,                        \
                ((array)->count - array__at) * sizeof(*(array)->items));                           \
    } while (0)

/* Sets the number of elements. Added elements are zeroed. */
#define ARRAY_RESIZE(array, new_count)                                                             \
    ((void)((array)->items = array__resize((array)->items, sizeof(*(array)->items),                \
                                           &(array)->count, &(array)->capacity, (new_count))))

/* Frees the storage, but nothing that the elements point to, and leaves the array empty. */
#define ARRAY_DEINIT(array)                                                                        \
    do {                                                                                           \
        free((array)->items);                                                                      \
        (array)->items = NULL;                                                                     \
        (array)->count = 0;                                                                        \
        (array)->capacity = 0;                                                                     \
    } while (0)

/* NOLINTEND(bugprone-macro-parentheses,bugprone-sizeof-expression) */

/* For the macros only. Both take `items` and give the new storage. */
void *array__reserve(void *items, size_t item_size, size_t count, size_t *capacity, size_t more);
void *array__resize(void *items, size_t item_size, size_t *count, size_t *capacity,
                    size_t new_count);

#endif
