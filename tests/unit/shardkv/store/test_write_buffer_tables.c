/* The write buffer over a store that watches what it is given: which rows go below and when, what
 * memory holds them meanwhile, and what becomes of values that somebody still reads. What it
 * answers is in test_write_buffer.c. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/rng.h"
#include "base/vfs/vfs.h"
#include "support/fake_store.h"
#include "shardkv/store/recent_rows.h"
#include "shardkv/store/write_buffer.h"
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

enum { KEYS = 40, WATCHED_TABLES = 20 };

/* One test at a time: the operations of a store have no place for more than the store itself. */
static struct {
    struct store_ops ops;
    const struct store_ops *real;
    struct store buffer;
    uint32_t tables;             /* carried down */
    size_t rows[WATCHED_TABLES]; /* of the first of them */
    uint32_t rows_left;          /* that a scan gets before it fails */
} watch;

static void assert_value(struct bytes key, const struct store_view *view, int expected,
                         struct bytes value)
{
    const struct store *store = &watch.buffer;
    struct store_value found = {0};
    assert_int_equal(store->ops->get(store->store, view, key, &found), expected);
    assert_true(bytes_equal(found.bytes, value));
    store->ops->value_release(store->store, &found);
}

/* The rows of a table on its way: in order, and still there for everybody who asks. */
static int watched_write_rows(void *store, const struct store_row *const *rows, size_t count)
{
    struct store_view *view = watch.buffer.ops->view_open(watch.buffer.store);
    for (size_t i = 0; i < count; i++) {
        assert_true(i == 0 || bytes_compare(rows[i - 1]->key, rows[i]->key) < 0);
        int expected = rows[i]->deleted ? ERR_NOT_FOUND : 0;
        assert_value(rows[i]->key, NULL, expected, rows[i]->value);
        assert_value(rows[i]->key, view, expected, rows[i]->value);
    }
    watch.buffer.ops->view_close(watch.buffer.store, view);
    if (watch.tables < WATCHED_TABLES) {
        watch.rows[watch.tables] = count;
    }
    watch.tables++;
    return watch.real->write_rows(store, rows, count);
}

static bool watched_valid(const struct store_iterator *iterator)
{
    return watch.rows_left > 0 && watch.real->iterator_valid(iterator);
}

static void watched_next(struct store_iterator *iterator)
{
    watch.rows_left--;
    watch.real->iterator_next(iterator);
}

static int watched_error(const struct store_iterator *iterator)
{
    return watch.rows_left > 0 ? watch.real->iterator_error(iterator) : ERR_CORRUPT;
}

static struct fake_store *watch_open(const struct write_buffer_options *options)
{
    struct fake_store *fake = fake_store_create(vfs_system());
    struct store below = fake_store_as_store(fake);
    memset(&watch, 0, sizeof(watch));
    watch.real = below.ops;
    watch.rows_left = UINT32_MAX;
    watch.ops = *below.ops;
    watch.ops.write_rows = watched_write_rows;
    watch.ops.iterator_valid = watched_valid;
    watch.ops.iterator_next = watched_next;
    watch.ops.iterator_error = watched_error;
    below.ops = &watch.ops;
    assert_int_equal(write_buffer_open(&below, options, &watch.buffer), 0);
    return fake;
}

static void watch_close(struct fake_store *fake)
{
    write_buffer_close(&watch.buffer);
    fake_store_destroy(fake);
}

static void watch_put(struct bytes key, struct bytes value)
{
    const struct store *store = &watch.buffer;
    struct store_batch *batch = store->ops->batch_create(store->store);
    store->ops->batch_put(batch, key, value);
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
}

static void watch_delete(struct bytes key)
{
    const struct store *store = &watch.buffer;
    struct store_batch *batch = store->ops->batch_create(store->store);
    store->ops->batch_delete(batch, key);
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
}

static const struct write_buffer_options one_threaded = {.without_thread = true};

