/* The write buffer beside a plain store that is told the same: whatever is asked of both must be
 * answered alike, at any spread of rows over memory and the store below. What the contract of
 * store.h asks of it is in test_store.c. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/rng.h"
#include "base/vfs/vfs.h"
#include "support/fake_store.h"
#include "shardkv/store/write_buffer.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { KEYS = 40, VIEWS_MAX = 3, ROUNDS = 4000, SEEDS = 20 };

struct pair {
    struct rng rng;
    struct fake_store *below;
    struct fake_store *model;
    struct store below_store;
    struct store buffer;
    struct store plain;
    struct store_view *buffer_views[VIEWS_MAX];
    struct store_view *plain_views[VIEWS_MAX];
};

static void open_buffer(struct pair *pair)
{
    struct write_buffer_options options = {
        .table_bytes_max = 1 + rng_below(&pair->rng, 64 * 1024),
        .tables_max = 1 + (uint32_t)rng_below(&pair->rng, 4),
        .without_thread = true,
        .row_cache_bytes = rng_below(&pair->rng, 3) * 128 * 1024,
    };
    assert_int_equal(write_buffer_open(&pair->below_store, &options, &pair->buffer), 0);
}

static void pair_init(struct pair *pair, uint64_t seed)
{
    *pair = (struct pair){0};
    rng_init(&pair->rng, seed);
    pair->below = fake_store_create(vfs_system());
    pair->model = fake_store_create(vfs_system());
    pair->below_store = fake_store_as_store(pair->below);
    pair->plain = fake_store_as_store(pair->model);
    open_buffer(pair);
}

static void close_views(struct pair *pair)
{
    for (uint32_t i = 0; i < VIEWS_MAX; i++) {
        pair->buffer.ops->view_close(pair->buffer.store, pair->buffer_views[i]);
        pair->plain.ops->view_close(pair->plain.store, pair->plain_views[i]);
        pair->buffer_views[i] = NULL;
        pair->plain_views[i] = NULL;
    }
}

static void pair_deinit(struct pair *pair)
{
    close_views(pair);
    write_buffer_close(&pair->buffer);
    fake_store_destroy(pair->below);
    fake_store_destroy(pair->model);
}

static struct bytes random_key(struct pair *pair, char text[16])
{
    /* Some share their first eight bytes, some are a prefix of others. */
    uint64_t number = rng_below(&pair->rng, KEYS);
    snprintf(text, 16, number % 3 == 0 ? "prefix--%llu" : "%llu", (unsigned long long)number);
    return bytes_of_string(text);
}

static void write_batch(struct pair *pair)
{
    struct store_batch *buffer = pair->buffer.ops->batch_create(pair->buffer.store);
    struct store_batch *plain = pair->plain.ops->batch_create(pair->plain.store);
    for (uint64_t i = rng_below(&pair->rng, 6); i > 0; i--) {
        char key_text[16];
        struct bytes key = random_key(pair, key_text);
        if (rng_below(&pair->rng, 3) == 0) {
            pair->buffer.ops->batch_delete(buffer, key);
            pair->plain.ops->batch_delete(plain, key);
        } else {
            char value[2000];
            int size = snprintf(value, sizeof(value), "%0*llu", (int)rng_below(&pair->rng, 1500),
                                (unsigned long long)rng_below(&pair->rng, 1000000));
            if (rng_below(&pair->rng, 2) == 0) {
                struct buf given = {0};
                buf_append(&given, value, (size_t)size);
                pair->buffer.ops->batch_give(buffer, key, &given);
                assert_null(given.data);
            } else {
                pair->buffer.ops->batch_put(buffer, key, bytes_of(value, (size_t)size));
            }
            pair->plain.ops->batch_put(plain, key, bytes_of(value, (size_t)size));
        }
    }
    assert_int_equal(pair->buffer.ops->write(pair->buffer.store, buffer), 0);
    assert_int_equal(pair->plain.ops->write(pair->plain.store, plain), 0);
    struct buf unwritten = {0}; /* goes with the batch */
    buf_append(&unwritten, "never", 5);
    pair->buffer.ops->batch_give(buffer, bytes_of_string("never"), &unwritten);
    pair->buffer.ops->batch_destroy(buffer);
    pair->plain.ops->batch_destroy(plain);
}

