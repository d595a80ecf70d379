/* Ranges that are read a piece at a time, as scans are, while rows are written: what the pieces have together must be
 * what a plain store has that is told the same, and a piece must not cost more than its own rows. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/codec.h"
#include "base/rng.h"
#include "base/vfs/vfs.h"
#include "support/fake_store.h"
#include "shardkv/store/recent_rows.h"
#include "shardkv/store/row_keys.h"
#include "shardkv/store/write_buffer.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { SHARD_ROWS = 6000, PIECE_ROWS = 200, KEY_BYTES = 24 };

struct two_stores { /* which are told the same */
    struct fake_store *below, *model;
    struct store below_store, buffer, plain;
    struct rng rng;
};

static void two_stores_init(struct two_stores *stores, uint64_t seed, uint64_t table_bytes_max)
{
    /* Rows from below are kept in no room, in too little, and in enough. */
    const struct write_buffer_options options = {.table_bytes_max = table_bytes_max,
                                                 .row_cache_bytes = seed % 3 * 2 * 1024 * 1024,
                                                 .tables_max = 3,
                                                 .without_thread = true};
    *stores = (struct two_stores){.below = fake_store_create(vfs_system()),
                                  .model = fake_store_create(vfs_system())};
    rng_init(&stores->rng, seed);
    stores->below_store = fake_store_as_store(stores->below);
    stores->plain = fake_store_as_store(stores->model);
    assert_int_equal(write_buffer_open(&stores->below_store, &options, &stores->buffer), 0);
}

static void two_stores_deinit(struct two_stores *stores)
{
    write_buffer_close(&stores->buffer);
    fake_store_destroy(stores->below);
    fake_store_destroy(stores->model);
}

/* As keys of the store are: a space, a shard, the client's key. Not in the order of the numbers. */
static struct bytes key_of(uint64_t number, char out[KEY_BYTES])
{
    out[0] = 'd';
    out[1] = 0;
    out[2] = (char)(number % 3);
    int size = snprintf(&out[3], KEY_BYTES - 3, number % 5 == 0 ? "%llu" : "rows/%09llu",
                        (unsigned long long)(number * 7919 % 100003));
    return bytes_of(out, (size_t)size + 3);
}

static void write_some(struct two_stores *stores, uint32_t count)
{
    struct store_batch *buffer = stores->buffer.ops->batch_create(stores->buffer.store);
    struct store_batch *plain = stores->plain.ops->batch_create(stores->plain.store);
    for (uint32_t i = 0; i < count; i++) {
        char key_text[KEY_BYTES], value[16];
        struct bytes key = key_of(rng_below(&stores->rng, 3 * (uint64_t)SHARD_ROWS), key_text);
        if (rng_below(&stores->rng, 4) == 0) {
            stores->buffer.ops->batch_delete(buffer, key);
            stores->plain.ops->batch_delete(plain, key);
        } else {
            int size = snprintf(value, sizeof(value), "%u", (uint32_t)rng_next(&stores->rng));
            stores->buffer.ops->batch_put(buffer, key, bytes_of(value, (size_t)size));
            stores->plain.ops->batch_put(plain, key, bytes_of(value, (size_t)size));
        }
    }
    assert_int_equal(stores->buffer.ops->write(stores->buffer.store, buffer), 0);
    assert_int_equal(stores->plain.ops->write(stores->plain.store, plain), 0);
    stores->buffer.ops->batch_destroy(buffer);
    stores->plain.ops->batch_destroy(plain);
}

struct views { /* of both, NULL: as it is now */
    struct store_view *buffer, *plain;
};

/* The same rows from both. Returns how many. */
static uint32_t compare_piece(struct two_stores *stores, const struct views *views,
                              struct store_piece piece)
{
    const struct store_ops *ops = stores->buffer.ops, *plain = stores->plain.ops;
    struct store_iterator *left =
        (piece.backward ? ops->iterator_create_backward : ops->iterator_create)(
            stores->buffer.store, views->buffer, piece.from, piece.to);
    struct store_iterator *right =
        (piece.backward ? plain->iterator_create_backward : plain->iterator_create)(
            stores->plain.store, views->plain, piece.from, piece.to);
    uint32_t rows = 0;
    for (; ops->iterator_valid(left); ops->iterator_next(left), plain->iterator_next(right)) {
        assert_true(plain->iterator_valid(right));
        assert_true(bytes_equal(ops->iterator_key(left), plain->iterator_key(right)));
        assert_true(bytes_equal(ops->iterator_value(left), plain->iterator_value(right)));
        rows++;
    }
    assert_false(plain->iterator_valid(right));
    ops->iterator_destroy(left);
    plain->iterator_destroy(right);
    return rows;
}

