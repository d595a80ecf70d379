/* Cache warming in a write buffer over RocksDB. */
#include "unit/base/vfs_test.h"

#include "base/clock.h"
#include "base/threads/thread.h"
#include "shardkv/store/memory/cache_warmer.h"
#include "shardkv/store/write_buffer.h"

#include <string.h>

enum { ROWS = 6000, VALUE_BYTES = 500, MIB = 1024 * 1024, WAIT_MS_MAX = 120000 };

struct fixture {
    struct store rocksdb, store;
    struct write_buffer_caches caches;
};

struct row_source {
    uint32_t next;
    char key[16];
    uint8_t value[VALUE_BYTES];
};

static bool next_row(void *context, struct store_row *row)
{
    struct row_source *source = context;
    snprintf(source->key, sizeof(source->key), "k%06u", source->next);
    *row = (struct store_row){bytes_of_string(source->key), bytes_of(source->value, VALUE_BYTES),
                              false};
    return source->next++ < ROWS;
}

static void open_buffer(struct fixture *fixture, uint64_t cache_bytes)
{
    const struct write_buffer_options options = {.row_cache_bytes = cache_bytes,
                                                 .warms_cache = true};
    assert_int_equal(write_buffer_open(&fixture->rocksdb, &options, &fixture->store), 0);
    fixture->caches = write_buffer_caches(&fixture->store);
}

static void open_rocksdb(struct fixture *fixture, const struct place *place)
{
    char why[256];
    assert_int_equal(
        store_rocksdb_open(path_in(place, "state"), NULL, &fixture->rocksdb, why, sizeof(why)), 0);
}

static void close_both(struct fixture *fixture)
{
    write_buffer_close(&fixture->store);
    store_rocksdb_close(&fixture->rocksdb);
}

static void ingest_from(const struct store *store, struct row_source source)
{
    struct buf table = {0};
    assert_int_equal(store->ops->table_make(store->store, next_row, &source, &table), 0);
    assert_int_equal(
        store->ops->table_take(store->store, &(struct store_table){.bytes = buf_view(&table)}), 0);
    buf_deinit(&table);
}

static void ingest(const struct store *store)
{
    ingest_from(store, (struct row_source){0});
}

static uint64_t rows_when_warm(const struct fixture *fixture)
{
    for (int ms = 0; cache_warmer_is_busy(fixture->caches.warmer); ms++) {
        assert_true(ms < WAIT_MS_MAX);
        thread_rest(NS_PER_MS, NS_PER_MS);
    }
    return row_cache_stats(fixture->caches.rows).row_count;
}

static void test_cache_warmer_after_ingestion_restart_and_snapshot_has_all_rows(void **state)
{
    struct fixture fixture;
    const struct store *store = &fixture.store;
    open_rocksdb(&fixture, *state);
    open_buffer(&fixture, 16 * MIB);
    assert_int_equal(rows_when_warm(&fixture), 0);
    ingest(store);
    assert_int_equal(rows_when_warm(&fixture), ROWS);
    assert_int_equal(store->ops->checkpoint(store->store, path_in(*state, "copy")), 0);

    write_buffer_close(&fixture.store);
    open_buffer(&fixture, 16 * MIB);
    assert_int_equal(rows_when_warm(&fixture), ROWS);

    write_buffer_close(&fixture.store);
    open_buffer(&fixture, 16 * MIB); /* the replacement interrupts this pass */
    assert_int_equal(store->ops->replace(store->store, path_in(*state, "copy")), 0);
    assert_int_equal(rows_when_warm(&fixture), ROWS);
    close_both(&fixture);
}

static void test_cache_warmer_with_more_data_than_cache_evicts_nothing(void **state)
{
    struct fixture fixture;
    open_rocksdb(&fixture, *state);
    ingest(&fixture.rocksdb);
    open_buffer(&fixture, MIB);
    assert_in_range(rows_when_warm(&fixture), 1000, MIB / VALUE_BYTES);
    struct row_source source = {0};
    struct store_row row;
    while (next_row(&source, &row) && source.next < 1000) {
        struct bytes value;
        assert_true(row_cache_get(fixture.caches.rows, row.key, &value));
        free((void *)value.data);
    }
    close_both(&fixture);
}

/* Ingestion does not update cached rows, so it relies on the deletes before it. */
static void test_cache_warmer_after_a_drop_and_an_ingestion_serves_the_new_rows(void **state)
{
    struct fixture fixture;
    const struct store *store = &fixture.store;
    open_rocksdb(&fixture, *state);
    ingest(&fixture.rocksdb);
    open_buffer(&fixture, 16 * MIB);
    assert_int_equal(rows_when_warm(&fixture), ROWS);

    struct store_row row;
    struct store_batch *batch = store->ops->batch_create(store->store);
    for (struct row_source source = {0}; next_row(&source, &row);) {
        store->ops->batch_delete(batch, row.key);
    }
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
    struct row_source returned = {.next = ROWS / 2, .value = {1}};
    ingest_from(store, returned);
    while (next_row(&returned, &row)) {
        struct store_value value;
        assert_int_equal(store->ops->get(store->store, NULL, row.key, &value), 0);
        assert_true(bytes_equal(value.bytes, row.value));
        store->ops->value_release(store->store, &value);
    }
    assert_int_equal(rows_when_warm(&fixture), ROWS / 2);
    close_both(&fixture);
}

static struct fixture racing;

/* Deletes a row that the new iterator still sees. */
static struct store_iterator *create_then_delete(void *store, const struct store_view *view,
                                                 struct bytes from, struct bytes to)
{
    struct store_iterator *iterator = racing.rocksdb.ops->iterator_create(store, view, from, to);
    if (from.size == 0) {
        const struct store_row *row =
            &(struct store_row){.key = bytes_of_string("k000007"), .deleted = true};
        assert_int_equal(racing.rocksdb.ops->write_rows(store, &row, 1), 0);
        row_cache_written(racing.caches.rows, &row, 1);
    }
    return iterator;
}

static void test_cache_warmer_racing_with_a_delete_caches_only_the_other_rows(void **state)
{
    open_rocksdb(&racing, *state);
    ingest(&racing.rocksdb);
    struct store_ops ops = *racing.rocksdb.ops;
    ops.iterator_create = create_then_delete;
    racing.caches.rows = row_cache_create(16 * MIB);
    assert_int_equal(cache_warmer_create(&(struct store){&ops, racing.rocksdb.store},
                                         racing.caches.rows, &racing.caches.warmer),
                     0);
    assert_int_equal(rows_when_warm(&racing), ROWS - 1);
    struct bytes value;
    assert_false(row_cache_get(racing.caches.rows, bytes_of_string("k000007"), &value));
    cache_warmer_destroy(racing.caches.warmer);
    row_cache_destroy(racing.caches.rows);
    store_rocksdb_close(&racing.rocksdb);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_cache_warmer_after_ingestion_restart_and_snapshot_has_all_rows),
        TEST(test_cache_warmer_with_more_data_than_cache_evicts_nothing),
        TEST(test_cache_warmer_after_a_drop_and_an_ingestion_serves_the_new_rows),
        TEST(test_cache_warmer_racing_with_a_delete_caches_only_the_other_rows),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