static void compare_gets(struct pair *pair, const struct store_view *a, const struct store_view *b)
{
    char text[16];
    struct bytes key = random_key(pair, text);
    struct store_value left = {0};
    struct store_value right = {0};
    int error = pair->buffer.ops->get(pair->buffer.store, a, key, &left);
    assert_int_equal(error, pair->plain.ops->get(pair->plain.store, b, key, &right));
    assert_true(bytes_equal(left.bytes, right.bytes));
    pair->buffer.ops->value_release(pair->buffer.store, &left);
    pair->plain.ops->value_release(pair->plain.store, &right);
}

static struct store_iterator *iterate(const struct store *store, const struct store_view *view,
                                      struct bytes from, struct bytes to, bool backward)
{
    return (backward ? store->ops->iterator_create_backward
                     : store->ops->iterator_create)(store->store, view, from, to);
}

static uint32_t compare_rows(const struct store *a, const struct store_view *a_view,
                             const struct store *b, const struct store_view *b_view,
                             struct bytes from, struct bytes to, bool backward)
{
    uint32_t rows = 0;
    struct store_iterator *left = iterate(a, a_view, from, to, backward);
    struct store_iterator *right = iterate(b, b_view, from, to, backward);
    while (a->ops->iterator_valid(left)) {
        assert_true(b->ops->iterator_valid(right));
        assert_true(bytes_equal(a->ops->iterator_key(left), b->ops->iterator_key(right)));
        assert_true(bytes_equal(a->ops->iterator_value(left), b->ops->iterator_value(right)));
        a->ops->iterator_next(left);
        b->ops->iterator_next(right);
        rows++;
    }
    assert_false(b->ops->iterator_valid(right));
    assert_int_equal(a->ops->iterator_error(left), 0);
    a->ops->iterator_destroy(left);
    b->ops->iterator_destroy(right);
    return rows;
}

static uint32_t compare_ranges(const struct store *a, const struct store_view *a_view,
                               const struct store *b, const struct store_view *b_view,
                               struct bytes from, struct bytes to)
{
    uint32_t rows = compare_rows(a, a_view, b, b_view, from, to, false);
    assert_int_equal(compare_rows(a, a_view, b, b_view, from, to, true), rows);
    return rows;
}

static void step(struct pair *pair)
{
    uint64_t view = rng_below(&pair->rng, VIEWS_MAX);
    char from_text[16];
    char to_text[16];
    struct bytes from = random_key(pair, from_text);
    struct bytes to = rng_below(&pair->rng, 4) == 0 ? BYTES_EMPTY : random_key(pair, to_text);
    if (to.size > 0 && bytes_compare(from, to) > 0) {
        struct bytes swap = from;
        from = to;
        to = swap;
    }
    const struct store_view *a = pair->buffer_views[view];
    const struct store_view *b = pair->plain_views[view];
    switch (rng_below(&pair->rng, 16)) {
    case 0:
        pair->buffer.ops->view_close(pair->buffer.store, pair->buffer_views[view]);
        pair->plain.ops->view_close(pair->plain.store, pair->plain_views[view]);
        pair->buffer_views[view] = pair->buffer.ops->view_open(pair->buffer.store);
        pair->plain_views[view] = pair->plain.ops->view_open(pair->plain.store);
        break;
    case 1:
        (void)compare_ranges(&pair->buffer, a, &pair->plain, b, from, to);
        break;
    case 2:
        (void)compare_ranges(&pair->buffer, NULL, &pair->plain, NULL, from, to);
        break;
    case 3:
        if (rng_below(&pair->rng, 10) == 0) {
            assert_int_equal(pair->buffer.ops->flush(pair->buffer.store), 0);
            (void)compare_ranges(&pair->below_store, NULL, &pair->plain, NULL, BYTES_EMPTY,
                                 BYTES_EMPTY);
        }
        break;
    case 4:
    case 5:
    case 6:
        compare_gets(pair, a, b);
        break;
    case 7:
    case 8:
    case 9:
        compare_gets(pair, NULL, NULL);
        break;
    default:
        write_batch(pair);
        break;
    }
}

static void test_write_buffer_answers_as_a_plain_store(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct pair pair;
        pair_init(&pair, seed);
        for (uint32_t i = 0; i < ROUNDS; i++) {
            step(&pair);
        }
        assert_true(
            compare_ranges(&pair.buffer, NULL, &pair.plain, NULL, BYTES_EMPTY, BYTES_EMPTY) > 0);
        pair_deinit(&pair);
    }
}