/* Reads a shard to its end, with writes between the pieces. Returns how many pieces there were. */
static uint32_t read_shard(struct two_stores *stores, const struct views *views, bool backward,
                           uint32_t writes)
{
    uint8_t from[] = {'d', 0, (uint8_t)rng_below(&stores->rng, 3)};
    uint8_t to[] = {'d', 0, (uint8_t)(from[2] + 1)};
    struct buf low = {0}, high = {0}, bound = {0};
    buf_append(&low, from, sizeof(from));
    buf_append(&high, to, sizeof(to));
    uint32_t pieces = 1;
    for (;; pieces++) {
        struct store_piece piece = {buf_view(&low), buf_view(&high), PIECE_ROWS, backward,
                                    BYTES_EMPTY};
        bool shorter =
            stores->buffer.ops->shorten(stores->buffer.store, views->buffer, &piece, &bound);
        if (shorter) {
            assert_true(bytes_compare(buf_view(&low), buf_view(&bound)) < 0);
            assert_true(bytes_compare(buf_view(&bound), buf_view(&high)) < 0);
            *(backward ? &piece.from : &piece.to) = buf_view(&bound);
        }
        (void)compare_piece(stores, views, piece);
        if (!shorter) {
            break;
        }
        struct buf *passed = backward ? &high : &low;
        buf_clear(passed);
        buf_append_bytes(passed, buf_view(&bound));
        write_some(stores, writes);
    }
    buf_deinit(&low);
    buf_deinit(&high);
    buf_deinit(&bound);
    return pieces;
}

static void test_pieces_have_the_rows_of_a_plain_store(void **state)
{
    (void)state;
    enum { SEEDS = 12, SCANS = 3 };
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        struct two_stores stores;
        uint32_t pieces = 0;
        /* From all rows in the open table to most of them in closed ones, or below. */
        two_stores_init(&stores, seed, 8 * 1024 * 1024 >> seed % 6);
        write_some(&stores, 3 * SHARD_ROWS);
        for (uint32_t i = 0; i < SCANS; i++) {
            const struct views now = {0};
            struct views views = {stores.buffer.ops->view_open(stores.buffer.store),
                                  stores.plain.ops->view_open(stores.plain.store)};
            pieces += read_shard(&stores, &now, i % 2 == 1, 40 * i);
            pieces += read_shard(&stores, &views, i % 2 == 0, 40 * i);
            stores.buffer.ops->view_close(stores.buffer.store, views.buffer);
            stores.plain.ops->view_close(stores.plain.store, views.plain);
        }
        assert_true(pieces > SCANS);
        two_stores_deinit(&stores);
    }
}

/* However many rows the shard has in memory. */
static void test_piece_gathers_only_its_own_rows(void **state)
{
    (void)state;
    struct recent_rows *rows = recent_rows_create(0);
    const struct bytes from = bytes_of("d\0\0", 3), to = bytes_of("d\0\1", 3);
    struct buf at = {0};
    char text[KEY_BYTES];
    uint32_t written = 0;
    for (; written < SHARD_ROWS; written++) {
        recent_rows_put(rows, key_of(3 * (uint64_t)written, text), BYTES_EMPTY);
    }
    buf_append_bytes(&at, from);
    size_t gathered = 0, unordered_max = 0;
    bool more = true;
    while (more) {
        struct row_ordering ordering;
        struct store_row_list list = {0};
        struct bytes end = to;
        recent_rows_order_begin(rows, buf_view(&at), to, &ordering);
        if (ordering.keys != NULL) {
            /* The writer goes on meanwhile. */
            recent_rows_put(rows, key_of(3 * (uint64_t)written++, text), BYTES_EMPTY);
            recent_rows_order_end(rows, &ordering);
        }
        more = recent_rows_cut(rows, buf_view(&at), to, (struct row_cut){PIECE_ROWS, false}, &end);
        recent_rows_gather(rows, buf_view(&at), end, &list);
        assert_true(list.count <= PIECE_ROWS + list.unordered);
        assert_true(!more || list.count >= PIECE_ROWS);
        unordered_max = list.unordered > unordered_max ? list.unordered : unordered_max;
        gathered += list.count;
        store_row_list_deinit(&list);
        buf_clear(&at);
        buf_append_bytes(&at, end);
    }
    assert_int_equal(written, SHARD_ROWS + 1); /* it was put into order once */
    assert_int_equal(unordered_max, 1);
    assert_int_equal(gathered, written);
    buf_deinit(&at);
    recent_rows_unref(rows);
}

struct writer {
    struct store *store;
    atomic_uint written; /* rows that are there */
};

