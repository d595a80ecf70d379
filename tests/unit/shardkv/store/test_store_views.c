/* A view of RocksDB that is read piece by piece: an iterator that goes on from the piece before gives what a new one
 * would, and keeps no table from being deleted once rows are written. */
#include "unit/base/vfs_test.h"

#include "base/codec.h"
#include "base/rng.h"
#include "shardkv/store/store_rocksdb_internal.h"
#include "unit/base/metric_value.h"

#include <string.h>

enum { KEYS = 6000, VALUE_BYTES = 200, VIEWS = 3 };

struct rows { /* the round in which each was put; 0: it is absent */
    uint8_t round[KEYS];
};

struct key {
    char text[8];
};

static struct bytes key_of(uint32_t number, struct key *key)
{
    return bytes_of(key->text, (size_t)snprintf(key->text, sizeof(key->text), "k%05u", number));
}

static struct store open_store(const struct place *place)
{
    struct store store;
    char why[256] = "";
    const struct store_rocksdb_options options = {.table_bytes_min = 1};
    assert_int_equal(
        store_rocksdb_open(path_in(place, "state"), &options, &store, why, sizeof(why)), 0);
    return store;
}

/* A table that overlaps all others: a third of the keys is put, and some are deleted. */
static void write_round(const struct store *store, struct rows *rows, uint8_t round,
                        struct rng *rng)
{
    static struct key keys[KEYS];
    static struct store_row written[KEYS];
    static const struct store_row *list[KEYS];
    uint8_t value[VALUE_BYTES];
    size_t count = 0;
    memset(value, round, sizeof(value));
    for (uint32_t i = 0; i < KEYS; i++) {
        uint64_t lot = rng_below(rng, 9);
        if (lot < 4) {
            rows->round[i] = lot == 0 ? 0 : round;
            written[count] = (struct store_row){
                key_of(i, &keys[i]), bytes_of(value, lot == 0 ? 0 : sizeof(value)), lot == 0};
            list[count] = &written[count];
            count++;
        }
    }
    assert_int_equal(store->ops->write_rows(store->store, list, count), 0);
    assert_int_equal(store->ops->flush(store->store), 0);
}

static struct store_view *open_view(const struct store *store)
{
    struct store_view *view = store->ops->view_open(store->store);
    store->ops->view_read_ahead(store->store, view);
    return view;
}

struct piece {
    uint32_t from, to;
    uint32_t rows_max;
};

static struct store_iterator *open_piece(const struct store *store, const struct store_view *view,
                                         struct piece piece)
{
    struct key from;
    struct key to;
    return store->ops->iterator_create(store->store, view, key_of(piece.from, &from),
                                       key_of(piece.to, &to));
}

/* Gives where the next one begins. */
static uint32_t check_piece(const struct store *store, const struct store_view *view,
                            const struct rows *rows, struct piece piece)
{
    const struct store_ops *ops = store->ops;
    struct store_iterator *iterator = open_piece(store, view, piece);
    struct key key;
    uint32_t at = piece.from;
    for (uint32_t taken = 0; at < piece.to && taken < piece.rows_max; at++) {
        if (rows->round[at] != 0) {
            assert_true(ops->iterator_valid(iterator));
            assert_true(bytes_equal(ops->iterator_key(iterator), key_of(at, &key)));
            assert_int_equal(ops->iterator_value(iterator).data[0], rows->round[at]);
            ops->iterator_next(iterator);
            taken++;
        }
    }
    assert_true(at < piece.to || !ops->iterator_valid(iterator));
    assert_int_equal(ops->iterator_error(iterator), 0);
    ops->iterator_destroy(iterator);
    return at;
}

static uint64_t resumed(void)
{
    return metric_value("shardkv_store_iterators_resumed_total");
}

/* Readers of several views take turns, stop short, read a piece again, and have bounds that come and go. */
static void test_store_views_pieces_have_the_rows_of_their_moment(void **state)
{
    enum { PIECES = 3000 };
    struct store store = open_store(*state);
    static struct rows now;
    static struct rows then[VIEWS];
    struct store_view *views[VIEWS];
    uint32_t places[VIEWS] = {0};
    struct rng rng;
    uint8_t round = 0;
    rng_init(&rng, 19);
    for (size_t i = 0; i < VIEWS; i++) {
        write_round(&store, &now, ++round, &rng);
        write_round(&store, &now, ++round, &rng);
        views[i] = open_view(&store);
        then[i] = now;
    }
    uint64_t before = resumed();
    size_t reader = 0;
    for (uint32_t i = 1; i <= PIECES; i++) {
        reader = rng_below(&rng, 4) == 0 ? (size_t)rng_below(&rng, VIEWS) : reader;
        uint32_t from = places[reader];
        uint32_t to = from + (uint32_t)rng_below(&rng, rng_below(&rng, 2) == 0 ? 100 : KEYS);
        const struct piece piece = {from, to < KEYS ? to : KEYS, (uint32_t)rng_below(&rng, 200)};
        uint32_t next = check_piece(&store, views[reader], &then[reader], piece);
        places[reader] = rng_below(&rng, 8) == 0 ? from : next % KEYS;
        if (i % (PIECES / 10) == 0) {
            write_round(&store, &now, ++round, &rng);
        }
    }
    assert_true(resumed() - before > PIECES / 2);
    for (size_t i = 0; i < VIEWS; i++) {
        store.ops->view_close(store.store, views[i]);
    }
    assert_int_equal(((struct store_rocksdb *)store.store)->aside.count, 0);
    store_rocksdb_close(&store);
}

static bool keeps_old_tables(const struct store *store)
{
    struct store_rocksdb *db = store->store;
    rocksdb_compact_range(db->db, NULL, 0, NULL, 0);
    return store__property(db, "rocksdb.total-sst-files-size") >
           store__property(db, "rocksdb.live-sst-files-size");
}

static void test_store_views_a_reader_who_is_gone_keeps_no_table(void **state)
{
    struct store store = open_store(*state);
    static struct rows rows;
    struct rng rng;
    rng_init(&rng, 19);
    write_round(&store, &rows, 1, &rng);
    write_round(&store, &rows, 2, &rng);
    struct store_view *view = open_view(&store);
    const struct piece piece = {0, KEYS, 10};
    store.ops->iterator_destroy(open_piece(&store, view, piece));
    assert_true(keeps_old_tables(&store));
    write_round(&store, &rows, 3, &rng);
    assert_false(keeps_old_tables(&store));

    struct store_iterator *meanwhile = open_piece(&store, view, piece);
    write_round(&store, &rows, 4, &rng);
    store.ops->iterator_destroy(meanwhile);
    assert_false(keeps_old_tables(&store));
    store.ops->view_close(store.store, view);
    store_rocksdb_close(&store);
}

#define PLACE_TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        PLACE_TEST(test_store_views_pieces_have_the_rows_of_their_moment),
        PLACE_TEST(test_store_views_a_reader_who_is_gone_keeps_no_table),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