/* The keys that begin with "pre" are a third of all. */
static void test_write_buffer_view_of_prefixes_answers_as_a_full_view(void **state)
{
    (void)state;
    const struct store_prefixes prefixes = {.items = {{'p', 'r', 'e'}, {'x', 'y', 'z'}}, .count = 2};
    uint32_t rows = 0;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct pair pair;
        pair_init(&pair, seed);
        for (uint32_t round = 0; round < 100; round++) {
            struct store_view *a = pair.buffer.ops->view_open_prefixes(pair.buffer.store, &prefixes);
            struct store_view *b = pair.plain.ops->view_open(pair.plain.store);
            for (uint64_t i = rng_below(&pair.rng, 30); i > 0; i--) {
                step(&pair);
            }
            rows += compare_ranges(&pair.buffer, a, &pair.plain, b, bytes_of_string("pre"),
                                   bytes_of_string("prf"));
            pair.buffer.ops->view_close(pair.buffer.store, a);
            pair.plain.ops->view_close(pair.plain.store, b);
        }
        pair_deinit(&pair);
    }
    assert_true(rows > 0);
}

/* As for shard 255, whose range ends at the prefix of shard 256. */
static void test_write_buffer_view_of_a_prefix_with_a_carry_reads_its_range(void **state)
{
    (void)state;
    struct pair pair;
    pair_init(&pair, 1);
    const struct store *stores[] = {&pair.buffer, &pair.plain};
    for (size_t i = 0; i < 2; i++) {
        struct store_batch *batch = stores[i]->ops->batch_create(stores[i]->store);
        stores[i]->ops->batch_put(batch, bytes_of("d\0\377k", 4), bytes_of_string("inside"));
        stores[i]->ops->batch_put(batch, bytes_of("d\1\0k", 4), bytes_of_string("outside"));
        assert_int_equal(stores[i]->ops->write(stores[i]->store, batch), 0);
        stores[i]->ops->batch_destroy(batch);
    }
    struct store_view *view = pair.buffer.ops->view_open_prefixes(
        pair.buffer.store, &(struct store_prefixes){.items = {{'d', 0, 255}}, .count = 1});
    assert_int_equal(compare_ranges(&pair.buffer, view, &pair.plain, NULL, bytes_of("d\0\377", 3),
                                    bytes_of("d\1\0", 3)),
                     1);
    pair.buffer.ops->view_close(pair.buffer.store, view);
    pair_deinit(&pair);
}

/* Returns how many rows the view sent to the store below. */
static size_t rows_flushed_by_view(uint32_t row_count, size_t value_bytes, bool is_bounded)
{
    struct fake_store *fake = fake_store_create(NULL);
    struct store below = fake_store_as_store(fake);
    struct store store;
    assert_int_equal(
        write_buffer_open(&below, &(struct write_buffer_options){.without_thread = true}, &store), 0);
    struct store_batch *batch = store.ops->batch_create(store.store);
    uint8_t *value = mem_calloc(value_bytes, 1);
    for (uint32_t i = 0; i < row_count; i++) {
        char key[16];
        snprintf(key, sizeof(key), "key%u", i);
        store.ops->batch_put(batch, bytes_of_string(key), bytes_of(value, value_bytes));
    }
    assert_int_equal(store.ops->write(store.store, batch), 0);
    struct store_prefixes prefixes = {.items = {{'k', 'e', 'y'}}, .count = 1};
    if (is_bounded) {
        prefixes.from = bytes_of_string("key0");
        prefixes.to = bytes_of_string("key1");
    }
    struct store_view *view = store.ops->view_open_prefixes(store.store, &prefixes);
    struct store_value found;
    assert_int_equal(store.ops->get(store.store, view, bytes_of_string("key0"), &found), 0);
    assert_int_equal(found.bytes.size, value_bytes);
    store.ops->value_release(store.store, &found);
    store.ops->view_close(store.store, view);
    /* A flush after a partial write leaves the open table alone, and writes only closed ones. */
    store.ops->batch_put(batch, bytes_of_string("other"), BYTES_EMPTY);
    assert_int_equal(store.ops->write_part(store.store, batch), 0);
    assert_int_equal(store.ops->flush(store.store), 0);
    size_t flushed = fake_store_rows(fake);
    store.ops->batch_destroy(batch);
    free(value);
    write_buffer_abandon(&store);
    fake_store_destroy(fake);
    return flushed;
}

