/* The growable array: growth, zero fill, overflow, and a comparison with a fixed array. */
#include "support/base_test.h"

#include "base/containers/array.h"
#include "base/rng.h"

struct pair {
    uint64_t key;
    uint8_t value;
};

static void test_array_push_many_reallocates_rarely(void **state)
{
    (void)state;
    ARRAY(size_t) array = {0};
    int growth_count = 0;
    for (size_t i = 0; i < 100000; i++) {
        size_t capacity = array.capacity;
        ARRAY_PUSH(&array, i);
        growth_count += array.capacity != capacity;
    }
    assert_in_range(growth_count, 1, 17);
    assert_in_range(array.capacity, array.count, 2 * array.count);
    ARRAY_DEINIT(&array);
}

static void test_array_push_own_element_survives_growth(void **state)
{
    (void)state;
    ARRAY(size_t) array = {0};
    size_t step = 0;
    ARRAY_PUSH(&array, 0);
    for (size_t i = 1; i < 100; i++) {
        ARRAY_PUSH(&array, array.items[array.count - 1] + ++step);
        assert_int_equal(array.items[i], i * (i + 1) / 2);
    }
    ARRAY_DEINIT(&array);
}

static void test_array_deinit_leaves_usable_empty_array(void **state)
{
    (void)state;
    ARRAY(const char *) array = {0};
    ARRAY_DEINIT(&array);
    ARRAY_PUSH(&array, "first");
    ARRAY_DEINIT(&array);
    assert_null(array.items);
    ARRAY_PUSH(&array, "second");
    assert_int_equal(array.count, 1);
    assert_string_equal(array.items[0], "second");
    ARRAY_DEINIT(&array);
}

static void reserve_after_one(void *more)
{
    ARRAY(struct pair) array = {0};
    ARRAY_PUSH(&array, (struct pair){1, 2});
    ARRAY_RESERVE(&array, *(size_t *)more);
    ARRAY_DEINIT(&array);
}

static void test_array_reserve_overflow_aborts(void **state)
{
    (void)state;
    size_t count_wraps = SIZE_MAX;
    size_t bytes_wrap = SIZE_MAX / sizeof(struct pair) + 1;
    assert_aborts(reserve_after_one, &count_wraps, "count_max");
    assert_aborts(reserve_after_one, &bytes_wrap, "count_max");
}

static void test_array_random_operations_match_model(void **state)
{
    (void)state;
    enum { COUNT_MAX = 300, STEPS = 20000 };
    struct pair model[COUNT_MAX] = {0}; /* zero from `count` on */
    size_t count = 0;
    ARRAY(struct pair) array = {0};
    struct rng rng;
    rng_init(&rng, 1);
    for (int step = 0; step < STEPS; step++) {
        uint64_t choice = rng_below(&rng, 100);
        size_t size = rng_below(&rng, COUNT_MAX);
        if (choice < 2) {
            ARRAY_DEINIT(&array);
            count = 0;
        } else if (choice < 8) {
            ARRAY_RESIZE(&array, size);
            count = size;
        } else if (choice < 12) {
            ARRAY_RESERVE(&array, size);
            assert_true(array.capacity >= count + size);
        } else if (count < COUNT_MAX) {
            model[count] = (struct pair){rng_next(&rng), (uint8_t)step};
            ARRAY_PUSH(&array, model[count]);
            count++;
        }
        memset(model + count, 0, (COUNT_MAX - count) * sizeof(model[0]));
        assert_int_equal(array.count, count);
        assert_true(array.capacity >= count);
        for (size_t i = 0; i < array.count; i++) {
            assert_int_equal(array.items[i].key, model[i].key);
            assert_int_equal(array.items[i].value, model[i].value);
        }
    }
    ARRAY_DEINIT(&array);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_array_push_many_reallocates_rarely),
        cmocka_unit_test(test_array_push_own_element_survives_growth),
        cmocka_unit_test(test_array_deinit_leaves_usable_empty_array),
        cmocka_unit_test(test_array_reserve_overflow_aborts),
        cmocka_unit_test(test_array_random_operations_match_model),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