static void test_write_buffer_rows_are_found_while_they_are_carried_down(void **state)
{
    (void)state;
    struct fake_store *fake = watch_open(&one_threaded);
    for (uint32_t round = 0; round < 4; round++) {
        for (uint32_t i = 0; i < 100; i++) {
            char key[24];
            char value[24];
            /* Most are alike in the eight bytes that are compared first. */
            snprintf(key, sizeof(key), "alike---%u", (i * 37 + round) % 100);
            snprintf(value, sizeof(value), "%u", round * 100 + i);
            if (i % 5 == 0) {
                watch_delete(bytes_of_string(key));
            } else {
                watch_put(bytes_of_string(key), bytes_of_string(value));
            }
        }
        assert_int_equal(watch.buffer.ops->flush(watch.buffer.store), 0);
    }
    assert_int_equal(watch.tables, 4);
    watch_close(fake);
}

/* Keys are compared eight bytes at a time: here many are alike in the first eight or sixteen, many
 * end in the middle of them, and many differ in zeros at the end only. */
static void test_write_buffer_rows_go_below_in_order_whatever_their_keys(void **state)
{
    (void)state;
    static const uint8_t letters[] = {0, 0, 0, 1, 0xff};
    struct fake_store *fake = watch_open(&one_threaded);
    struct rng rng;
    rng_init(&rng, 20261218);
    for (uint32_t i = 0; i < 4000; i++) {
        uint8_t key[26];
        size_t size = rng_between(&rng, 1, sizeof(key));
        for (size_t j = 0; j < size; j++) {
            key[j] = j < size / 2 ? 0 : letters[rng_below(&rng, sizeof(letters))];
        }
        watch_put(bytes_of(key, size), bytes_of(&i, sizeof(i)));
    }
    assert_int_equal(watch.buffer.ops->flush(watch.buffer.store), 0);
    assert_int_equal(watch.tables, 1);
    assert_true(watch.rows[0] > 1000);
    watch_close(fake);
}

static void test_write_buffer_value_stays_as_it_was_read(void **state)
{
    (void)state;
    struct fake_store *fake = watch_open(&one_threaded);
    const struct store *store = &watch.buffer;
    (void)mallopt(M_PERTURB, 0x5a); /* what is freed does not look as before */
    watch_put(bytes_of_string("key"), bytes_of_string("what was read"));
    struct store_value value = {0};
    assert_int_equal(store->ops->get(store->store, NULL, bytes_of_string("key"), &value), 0);
    watch_put(bytes_of_string("key"), bytes_of_string("a newer one"));
    assert_memory_equal(value.bytes.data, "what was read", value.bytes.size);
    watch_delete(bytes_of_string("key"));
    assert_int_equal(store->ops->flush(store->store), 0); /* and nobody else holds its table */
    watch_put(bytes_of_string("another"), bytes_of_string("table"));
    assert_memory_equal(value.bytes.data, "what was read", value.bytes.size);
    store->ops->value_release(store->store, &value);
    (void)mallopt(M_PERTURB, 0);
    watch_close(fake);
}

static void test_write_buffer_keys_with_alike_hashes_are_two(void **state)
{
    (void)state;
    struct fake_store *fake = watch_open(&one_threaded);
    struct bytes first = bytes_of_string("key583533");
    struct bytes second = bytes_of_string("key5463120");
    /* Alike in the half that a slot keeps, and in the bits that choose the slot. */
    uint64_t differ = XXH3_64bits(first.data, first.size) ^ XXH3_64bits(second.data, second.size);
    assert_true((differ & 0xffffffff000003ffull) == 0);
    watch_put(first, bytes_of_string("1"));
    assert_value(second, NULL, ERR_NOT_FOUND, BYTES_EMPTY);
    watch_put(second, bytes_of_string("2"));
    assert_value(first, NULL, 0, bytes_of_string("1"));
    watch_delete(first);
    assert_value(second, NULL, 0, bytes_of_string("2"));
    assert_value(first, NULL, ERR_NOT_FOUND, BYTES_EMPTY);
    watch_close(fake);
}

/* A key of the store: a space, a shard, and up to six bytes of the client's. */
static struct bytes some_store_key(struct rng *rng, uint8_t out[9])
{
    static const uint8_t letters[] = {0, 0, 1, 0xff};
    out[0] = rng_below(rng, 8) == 0 ? 's' : 'd';
    out[1] = 0;
    out[2] = (uint8_t)rng_below(rng, 100);
    size_t size = rng_between(rng, 3, 9);
    for (size_t i = 3; i < size; i++) {
        out[i] = letters[rng_below(rng, sizeof(letters))];
    }
    return bytes_of(out, size);
}