static void test_write_buffer_view_of_prefixes_flushes_only_instead_of_a_large_copy(void **state)
{
    (void)state;
    assert_int_equal(rows_flushed_by_view(10000, 1, true), 0);
    assert_int_equal(rows_flushed_by_view(1000, 100, false), 0);
    assert_int_equal(rows_flushed_by_view(5000, 100, false), 5000);
    assert_int_equal(rows_flushed_by_view(1000, 4000, false), 1000);
}

static void test_write_buffer_tables_grow_with_the_bytes_flushed(void **state)
{
    (void)state;
    enum { KIB = 1024 };
    struct fake_store *fake = fake_store_create(NULL);
    struct store below = fake_store_as_store(fake);
    struct store store;
    const struct write_buffer_options options = {
        .table_bytes_max = 1024 * KIB, .first_table_bytes = 128 * KIB, .without_thread = true};
    assert_int_equal(write_buffer_open(&below, &options, &store), 0);
    struct store_batch *batch = store.ops->batch_create(store.store);
    static const uint8_t value[KIB];
    for (uint32_t i = 1; i <= 5000; i++) {
        store.ops->batch_put(batch, bytes_of(&i, sizeof(i)), bytes_of(value, sizeof(value)));
        assert_int_equal(store.ops->write(store.store, batch), 0);
        if (i == 256) {
            assert_in_range(fake_store_rows(fake), 1, 256);
        }
    }
    assert_in_range(fake_store_batch_rows_max(fake), 256, 1024);
    store.ops->batch_destroy(batch);
    write_buffer_abandon(&store);
    fake_store_destroy(fake);
}

static void test_write_buffer_closed_has_carried_everything_down(void **state)
{
    (void)state;
    struct pair pair;
    pair_init(&pair, 7);
    for (uint32_t i = 0; i < 100; i++) {
        write_batch(&pair);
    }
    write_buffer_close(&pair.buffer);
    assert_true(
        compare_ranges(&pair.below_store, NULL, &pair.plain, NULL, BYTES_EMPTY, BYTES_EMPTY) > 0);
    open_buffer(&pair);
    pair_deinit(&pair);
}

static void put_number(struct store *store, uint32_t number, uint32_t from, uint32_t to,
                       int (*write)(void *store, struct store_batch *batch))
{
    struct store_batch *batch = store->ops->batch_create(store->store);
    for (uint32_t i = from; i < to; i++) {
        char key[16];
        char value[16];
        snprintf(key, sizeof(key), "key%02u", i);
        snprintf(value, sizeof(value), "%u", number);
        store->ops->batch_put(batch, bytes_of_string(key), bytes_of_string(value));
    }
    assert_int_equal(write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
}

/* Batches that write their number to every key: whatever a crash leaves shows one number only. */
static void put_number_everywhere(struct store *store, uint32_t number)
{
    put_number(store, number, 0, KEYS, store->ops->write);
}

/* The same, but for most numbers half of the keys are kept back; the last is whole. */
static void put_numbers_in_parts(struct store *store, struct rng *rng, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        if (i + 1 < count && !store->ops->wants_rest(store->store) && rng_chance(rng, 9, 10)) {
            put_number(store, i, 0, KEYS / 2, store->ops->write_part);
        } else {
            put_number_everywhere(store, i);
        }
        if (rng_chance(rng, 1, 10)) {
            assert_int_equal(store->ops->flush(store->store), 0); /* without the part */
        }
    }
}

/* What is there is one number on all keys, or nothing. Returns it, -1: nothing. */
static int expect_one_number(const struct store *store)
{
    struct store_iterator *iterator =
        store->ops->iterator_create(store->store, NULL, BYTES_EMPTY, BYTES_EMPTY);
    uint32_t rows = 0;
    char first[16] = "";
    for (; store->ops->iterator_valid(iterator); store->ops->iterator_next(iterator)) {
        struct bytes value = store->ops->iterator_value(iterator);
        if (rows == 0) {
            memcpy(first, value.data, value.size);
        }
        assert_int_equal(value.size, strlen(first));
        assert_memory_equal(value.data, first, value.size);
        rows++;
    }
    store->ops->iterator_destroy(iterator);
    assert_true(rows == 0 || rows == KEYS);
    return rows == 0 ? -1 : atoi(first);
}

