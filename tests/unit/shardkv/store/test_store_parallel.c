/* Ingestions and flushes beside concurrent compactions, which also merge files within level 0. */
#include "unit/base/vfs_test.h"

#include "base/clock.h"
#include "base/rng.h"
#include "base/threads/thread.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <stdio.h>

enum { ROUNDS = 48, ROWS = 200, KEYS = ROUNDS * ROWS, KEY_BYTES = 8, HELD_ROUNDS = 12 };

static uint64_t model[KEYS]; /* 0: no row */
static atomic_bool is_armed, is_holding;
static atomic_uint overtaking_count;

/* Holds one compaction, and counts those that start meanwhile. It installs no filter. */
static rocksdb_compactionfilter_t *hold_one(void *context, rocksdb_compactionfiltercontext_t *kind)
{
    (void)kind;
    if (atomic_exchange(&is_armed, false)) {
        for (int ms = 0; ms < 60000 && is_holding; ms++) {
            thread_sleep_ns(NS_PER_MS);
        }
    } else if (is_holding && store__property(context, "rocksdb.num-running-compactions") > 1) {
        overtaking_count++;
    }
    return NULL;
}

static const char *name_of_filter(void *context)
{
    (void)context;
    return "hold";
}

static void keep(void *context)
{
    (void)context;
}

static struct store open_store(const struct place *place)
{
    const struct store_rocksdb_options options = {.ingest_bytes_min = 1000,
                                                  .compaction_threads = 4};
    char why[256];
    struct store store;
    assert_int_equal(
        store_rocksdb_open(path_in(place, "state"), &options, &store, why, sizeof(why)), 0);
    return store;
}

/* Reopens an empty store with the filter and tiny levels. */
static void shrink(const struct store *store, const struct place *place)
{
    struct store_rocksdb *db = store->store;
    rocksdb_options_set_compaction_filter_factory(
        db->options, rocksdb_compactionfilterfactory_create(db, keep, hold_one, name_of_filter));
    rocksdb_options_set_target_file_size_base(db->options, 8192);
    rocksdb_options_set_max_bytes_for_level_base(db->options, 32768);
    rocksdb_options_set_level0_file_num_compaction_trigger(db->options, 3);
    assert_int_equal(vfs_make_dirs(vfs_system(), path_in(place, "empty")), 0);
    assert_int_equal(store->ops->replace(db, path_in(place, "empty")), 0);
}

static struct bytes key_of(uint32_t number, char out[KEY_BYTES])
{
    return bytes_of(out, (size_t)snprintf(out, KEY_BYTES, "d%05u", number % KEYS));
}

/* In turns: new keys, which become three SST files; old keys; and a few rows for the memtable. */
static void write_round(const struct store *store, uint32_t round, struct rng *rng)
{
    char keys[ROWS][KEY_BYTES];
    struct store_row rows[ROWS + 2] = {{.key = bytes_of_string("a")}};
    const struct store_row *sorted[ROWS + 2];
    uint32_t count = round % 3 == 2 ? 10 : ROWS;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t key =
            round % 3 == 0 ? round * ROWS + i : i * round + (uint32_t)rng_below(rng, round);
        bool deleted = rng_chance(rng, 1, 5);
        model[key] = deleted ? 0 : rng_next(rng) | 1;
        rows[i + 1] = (struct store_row){
            key_of(key, keys[i]), bytes_of(&model[key], deleted ? 0 : sizeof(model[0])), deleted};
    }
    rows[count + 1].key = bytes_of_string("m");
    for (uint32_t i = 0; i < count + 2; i++) {
        sorted[i] = &rows[i];
    }
    assert_int_equal(store->ops->write_rows(store->store, sorted, count + 2), 0);
}

static void check_rows(const struct store *store)
{
    for (uint32_t i = 0; i < KEYS; i++) {
        char key[KEY_BYTES];
        struct store_value value;
        assert_int_equal(store->ops->get(store->store, NULL, key_of(i, key), &value),
                         model[i] == 0 ? ERR_NOT_FOUND : 0);
        if (model[i] != 0) {
            assert_true(bytes_equal(value.bytes, bytes_of(&model[i], sizeof(model[0]))));
            store->ops->value_release(store->store, &value);
        }
    }
}

static void test_compactions_that_overtake_each_other_keep_the_newest_rows(void **state)
{
    struct store store = open_store(*state);
    struct rng rng;
    rng_init(&rng, 1);
    shrink(&store, *state);
    for (uint32_t round = 0; round < ROUNDS; round++) {
        if (round % HELD_ROUNDS == 0) {
            check_rows(&store);
            is_holding = round / HELD_ROUNDS % 2 == 0;
            is_armed = is_holding;
        }
        write_round(&store, round, &rng);
    }
    assert_true(overtaking_count > 0);
    assert_int_equal(store.ops->flush(store.store), 0);
    store_rocksdb_close(&store);
    store = open_store(*state);
    check_rows(&store);
    store_rocksdb_close(&store);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(
        test_compactions_that_overtake_each_other_keep_the_newest_rows, place_create,
        place_destroy)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
