/* The row cache beside a model of the store below: it may have forgotten a row, but never knows an
 * older one. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/rng.h"
#include "shardkv/store/memory/system_memory.h"
#include "shardkv/store/row_cache.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEYS = 500, VALUE_MAX = 400, SMALL = 128 * 1024, MIB = 1024 * 1024 };

struct row {
    char key[24];
    uint8_t value[VALUE_MAX];
    size_t size;
    bool there;
};

struct model {
    struct rng rng;
    struct row_cache *cache;
    struct row rows[KEYS];
    size_t hits;
};

static struct bytes key_of(const struct row *row)
{
    return bytes_of_string(row->key);
}

static void write_rows(struct model *model)
{
    const struct store_row *written[16];
    struct store_row rows[16];
    size_t count = 0;
    size_t step = 1 + rng_below(&model->rng, KEYS / 16);
    for (size_t i = rng_below(&model->rng, step); i < KEYS && count < 16; i += step) {
        struct row *row = &model->rows[i];
        row->there = !rng_chance(&model->rng, 1, 4);
        row->size = rng_chance(&model->rng, 1, 2) ? row->size : rng_below(&model->rng, VALUE_MAX);
        memset(row->value, (int)rng_below(&model->rng, 256), row->size);
        rows[count] = (struct store_row){
            key_of(row), row->there ? bytes_of(row->value, row->size) : BYTES_EMPTY, !row->there};
        written[count] = &rows[count];
        count++;
    }
    row_cache_written(model->cache, written, count);
}

static void read_row(struct model *model)
{
    struct row *row = &model->rows[rng_below(&model->rng, KEYS)];
    struct bytes value;
    if (row_cache_get(model->cache, key_of(row), &value)) {
        assert_true(row->there);
        assert_true(bytes_equal(value, bytes_of(row->value, row->size)));
        free((void *)value.data);
        model->hits++;
        return;
    }
    uint64_t epoch = row_cache_epoch(model->cache);
    struct row old = *row;
    if (rng_chance(&model->rng, 1, 8)) { /* it took long to find it below */
        write_rows(model);
    }
    if (old.there) {
        row_cache_add(model->cache, epoch, key_of(row), bytes_of(old.value, old.size));
    }
}

static void test_row_cache_never_knows_an_older_row(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct model *model = mem_calloc(1, sizeof(*model));
        rng_init(&model->rng, seed);
        /* From one that holds a few rows of each part to one that holds all. */
        model->cache = row_cache_create(seed % 4 * SMALL);
        for (size_t i = 0; i < KEYS; i++) {
            snprintf(model->rows[i].key, sizeof(model->rows[i].key), "%zu", i * 7919);
        }
        for (uint32_t i = 0; i < 20000; i++) {
            if (rng_chance(&model->rng, 1, 5000)) {
                row_cache_clear(model->cache);
            } else if (rng_chance(&model->rng, 1, 10)) {
                write_rows(model);
            } else {
                read_row(model);
            }
        }
        assert_true(model->hits > 1000);
        row_cache_destroy(model->cache);
        free(model);
    }
}

static bool knows(struct row_cache *cache, uint64_t number)
{
    struct bytes value;
    if (!row_cache_get(cache, bytes_of(&number, sizeof(number)), &value)) {
        return false;
    }
    assert_int_equal(value.size, 100);
    free((void *)value.data);
    return true;
}

static void add(struct row_cache *cache, uint64_t number)
{
    const uint8_t value[100] = {0};
    row_cache_add(cache, row_cache_epoch(cache), bytes_of(&number, sizeof(number)),
                  bytes_of(value, sizeof(value)));
}

static void test_row_cache_keeps_what_is_asked_for(void **state)
{
    (void)state;
    struct row_cache *cache = row_cache_create(MIB);
    for (uint64_t i = 0; i < 100; i++) {
        add(cache, i);
    }
    for (uint64_t i = 0; i < 100000; i++) { /* 13 times what it holds */
        add(cache, 1000 + i);
        assert_true(knows(cache, i % 100));
    }
    assert_false(knows(cache, 1000));
    assert_true(knows(cache, 1000 + 99999));
    row_cache_destroy(cache);
}

static void test_row_cache_what_is_only_written_pushes_nothing_out(void **state)
{
    (void)state;
    struct row_cache *cache = row_cache_create(MIB);
    enum { ROWS = 20000 };
    for (uint64_t i = 0; i < ROWS; i++) {
        add(cache, i);
    }
    static bool before[ROWS];
    size_t count = 0;
    for (uint64_t i = 0; i < ROWS; i++) {
        before[i] = knows(cache, i);
        count += before[i];
    }
    assert_in_range(count, 5000, 8000);
    const uint8_t value[100] = {0};
    for (uint64_t i = ROWS; i < ROWS * 2; i++) {
        struct store_row row = {bytes_of(&i, sizeof(i)), bytes_of(value, sizeof(value)), false};
        const struct store_row *written = &row;
        row_cache_written(cache, &written, 1);
        assert_false(knows(cache, i));
    }
    size_t after = 0;
    for (uint64_t i = 0; i < ROWS; i++) {
        after += before[i] && knows(cache, i);
    }
    assert_int_equal(after, count);
    row_cache_destroy(cache);
}