/* Most of these are of one shard of a hundred, whose rows are found without a look at the others; some end
 * in the next one. */
static void test_write_buffer_ranges_have_all_their_rows(void **state)
{
    (void)state;
    enum { ROWS = 5000, RANGES = 5000 };
    struct recent_rows *rows = recent_rows_create(0);
    struct rng rng;
    rng_init(&rng, 20261222);
    for (uint32_t i = 0; i < ROWS; i++) {
        uint8_t key[9];
        recent_rows_put(rows, some_store_key(&rng, key), BYTES_EMPTY);
    }
    const struct store_row **all = recent_rows_sorted(rows);
    size_t found = 0;
    for (uint32_t i = 0; i < RANGES; i++) {
        uint8_t from_bytes[9], to_bytes[9];
        struct bytes from = some_store_key(&rng, from_bytes);
        struct bytes to = some_store_key(&rng, to_bytes);
        to_bytes[0] = from_bytes[0];
        to_bytes[2] = (uint8_t)(from_bytes[2] + rng_below(&rng, 2));
        struct store_row_list list = {0};
        recent_rows_gather(rows, from, to, &list);
        size_t wanted = 0;
        for (size_t k = 0; k < recent_rows_count(rows); k++) {
            wanted += bytes_compare(all[k]->key, from) >= 0 && bytes_compare(all[k]->key, to) < 0;
        }
        assert_int_equal(list.count, wanted);
        found += wanted;
        store_row_list_deinit(&list);
    }
    assert_true(found > RANGES);
    free(all);
    recent_rows_unref(rows);
}

/* Rows of memory behind the place where the store below failed must not be shown: what lies between
 * them is not known. */
static void test_write_buffer_scan_ends_where_the_store_below_fails(void **state)
{
    (void)state;
    struct fake_store *fake = watch_open(&one_threaded);
    const struct store *store = &watch.buffer;
    watch_put(bytes_of_string("a"), bytes_of_string("below"));
    watch_put(bytes_of_string("c"), bytes_of_string("below"));
    assert_int_equal(store->ops->flush(store->store), 0);
    watch_put(bytes_of_string("d"), bytes_of_string("in memory"));
    watch.rows_left = 1;
    struct store_iterator *iterator =
        store->ops->iterator_create(store->store, NULL, BYTES_EMPTY, BYTES_EMPTY);
    assert_true(store->ops->iterator_valid(iterator));
    assert_true(bytes_equal(store->ops->iterator_key(iterator), bytes_of_string("a")));
    assert_int_equal(store->ops->iterator_error(iterator), 0);
    store->ops->iterator_next(iterator);
    assert_false(store->ops->iterator_valid(iterator));
    assert_int_equal(store->ops->iterator_error(iterator), ERR_CORRUPT);
    store->ops->iterator_destroy(iterator);
    watch.rows_left = UINT32_MAX;
    watch_close(fake);
}

static uint64_t heap_bytes(void)
{
    struct mallinfo2 info = mallinfo2();
    return info.uordblks + info.hblkhd;
}

/* By its size a table is known to be full. */
static void test_write_buffer_given_values_count(void **state)
{
    (void)state;
    enum { VALUE_BYTES = 1024 * 1024 };
    struct recent_rows *rows = recent_rows_create(0);
    size_t before = recent_rows_bytes(rows);
    struct buf value = {0};
    memset(buf_reserve(&value, VALUE_BYTES), 'v', VALUE_BYTES);
    value.size = VALUE_BYTES;
    recent_rows_give(rows, bytes_of_string("key"), &value);
    assert_true(recent_rows_bytes(rows) >= before + VALUE_BYTES);
    assert_int_equal(recent_rows_find(rows, bytes_of_string("key"))->value.size, VALUE_BYTES);
    recent_rows_unref(rows);
}

/* Writers wait rather than fill the memory, and what is below, and no longer looked at, is given
 * back. (Under the address sanitizer the heap is not told, but it tells of leaks itself.) */
