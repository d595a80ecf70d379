/* The heap: order, reported indexes, misuse, and a comparison with a linear search. */
#include "support/base_test.h"

#include "base/containers/heap.h"
#include "base/rng.h"

enum { ITEM_COUNT = 200, STEPS = 20000, KEY_INVALID = -1 };

struct item {
    size_t index;
    int key;
    bool present;
};

static bool item_less(const void *left, const void *right)
{
    const struct item *a = left;
    const struct item *b = right;
    assert_int_not_equal(a->key, KEY_INVALID);
    assert_int_not_equal(b->key, KEY_INVALID);
    return a->key < b->key;
}

static void item_moved(void *item, size_t index)
{
    ((struct item *)item)->index = index;
}

static void test_heap_without_moved_callback_sorts(void **state)
{
    (void)state;
    struct item items[ITEM_COUNT];
    struct heap heap;
    heap_init(&heap, item_less, NULL);
    for (int i = 0; i < ITEM_COUNT; i++) {
        items[i].key = i * 77 % ITEM_COUNT; /* a permutation */
        heap_push(&heap, &items[i]);
    }
    for (int key = 0; key < ITEM_COUNT; key++) {
        const struct item *first = heap_first(&heap);
        assert_int_equal(first->key, key);
        heap_remove(&heap, HEAP_FIRST);
    }
    assert_null(heap_first(&heap));
    heap_deinit(&heap);
}

static void remove_first(void *heap)
{
    heap_remove(heap, HEAP_FIRST);
}

static void update_absent(void *heap)
{
    heap_update(heap, HEAP_NO_INDEX);
}

static void test_heap_index_out_of_range_aborts(void **state)
{
    (void)state;
    struct heap heap = {0};
    assert_aborts(remove_first, &heap, "index");
    assert_aborts(update_absent, &heap, "index");
    heap_deinit(&heap);
}

static void check_against_model(const struct heap *heap, const struct item items[ITEM_COUNT])
{
    const struct item *first = heap_first(heap);
    size_t count = 0;
    for (const struct item *item = items; item < items + ITEM_COUNT; item++) {
        if (item->present) {
            count++;
            assert_ptr_equal(heap->nodes.items[item->index], item);
            assert_true(first->key <= item->key);
        } else {
            assert_int_equal(item->index, HEAP_NO_INDEX);
        }
    }
    assert_int_equal(heap->nodes.count, count);
    assert_true(count == 0 ? first == NULL : first->present);
}

static void test_heap_random_operations_match_model(void **state)
{
    (void)state;
    struct item items[ITEM_COUNT];
    for (size_t i = 0; i < ITEM_COUNT; i++) {
        items[i] = (struct item){.index = HEAP_NO_INDEX};
    }
    struct heap heap;
    heap_init(&heap, item_less, item_moved);
    struct rng rng;
    rng_init(&rng, 1);
    for (int step = 0; step < STEPS; step++) {
        /* Draining the heap exposes a misplaced node at any depth. */
        bool drain = step % 1000 >= 1000 - ITEM_COUNT && heap_first(&heap) != NULL;
        struct item *item = drain ? heap_first(&heap) : &items[rng_below(&rng, ITEM_COUNT)];
        item->key = (int)rng_below(&rng, ITEM_COUNT); /* with duplicates */
        if (!item->present) {
            item->present = true;
            heap_push(&heap, item);
        } else if (drain || rng_chance(&rng, 1, 2)) {
            item->present = false;
            item->key = KEY_INVALID;
            heap_remove(&heap, item->index);
        } else {
            heap_update(&heap, item->index);
        }
        check_against_model(&heap, items);
    }
    heap_deinit(&heap);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_heap_without_moved_callback_sorts),
        cmocka_unit_test(test_heap_index_out_of_range_aborts),
        cmocka_unit_test(test_heap_random_operations_match_model),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