static void *write_rows(void *context)
{
    struct writer *writer = context;
    const struct store_ops *ops = writer->store->ops;
    struct store_batch *batch = ops->batch_create(writer->store->store);
    for (uint32_t i = 0; i < SHARD_ROWS; i++) {
        char key[KEY_BYTES];
        ops->batch_put(batch, key_of(3 * (uint64_t)i, key), bytes_of("value", 5));
        assert_int_equal(ops->write(writer->store->store, batch), 0);
        atomic_store(&writer->written, i + 1);
    }
    ops->batch_destroy(batch);
    return NULL;
}

/* All that was written before a scan is in its pieces, whatever the writer does meanwhile. */
static void test_pieces_miss_no_row_while_a_thread_writes(void **state)
{
    (void)state;
    const struct vfs *vfs = vfs_system();
    const struct write_buffer_options options = {.table_bytes_max = 256 * 1024, .tables_max = 3};
    char dir[] = "/tmp/shardkv-pieces-XXXXXX", path[64], why[256] = "";
    assert_non_null(mkdtemp(dir));
    (void)snprintf(path, sizeof(path), "%s/state", dir);
    struct store below;
    assert_int_equal(store_rocksdb_open(path, NULL, &below, why, sizeof(why)), 0);
    const struct bytes first = bytes_of("d\0\0", 3), to = bytes_of("d\0\1", 3);
    struct store store;
    assert_int_equal(write_buffer_open(&below, &options, &store), 0);
    struct writer writer = {.store = &store};
    pthread_t thread;
    assert_int_equal(pthread_create(&thread, NULL, write_rows, &writer), 0);
    uint32_t before = 0;
    while (before < SHARD_ROWS) {
        struct buf from = {0}, bound = {0};
        uint32_t found = 0;
        bool shorter = true;
        before = atomic_load(&writer.written);
        buf_append_bytes(&from, first);
        while (shorter) {
            const struct store_piece piece = {buf_view(&from), to, PIECE_ROWS, false, BYTES_EMPTY};
            shorter = store.ops->shorten(store.store, NULL, &piece, &bound);
            struct store_iterator *iterator = store.ops->iterator_create(
                store.store, NULL, piece.from, shorter ? buf_view(&bound) : to);
            for (; store.ops->iterator_valid(iterator); store.ops->iterator_next(iterator)) {
                found++;
            }
            store.ops->iterator_destroy(iterator);
            buf_clear(&from);
            buf_append_bytes(&from, buf_view(&bound));
        }
        assert_in_range(found, before, SHARD_ROWS);
        buf_deinit(&from);
        buf_deinit(&bound);
    }
    assert_int_equal(pthread_join(thread, NULL), 0);
    write_buffer_close(&store);
    store_rocksdb_close(&below);
    assert_int_equal(vfs->remove_tree(vfs->context, dir), 0);
}

static int compare_row_keys(const void *a, const void *b)
{
    const struct row_key *left = a, *right = b;
    return bytes_compare(bytes_of(left->data, left->size), bytes_of(right->data, right->size));
}

/* Keys of all lengths that begin alike, end in zeros or are one another's beginning. */
static void test_keys_are_sorted_merged_and_found(void **state)
{
    (void)state;
    enum { KEYS = 3000, BYTES = 20 };
    static uint8_t bytes[KEYS][BYTES];
    struct row_key keys[KEYS], wanted[KEYS];
    struct rng rng;
    rng_init(&rng, 20261223);
    for (uint32_t i = 0; i < KEYS; i++) {
        uint32_t size = (uint32_t)rng_between(&rng, 4, BYTES - 4);
        for (uint32_t k = 4; k < size; k++) {
            bytes[i][k] = rng_below(&rng, 3) == 0 ? (uint8_t)rng_below(&rng, 3) * 127 : 0;
        }
        store_u32(&bytes[i][size], i); /* no two are equal */
        keys[i] = (struct row_key){bytes[i], size + 4, i};
    }
    memcpy(wanted, keys, sizeof(keys));
    qsort(wanted, KEYS, sizeof(wanted[0]), compare_row_keys);
    row_keys_sort(keys, KEYS / 3);
    row_keys_sort(&keys[KEYS / 3], KEYS - KEYS / 3);
    struct row_key *all = row_keys_merge(keys, KEYS / 3, &keys[KEYS / 3], KEYS - KEYS / 3);
    for (uint32_t i = 0; i < KEYS; i++) {
        struct bytes key = bytes_of(wanted[i].data, wanted[i].size);
        assert_int_equal(all[i].row, wanted[i].row);
        assert_int_equal(row_keys_find(all, KEYS, key), i);
    }
    free(all);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pieces_have_the_rows_of_a_plain_store),
        cmocka_unit_test(test_piece_gathers_only_its_own_rows),
        cmocka_unit_test(test_pieces_miss_no_row_while_a_thread_writes),
        cmocka_unit_test(test_keys_are_sorted_merged_and_found),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