/* Of large rows a few megabytes go below at a time, of small ones a whole table. */
static void test_write_buffer_large_rows_go_below_in_smaller_pieces(void **state)
{
    (void)state;
    enum { BYTES = 8 * 1024 * 1024 };
    static uint8_t value[4 * STORE_LARGE_VALUE_BYTES];
    const struct write_buffer_options options = {.table_bytes_max = BYTES, .without_thread = true};
    for (uint32_t divisor = 1; divisor <= 64; divisor *= 64) {
        struct fake_store *fake = watch_open(&options);
        size_t size = sizeof(value) / divisor;
        for (uint32_t i = 0; i < 2 * BYTES / size; i++) {
            watch_put(bytes_of(&i, sizeof(i)), bytes_of(value, size));
        }
        assert_int_equal(watch.buffer.ops->flush(watch.buffer.store), 0);
        assert_true(divisor == 1 ? watch.tables >= 8 : watch.tables <= 4);
        watch_close(fake);
    }
}

static void test_write_buffer_memory_is_bounded_and_given_back(void **state)
{
    (void)state;
    enum { TABLE_BYTES = 1024 * 1024, TABLES_MAX = 2, VALUE_BYTES = 10000, WRITES = 2000 };
    struct write_buffer_options options = {
        .table_bytes_max = TABLE_BYTES, .tables_max = TABLES_MAX, .without_thread = true};
    struct fake_store *fake = watch_open(&options);
    const struct store *store = &watch.buffer;
    uint64_t before = heap_bytes();
    uint8_t *value = mem_calloc(1, VALUE_BYTES);
    for (uint64_t i = 1; i <= WRITES; i++) {
        char key[16];
        snprintf(key, sizeof(key), "%u", (unsigned)(i % KEYS));
        struct store_value held = {0}; /* or it would be written over, and take no memory */
        int error = store->ops->get(store->store, NULL, bytes_of_string(key), &held);
        assert_int_equal(error, i <= KEYS ? ERR_NOT_FOUND : 0);
        watch_put(bytes_of_string(key), bytes_of(value, VALUE_BYTES));
        store->ops->value_release(store->store, &held);
        /* A table counts at least what was written to it. */
        uint64_t tables = i * VALUE_BYTES / (TABLE_BYTES + VALUE_BYTES);
        assert_in_range(tables, 0, watch.tables + TABLES_MAX + 1);
        if (i % 100 == 0) {
            struct store_view *view = i % 200 == 0 ? store->ops->view_open(store->store) : NULL;
            struct store_iterator *iterator =
                store->ops->iterator_create(store->store, view, BYTES_EMPTY, BYTES_EMPTY);
            assert_true(store->ops->iterator_valid(iterator));
            store->ops->iterator_destroy(iterator);
            store->ops->view_close(store->store, view);
            assert_value(bytes_of_string(key), NULL, 0, bytes_of(value, VALUE_BYTES));
        }
    }
    free(value);
    assert_int_equal(store->ops->flush(store->store), 0);
    assert_in_range(heap_bytes(), 0, before + TABLE_BYTES);
    watch_close(fake);
}

static void test_write_buffer_row_written_again_takes_no_more_room(void **state)
{
    (void)state;
    enum { WRITES = 100000 };
    struct write_buffer_options options = {.table_bytes_max = 1024 * 1024, .without_thread = true};
    struct fake_store *fake = watch_open(&options);
    char value[256];
    for (uint32_t i = 0; i < WRITES; i++) {
        char key[16];
        snprintf(key, sizeof(key), "%u", i % 10);
        int size = snprintf(value, sizeof(value), "%0*u", 200 - (int)(i % 7), i);
        watch_put(bytes_of_string(key), bytes_of(value, (size_t)size));
        assert_value(bytes_of_string(key), NULL, 0, bytes_of(value, (size_t)size));
    }
    assert_int_equal(watch.tables, 0);
    watch_close(fake);
}