static void test_write_buffer_crash_leaves_a_prefix_of_whole_batches(void **state)
{
    (void)state;
    uint32_t seen = 0;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct pair pair;
        pair_init(&pair, seed);
        uint64_t count = rng_below(&pair.rng, 60);
        for (uint32_t i = 0; i < count; i++) {
            put_number_everywhere(&pair.buffer, i);
        }
        write_buffer_abandon(&pair.buffer);
        fake_store_crash(pair.below, rng_below(&pair.rng, fake_store_unflushed(pair.below) + 1));
        seen += expect_one_number(&pair.below_store) >= 0;
        open_buffer(&pair);
        pair_deinit(&pair);
    }
    assert_true(seen > 0);
}

static void test_write_buffer_part_is_never_below_without_its_rest(void **state)
{
    (void)state;
    uint32_t seen = 0;
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct pair pair;
        pair_init(&pair, seed);
        uint32_t count = 1 + (uint32_t)rng_below(&pair.rng, 60);
        put_numbers_in_parts(&pair.buffer, &pair.rng, count);
        assert_int_equal(pair.buffer.ops->cut(pair.buffer.store), 0);
        put_number(&pair.buffer, count, 0, KEYS / 2, pair.buffer.ops->write_part);
        if (seed % 2 == 0) { /* all before the cut is durable, nothing after it */
            assert_int_equal(pair.buffer.ops->flush(pair.buffer.store), 0);
        }
        if (seed % 3 == 0) {
            write_buffer_close(&pair.buffer);
        } else {
            write_buffer_abandon(&pair.buffer);
        }
        fake_store_crash(pair.below, rng_below(&pair.rng, fake_store_unflushed(pair.below) + 1));
        int number = expect_one_number(&pair.below_store);
        assert_true(number < (int)count);
        assert_true(seed % 2 != 0 || number == (int)count - 1);
        seen += number >= 0;
        open_buffer(&pair);
        pair_deinit(&pair);
    }
    assert_true(seen > SEEDS / 2);
}

static void test_write_buffer_failure_below_is_final_and_told(void **state)
{
    (void)state;
    struct pair pair;
    pair_init(&pair, 3);
    put_number_everywhere(&pair.buffer, 1);
    fake_store_fail(pair.below, 0, 1);
    assert_int_equal(pair.buffer.ops->flush(pair.buffer.store), ERR_IO);
    struct store_batch *batch = pair.buffer.ops->batch_create(pair.buffer.store);
    pair.buffer.ops->batch_put(batch, bytes_of_string("a"), bytes_of_string("b"));
    assert_int_equal(pair.buffer.ops->write(pair.buffer.store, batch), ERR_IO);
    pair.buffer.ops->batch_destroy(batch);
    assert_int_equal(pair.buffer.ops->flush(pair.buffer.store), ERR_IO);
    /* What was written before it is still read: the process ends in its own time. */
    struct store_value value;
    assert_int_equal(
        pair.buffer.ops->get(pair.buffer.store, NULL, bytes_of_string("key00"), &value), 0);
    pair.buffer.ops->value_release(pair.buffer.store, &value);
    pair_deinit(&pair);
}

static struct store_view *write_and_open_view(struct store *store, uint32_t number)
{
    put_number_everywhere(store, number);
    return store->ops->view_open(store->store);
}

/* The last view_open finds the queue of closed tables full, waits, and meets the failure. */
static void test_write_buffer_view_after_a_failure_has_all_acknowledged_rows(void **state)
{
    (void)state;
    struct fake_store *fake = fake_store_create(vfs_system());
    const struct store below = fake_store_as_store(fake);
    const struct write_buffer_options options = {.without_thread = true};
    struct store store;
    struct store_value now;
    struct store_value in_view;
    const struct bytes key = bytes_of_string("key00");
    assert_int_equal(write_buffer_open(&below, &options, &store), 0);
    fake_store_fail(fake, 0, 1);
    int error = 0;
    for (uint32_t number = 1; error == 0; number++) {
        assert_true(number < 100);
        struct store_view *view = write_and_open_view(&store, number);
        assert_int_equal(store.ops->get(store.store, NULL, key, &now), 0);
        assert_int_equal(store.ops->get(store.store, view, key, &in_view), 0);
        assert_true(bytes_equal(in_view.bytes, now.bytes));
        store.ops->value_release(store.store, &now);
        store.ops->value_release(store.store, &in_view);
        store.ops->view_close(store.store, view);
        error = store.ops->cut(store.store);
    }
    assert_int_equal(error, ERR_IO);
    write_buffer_close(&store);
    fake_store_destroy(fake);
}