/* Tiny rows need more memory for their slots than for themselves. */
static void test_row_cache_slots_are_bounded_too(void **state)
{
    (void)state;
    struct row_cache *cache = row_cache_create(4 * MIB);
    for (uint64_t i = 0; i < 500000; i++) {
        row_cache_add(cache, row_cache_epoch(cache), bytes_of(&i, sizeof(i)), BYTES_EMPTY);
    }
    struct row_cache_stats stats = row_cache_stats(cache);
    assert_in_range(stats.bytes, stats.row_count * 3 * sizeof(uint64_t), 4 * MIB);
    assert_true(stats.row_count > 90000);
    row_cache_destroy(cache);
}

/* The cache is large enough to use huge pages. */
static void test_row_cache_lower_limit_frees_memory_and_higher_limit_admits_rows(void **state)
{
    (void)state;
    enum { ROWS = 400000 };
    struct row_cache *cache = row_cache_create(256 * MIB);
    for (uint64_t i = 0; i < ROWS; i++) {
        add(cache, i);
    }
    assert_int_equal(row_cache_stats(cache).row_count, ROWS);
    uint64_t resident = system_memory_resident_bytes();
    row_cache_set_limit(cache, 16 * MIB);
    assert_in_range(system_memory_resident_bytes(), 1, resident - 24 * MIB);
    assert_in_range(row_cache_stats(cache).bytes, 4 * MIB, 16 * MIB);
    uint64_t kept = row_cache_stats(cache).row_count;
    row_cache_set_limit(cache, 256 * MIB);
    for (uint64_t i = 0; i < ROWS; i++) {
        if (!knows(cache, i)) {
            add(cache, i);
        }
    }
    struct row_cache_stats stats = row_cache_stats(cache);
    assert_int_equal(stats.row_count, ROWS);
    assert_int_equal(stats.hit_count, kept);
    assert_int_equal(stats.miss_count, ROWS - kept);
    row_cache_destroy(cache);
}

static void test_row_cache_rewrites_and_deletes_reuse_memory(void **state)
{
    (void)state;
    enum { COLD = 5000, HOT = 1000 };
    struct row_cache *cache = row_cache_create(128 * MIB);
    struct rng rng;
    rng_init(&rng, 1);
    for (uint64_t i = 0; i < COLD; i++) {
        add(cache, i);
    }
    const uint8_t value[VALUE_MAX] = {0};
    for (int i = 0; i < 100000; i++) { /* 16 MB */
        uint64_t key = COLD + rng_below(&rng, HOT);
        const struct store_row row = {bytes_of(&key, sizeof(key)),
                                      bytes_of(value, rng_below(&rng, VALUE_MAX)), i % 4 == 0};
        row_cache_written(cache, &(const struct store_row *){&row}, 1);
    }
    assert_in_range(row_cache_stats(cache).bytes, 1, 2 * MIB);
    for (uint64_t i = 0; i < COLD; i++) {
        assert_true(knows(cache, i));
    }
    row_cache_destroy(cache);
}

static void test_row_cache_reserve_keeps_rows_and_allows_a_higher_limit(void **state)
{
    (void)state;
    enum { ROWS = 500000 };
    struct row_cache *cache = row_cache_create(50 * MIB); /* no huge pages yet */
    for (uint64_t i = 0; i < ROWS; i++) {
        add(cache, i);
    }
    uint64_t kept = row_cache_stats(cache).row_count;
    assert_in_range(kept, 1, ROWS - 1);
    row_cache_reserve(cache, 512 * MIB);
    row_cache_set_limit(cache, 512 * MIB);
    for (uint64_t i = 0; i < ROWS; i++) {
        if (!knows(cache, i)) {
            add(cache, i);
        }
    }
    assert_int_equal(row_cache_stats(cache).hit_count, kept);
    assert_int_equal(row_cache_stats(cache).row_count, ROWS);
    row_cache_destroy(cache);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_row_cache_never_knows_an_older_row),
        cmocka_unit_test(test_row_cache_keeps_what_is_asked_for),
        cmocka_unit_test(test_row_cache_what_is_only_written_pushes_nothing_out),
        cmocka_unit_test(test_row_cache_slots_are_bounded_too),
        cmocka_unit_test(test_row_cache_lower_limit_frees_memory_and_higher_limit_admits_rows),
        cmocka_unit_test(test_row_cache_rewrites_and_deletes_reuse_memory),
        cmocka_unit_test(test_row_cache_reserve_keeps_rows_and_allows_a_higher_limit),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