static void fill_tables(uint64_t seed, size_t rows[WATCHED_TABLES])
{
    enum { TABLE_BYTES = 16 * 1024 * 1024, VALUE_BYTES = 5000 };
    struct write_buffer_options options = {
        .table_bytes_max = TABLE_BYTES, .seed = seed, .without_thread = true};
    struct fake_store *fake = watch_open(&options);
    uint8_t *value = mem_calloc(1, VALUE_BYTES);
    for (uint32_t i = 0; watch.tables < WATCHED_TABLES; i++) {
        char key[16];
        snprintf(key, sizeof(key), "%u", i);
        watch_put(bytes_of_string(key), bytes_of(value, VALUE_BYTES));
    }
    free(value);
    memcpy(rows, watch.rows, sizeof(watch.rows));
    watch_close(fake);
}

/* Replicas write the same rows: without a draw of their own all of them would carry at the same
 * one. */
static void test_write_buffer_tables_of_two_replicas_are_not_full_at_the_same_row(void **state)
{
    (void)state;
    size_t whole[WATCHED_TABLES], one[WATCHED_TABLES], again[WATCHED_TABLES], other[WATCHED_TABLES];
    fill_tables(0, whole);
    fill_tables(1, one);
    fill_tables(1, again);
    fill_tables(2, other);
    size_t alike = 0, one_sum = 0, other_sum = 0, low = SIZE_MAX, high = 0;
    for (size_t i = 0; i < WATCHED_TABLES; i++) {
        assert_int_equal(whole[i], whole[0]);
        assert_int_equal(one[i], again[i]);
        assert_in_range(one[i], whole[0] * 2 / 5, whole[0]); /* memory comes in chunks */
        one_sum += one[i];
        other_sum += other[i];
        alike += one_sum == other_sum;
        low = one[i] < low ? one[i] : low;
        high = one[i] > high ? one[i] : high;
    }
    assert_in_range(alike, 0, WATCHED_TABLES / 3);
    assert_in_range(low, 0, whole[0] * 2 / 3); /* from a half up to the whole */
    assert_in_range(high, whole[0] * 5 / 6, whole[0]);
}

/* Ranges that begin about at the shard's highest row, while rows come above and below it. */
static void test_write_buffer_ranges_at_the_end_of_a_shard_have_all_their_rows(void **state)
{
    (void)state;
    enum { STEPS = 3000, SPREAD = 16 };
    bool there[STEPS + SPREAD] = {0};
    struct recent_rows *rows = recent_rows_create(0);
    struct rng rng;
    char key[16];
    rng_init(&rng, 20261225);
    for (uint32_t i = 0; i < STEPS; i++) {
        for (uint64_t more = rng_below(&rng, 3); more > 0; more--) {
            uint32_t number = i + (uint32_t)rng_below(&rng, SPREAD);
            there[number] = true;
            snprintf(key, sizeof(key), "d01%05u", number);
            recent_rows_delete(rows, bytes_of_string(key));
        }
        uint32_t from = i + (uint32_t)rng_below(&rng, SPREAD);
        size_t wanted = 0;
        for (uint32_t number = from; number < i + SPREAD; number++) {
            wanted += there[number];
        }
        struct store_row_list list = {0};
        snprintf(key, sizeof(key), "d01%05u", from);
        recent_rows_gather(rows, bytes_of_string(key), bytes_of_string("d02"), &list);
        assert_int_equal(list.count, wanted);
        store_row_list_deinit(&list);
    }
    recent_rows_unref(rows);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_write_buffer_rows_are_found_while_they_are_carried_down),
        cmocka_unit_test(test_write_buffer_rows_go_below_in_order_whatever_their_keys),
        cmocka_unit_test(test_write_buffer_value_stays_as_it_was_read),
        cmocka_unit_test(test_write_buffer_keys_with_alike_hashes_are_two),
        cmocka_unit_test(test_write_buffer_ranges_have_all_their_rows),
        cmocka_unit_test(test_write_buffer_ranges_at_the_end_of_a_shard_have_all_their_rows),
        cmocka_unit_test(test_write_buffer_scan_ends_where_the_store_below_fails),
        cmocka_unit_test(test_write_buffer_given_values_count),
        cmocka_unit_test(test_write_buffer_large_rows_go_below_in_smaller_pieces),
        cmocka_unit_test(test_write_buffer_memory_is_bounded_and_given_back),
        cmocka_unit_test(test_write_buffer_row_written_again_takes_no_more_room),
        cmocka_unit_test(test_write_buffer_tables_of_two_replicas_are_not_full_at_the_same_row),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
