/* Pieces of a store below a write buffer beside a plain copy of that store: they may be missing, but never say anything
 * else, whoever reads and whatever is written below meanwhile. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/rng.h"
#include "base/vfs/vfs.h"
#include "shardkv/store/row_pieces.h"
#include "support/fake_store.h"
#include <malloc.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { KEYS = 3000, VALUE_MAX = 60, KEY_BYTES = 16, MIB = 1024 * 1024 };

struct fixture {
    struct fake_store *fake;
    struct store below;
    struct row_pieces *pieces;
    struct rng rng;
    uint32_t found, missed;
    bool reads_ahead;
    uint32_t reads; /* of the store below */
};

static struct fixture *counted; /* whose store is asked */
static const struct store_ops *plain_ops;
static struct store_ops counting_ops;

static struct store_iterator *count_iterator(void *store, const struct store_view *view,
                                             struct bytes from, struct bytes to)
{
    counted->reads++;
    return plain_ops->iterator_create(store, view, from, to);
}

static void open_fixture(struct fixture *fixture, uint64_t seed, uint64_t bytes_max)
{
    *fixture = (struct fixture){.fake = fake_store_create(vfs_system()),
                                .pieces = row_pieces_create(bytes_max)};
    rng_init(&fixture->rng, seed);
    fixture->below = fake_store_as_store(fixture->fake);
    plain_ops = fixture->below.ops;
    counting_ops = *plain_ops;
    counting_ops.iterator_create = count_iterator;
    fixture->below.ops = &counting_ops;
    counted = fixture;
}

static void close_fixture(struct fixture *fixture)
{
    row_pieces_destroy(fixture->pieces);
    fake_store_destroy(fixture->fake);
}

static struct bytes key_of(uint64_t number, char out[KEY_BYTES])
{
    int size = snprintf(out, KEY_BYTES, "k%05llu%s", (unsigned long long)number,
                        number % 7 == 0 ? "/long" : "");
    return bytes_of(out, (size_t)size);
}

/* Every `step`-th row from `first` on, some of them deleted; tells the pieces as a write buffer does. */
static void write_rows(struct fixture *fixture, uint32_t first, uint32_t step, uint32_t count)
{
    char(*keys)[KEY_BYTES] = mem_calloc(count, KEY_BYTES);
    struct store_row *rows = mem_calloc(count, sizeof(rows[0]));
    const struct store_row **list = mem_calloc(count, sizeof(list[0]));
    uint8_t value[VALUE_MAX];
    memset(value, (int)rng_below(&fixture->rng, 256), sizeof(value));
    uint32_t written = 0;
    for (; written < count && first + written * step < KEYS; written++) {
        bool deleted = rng_chance(&fixture->rng, 1, 4);
        rows[written] = (struct store_row){
            .key = key_of(first + written * step, keys[written]),
            .value = deleted ? BYTES_EMPTY : bytes_of(value, rng_below(&fixture->rng, VALUE_MAX)),
            .deleted = deleted};
        list[written] = &rows[written];
    }
    assert_int_equal(fixture->below.ops->write_rows(fixture->below.store, list, written), 0);
    row_pieces_written(fixture->pieces, list, written);
    free(list);
    free(rows);
    free(keys);
}

/* The pieces have these rows as the store has them, or say that they do not. */
static bool compare(struct fixture *fixture, struct bytes from, struct bytes to)
{
    struct row_piece_list pieces;
    if (!row_pieces_find(fixture->pieces, from, to, &pieces)) {
        return false;
    }
    struct store_row_list rows = {0};
    row_piece_list_gather(&pieces, from, to, &rows);
    struct store_iterator *iterator =
        plain_ops->iterator_create(fixture->below.store, NULL, from, to);
    for (size_t i = 0; i < rows.count; i++) {
        assert_true(plain_ops->iterator_valid(iterator));
        assert_true(bytes_equal(rows.rows[i].key, plain_ops->iterator_key(iterator)));
        assert_true(bytes_equal(rows.rows[i].value, plain_ops->iterator_value(iterator)));
        plain_ops->iterator_next(iterator);
    }
    assert_false(plain_ops->iterator_valid(iterator));
    plain_ops->iterator_destroy(iterator);
    store_row_list_deinit(&rows);
    row_piece_list_deinit(&pieces);
    return true;
}

/* As a scan does: first a bound, then the rows up to it. */
static void read_piece(struct fixture *fixture, uint32_t first, uint32_t last, uint32_t rows,
                       bool backward)
{
    char low[KEY_BYTES], high[KEY_BYTES];
    struct store_piece piece = {key_of(first, low), key_of(last, high), rows, backward,
                                BYTES_EMPTY};
    if (fixture->reads_ahead) {
        piece.read_ahead_end = bytes_of_string(backward ? "k" : "l");
    }
    struct buf bound = {0};
    if (row_pieces_shorten(fixture->pieces, &fixture->below, &piece,
                           backward ? piece.from : piece.to, &bound)) {
        assert_true(bytes_compare(piece.from, buf_view(&bound)) < 0);
        assert_true(bytes_compare(buf_view(&bound), piece.to) < 0);
        *(backward ? &piece.from : &piece.to) = buf_view(&bound);
    }
    bool found = compare(fixture, piece.from, piece.to);
    fixture->found += found;
    fixture->missed += !found;
    buf_deinit(&bound);
}

