/* The hash table: duplicates, misuse, and a comparison with a list, including iteration order. */
#include "support/base_test.h"

#include "base/containers/hash_table.h"
#include "base/rng.h"

enum { KEY_COUNT = 300, STEPS = 10000 };

static bool has_key(const void *item, const void *key)
{
    return *(const uint64_t *)item == *(const uint64_t *)key;
}

static void test_hash_table_zeroed_or_deinitialized_is_empty(void **state)
{
    (void)state;
    struct hash_table table = {0};
    uint64_t key = 7;
    for (int round = 0; round < 2; round++) {
        assert_int_equal(hash_table_count(&table), 0);
        assert_null(hash_table_find(&table, key, has_key, &key));
        hash_table_add(&table, key, &key);
        assert_ptr_equal(hash_table_find(&table, key, has_key, &key), &key);
        hash_table_deinit(&table);
    }
}

static void test_hash_table_remove_duplicate_key_keeps_other_item(void **state)
{
    (void)state;
    uint64_t items[2] = {7, 7};
    for (int removed = 0; removed < 2; removed++) {
        struct hash_table table = {0};
        hash_table_add(&table, 7, &items[0]);
        hash_table_add(&table, 7, &items[1]);
        hash_table_remove(&table, 7, &items[removed]);
        assert_ptr_equal(hash_table_find(&table, 7, has_key, &items[0]), &items[1 - removed]);
        hash_table_deinit(&table);
    }
}

static void test_hash_table_hashes_with_equal_low_bits_spread(void **state)
{
    (void)state;
    uint64_t items[KEY_COUNT];
    struct hash_table table = {0};
    for (uint64_t i = 0; i < KEY_COUNT; i++) {
        items[i] = i << 48;
        hash_table_add(&table, items[i], &items[i]);
    }
    size_t used_count = 0;
    for (size_t i = 0; i < table.bucket_count; i++) {
        used_count += table.buckets[i] != 0;
    }
    assert_in_range(used_count, KEY_COUNT / 2, KEY_COUNT);
    hash_table_deinit(&table);
}

static void remove_absent(void *table)
{
    uint64_t absent = 7;
    hash_table_remove(table, absent, &absent);
}

static void test_hash_table_remove_absent_item_aborts(void **state)
{
    (void)state;
    struct hash_table table = {0};
    uint64_t key = 7;
    assert_aborts(remove_absent, &table, "hash_table_remove");
    hash_table_add(&table, key, &key);
    assert_aborts(remove_absent, &table, "hash_table_remove");
    hash_table_deinit(&table);
}

/* The model is a list in the documented order. A key's hash is the key modulo `hash_count`. */
static void compare_with_model(uint64_t hash_count)
{
    uint64_t items[KEY_COUNT];
    uint64_t *model[KEY_COUNT];
    size_t count = 0;
    struct hash_table table = {0};
    struct rng rng;
    rng_init(&rng, 1);
    for (int step = 0; step < STEPS; step++) {
        uint64_t key = rng_below(&rng, KEY_COUNT);
        uint64_t hash = key % hash_count;
        size_t index = 0;
        while (index < count && *model[index] != key) {
            index++;
        }
        assert_ptr_equal(hash_table_find(&table, hash, has_key, &key),
                         index < count ? model[index] : NULL);
        bool filling = step / 2500 % 2 == 0;
        if (index == count && filling) {
            items[key] = key;
            model[count++] = &items[key];
            hash_table_add(&table, hash, &items[key]);
        } else if (index < count && (!filling || rng_chance(&rng, 1, 10))) {
            hash_table_remove(&table, hash, model[index]);
            model[index] = model[--count];
        }
        assert_int_equal(hash_table_count(&table), count);
        for (size_t i = 0; i < count; i++) {
            assert_ptr_equal(hash_table_at(&table, i), model[i]);
        }
    }
    hash_table_deinit(&table);
}

static void test_hash_table_random_operations_match_model(void **state)
{
    (void)state;
    compare_with_model(KEY_COUNT);
}

static void test_hash_table_colliding_hashes_match_model(void **state)
{
    (void)state;
    compare_with_model(7);
    compare_with_model(1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_hash_table_zeroed_or_deinitialized_is_empty),
        cmocka_unit_test(test_hash_table_remove_duplicate_key_keeps_other_item),
        cmocka_unit_test(test_hash_table_hashes_with_equal_low_bits_spread),
        cmocka_unit_test(test_hash_table_remove_absent_item_aborts),
        cmocka_unit_test(test_hash_table_random_operations_match_model),
        cmocka_unit_test(test_hash_table_colliding_hashes_match_model),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