/* ---- with its thread, over RocksDB: one writes, one reads, one looks over all ---- */

struct readers {
    struct store *store;
    _Atomic uint32_t written; /* the newest number that surely is there */
    _Atomic bool stop;
    _Atomic uint32_t wrong;
};

static void *read_forward(void *context)
{
    struct readers *readers = context;
    while (!atomic_load(&readers->stop)) {
        uint32_t at_least = atomic_load(&readers->written);
        struct store_value value;
        int error =
            readers->store->ops->get(readers->store->store, NULL, bytes_of_string("key05"), &value);
        if (error == 0) {
            char text[16] = "";
            memcpy(text, value.bytes.data, value.bytes.size);
            readers->wrong += strtoul(text, NULL, 10) < at_least;
            readers->store->ops->value_release(readers->store->store, &value);
        }
    }
    return NULL;
}

static void *view_whole(void *context)
{
    struct readers *readers = context;
    const struct store *store = readers->store;
    while (!atomic_load(&readers->stop)) {
        struct store_view *view = store->ops->view_open(store->store);
        struct store_iterator *iterator =
            store->ops->iterator_create(store->store, view, BYTES_EMPTY, BYTES_EMPTY);
        char first[16] = "";
        for (; store->ops->iterator_valid(iterator); store->ops->iterator_next(iterator)) {
            struct bytes value = store->ops->iterator_value(iterator);
            if (first[0] == '\0') {
                memcpy(first, value.data, value.size);
            }
            readers->wrong += memcmp(value.data, first, value.size) != 0;
        }
        readers->wrong += store->ops->iterator_error(iterator) != 0;
        store->ops->iterator_destroy(iterator);
        store->ops->view_close(store->store, view);
    }
    return NULL;
}

static void test_write_buffer_threads_see_whole_batches_and_never_older_ones(void **state)
{
    (void)state;
    char dir[] = "/tmp/shardkv-buffer-XXXXXX";
    assert_non_null(mkdtemp(dir));
    char path[64];
    snprintf(path, sizeof(path), "%s/state", dir);
    char why[256] = "";
    struct store below;
    assert_int_equal(store_rocksdb_open(path, NULL, &below, why, sizeof(why)), 0);
    struct store buffer;
    struct write_buffer_options options = {.table_bytes_max = 64 * 1024,
                                           .row_cache_bytes = 1024 * 1024};
    assert_int_equal(write_buffer_open(&below, &options, &buffer), 0);
    struct readers readers = {.store = &buffer};
    pthread_t threads[2];
    assert_int_equal(pthread_create(&threads[0], NULL, read_forward, &readers), 0);
    assert_int_equal(pthread_create(&threads[1], NULL, view_whole, &readers), 0);
    for (uint32_t i = 1; i <= 3000; i++) {
        put_number_everywhere(&buffer, i);
        atomic_store(&readers.written, i);
        if (i % 1000 == 0) {
            assert_int_equal(buffer.ops->flush(buffer.store), 0);
        }
    }
    atomic_store(&readers.stop, true);
    for (uint32_t i = 0; i < 2; i++) {
        pthread_join(threads[i], NULL);
    }
    assert_int_equal(atomic_load(&readers.wrong), 0);
    write_buffer_close(&buffer);
    store_rocksdb_close(&below);
    const struct vfs *vfs = vfs_system();
    assert_int_equal(vfs->remove_tree(vfs->context, dir), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_write_buffer_answers_as_a_plain_store),
        cmocka_unit_test(test_write_buffer_view_of_a_prefix_with_a_carry_reads_its_range),
        cmocka_unit_test(test_write_buffer_view_of_prefixes_answers_as_a_full_view),
        cmocka_unit_test(test_write_buffer_view_of_prefixes_flushes_only_instead_of_a_large_copy),
        cmocka_unit_test(test_write_buffer_tables_grow_with_the_bytes_flushed),
        cmocka_unit_test(test_write_buffer_closed_has_carried_everything_down),
        cmocka_unit_test(test_write_buffer_crash_leaves_a_prefix_of_whole_batches),
        cmocka_unit_test(test_write_buffer_part_is_never_below_without_its_rest),
        cmocka_unit_test(test_write_buffer_failure_below_is_final_and_told),
        cmocka_unit_test(test_write_buffer_view_after_a_failure_has_all_acknowledged_rows),
        cmocka_unit_test(test_write_buffer_threads_see_whole_batches_and_never_older_ones),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