static void test_pieces_say_what_the_store_below_has(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 20; seed++) {
        struct fixture fixture;
        bool much = seed % 2 == 0; /* room for all rows, or for a part of them */
        open_fixture(&fixture, seed, much ? 4 * MIB : MIB / 8);
        write_rows(&fixture, 0, 1, KEYS);
        for (uint32_t i = 0; i < 1500; i++) {
            uint32_t first = (uint32_t)rng_below(&fixture.rng, KEYS - 1);
            uint32_t last = (uint32_t)rng_between(&fixture.rng, first + 1, KEYS);
            fixture.reads_ahead = seed > 10 && i % 2 == 0;
            if (rng_chance(&fixture.rng, 1, 20)) {
                write_rows(&fixture, first, 1 + (uint32_t)rng_below(&fixture.rng, 50),
                           1 + (uint32_t)rng_below(&fixture.rng, 400));
            } else {
                read_piece(&fixture, first, last, 1 + (uint32_t)rng_below(&fixture.rng, 120),
                           rng_chance(&fixture.rng, 1, 3));
            }
        }
        assert_true(fixture.found > (much ? fixture.missed : 0));
        close_fixture(&fixture);
    }
}

/* Once all was read, the store below is left alone: also when its rows are written, as long as they are read. */
static void test_pieces_that_are_read_stay(void **state)
{
    (void)state;
    struct fixture fixture;
    open_fixture(&fixture, 7, 4 * MIB);
    write_rows(&fixture, 0, 1, KEYS);
    for (uint32_t first = KEYS - 1; first > 0; first--) { /* the worst order for it */
        read_piece(&fixture, first, KEYS, 64, false);
    }
    uint32_t reads = fixture.reads;
    for (uint32_t round = 0; round < 5; round++) {
        write_rows(&fixture, round, 10, KEYS / 10);
        for (uint32_t first = 1; first < KEYS; first += 50) {
            read_piece(&fixture, first, KEYS, 64, false);
        }
    }
    assert_int_equal(fixture.reads, reads);
    assert_int_equal(fixture.missed, 0);
    write_rows(&fixture, 0, 10, KEYS / 10); /* nobody reads them between these two */
    write_rows(&fixture, 0, 10, KEYS / 10);
    read_piece(&fixture, 1, KEYS, 64, false);
    assert_true(fixture.reads > reads);
    close_fixture(&fixture);
}

/* Rows that would push out all others are not kept, and hardly ever read in vain. */
static void test_pieces_of_large_rows_are_not_kept(void **state)
{
    (void)state;
    enum { LARGE = 100 * 1024, READS = 650 };
    struct fixture fixture;
    open_fixture(&fixture, 8, 4 * MIB);
    uint8_t *value = mem_calloc(1, LARGE);
    struct store_batch *batch = fixture.below.ops->batch_create(fixture.below.store);
    for (uint32_t i = 0; i < 10; i++) {
        char key[KEY_BYTES];
        fixture.below.ops->batch_put(batch, key_of(i, key), bytes_of(value, LARGE));
    }
    assert_int_equal(fixture.below.ops->write(fixture.below.store, batch), 0);
    for (uint32_t i = 0; i < READS; i++) {
        read_piece(&fixture, 0, 10, 64, false);
    }
    assert_int_equal(fixture.missed, READS);
    assert_in_range(fixture.reads, 1, READS / 50);
    fixture.below.ops->batch_destroy(batch);
    free(value);
    close_fixture(&fixture);
}

static void test_pieces_read_ahead_rarely_when_full(void **state)
{
    (void)state;
    enum { READS = 3000 };
    struct fixture fixture;
    open_fixture(&fixture, 9, MIB / 32);
    fixture.reads_ahead = true;
    write_rows(&fixture, 0, 1, KEYS);
    for (uint32_t i = 0; i < READS; i++) {
        uint32_t first = (uint32_t)rng_below(&fixture.rng, KEYS - 2);
        read_piece(&fixture, first, first + 2, 16, false);
    }
    assert_in_range(fixture.missed, READS / 2, READS);
    assert_in_range(fixture.reads, READS / 100, READS / 10);
    close_fixture(&fixture);
}

static void test_pieces_declined_reads_leak_nothing(void **state)
{
    (void)state;
    struct fixture fixture;
    open_fixture(&fixture, 10, MIB / 32);
    fixture.reads_ahead = true;
    write_rows(&fixture, 0, 1, KEYS);
    size_t before = mallinfo2().uordblks;
    for (uint32_t i = 0; i < 60000; i++) {
        uint32_t first = (uint32_t)rng_below(&fixture.rng, KEYS - 2);
        read_piece(&fixture, first, first + 2, 16, false);
    }
    assert_in_range(mallinfo2().uordblks, 0, before + MIB / 2);
    close_fixture(&fixture);
}

/* Another scan can record a key gap after a scan has chosen its range, and before it chooses this bound. */
static void test_pieces_ignore_a_read_ahead_end_within_the_range(void **state)
{
    (void)state;
    for (int backward = 0; backward < 2; backward++) {
        struct fixture fixture;
        open_fixture(&fixture, 11, 4 * MIB);
        write_rows(&fixture, 0, 1, KEYS);
        read_piece(&fixture, 110, 130, 64, false);
        char low[KEY_BYTES], high[KEY_BYTES], middle[KEY_BYTES];
        const struct store_piece piece = {key_of(100, low), key_of(140, high), 64, backward,
                                          key_of(120, middle)};
        struct buf bound = {0};
        assert_false(row_pieces_shorten(fixture.pieces, &fixture.below, &piece,
                                        backward ? piece.from : piece.to, &bound));
        assert_true(compare(&fixture, piece.from, piece.to));
        close_fixture(&fixture);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pieces_say_what_the_store_below_has),
        cmocka_unit_test(test_pieces_that_are_read_stay),
        cmocka_unit_test(test_pieces_of_large_rows_are_not_kept),
        cmocka_unit_test(test_pieces_read_ahead_rarely_when_full),
        cmocka_unit_test(test_pieces_declined_reads_leak_nothing),
        cmocka_unit_test(test_pieces_ignore_a_read_ahead_end_within_the_range),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
