/* The guard against sequence number 0 (docs/internals/rocksdb.md), on the real RocksDB. Each test reaches a
 * database that holds only ingested SST files, opens a view, and compacts under it. */
#include "unit/base/vfs_test.h"

#include "shardkv/store/store_rocksdb_internal.h"

#include <string.h>

enum { ROWS = 100 };

struct rows {
    char prefix;
    uint32_t next;
    char key[8];
};

/* store_next_row_fn: each key is its own value. */
static bool next_row(void *context, struct store_row *row)
{
    struct rows *rows = context;
    snprintf(rows->key, sizeof(rows->key), "%c%04u", rows->prefix, rows->next % 10000);
    *row = (struct store_row){bytes_of_string(rows->key), bytes_of_string(rows->key), false};
    return rows->next++ < ROWS;
}

static rocksdb_t *rocksdb_of(const struct store *store)
{
    return ((const struct store_rocksdb *)store->store)->db;
}

static struct store open_store(const char *dir)
{
    char why[256] = "";
    struct store store;
    assert_int_equal(store_rocksdb_open(dir, NULL, &store, why, sizeof(why)), 0);
    return store;
}

static void ingest(const struct store *store, char prefix)
{
    struct buf bytes = {0};
    struct rows rows = {.prefix = prefix};
    assert_int_equal(store->ops->table_make(store->store, next_row, &rows, &bytes), 0);
    const struct store_table table = {.bytes = buf_view(&bytes)};
    assert_int_equal(store->ops->table_take(store->store, &table), 0);
    buf_deinit(&bytes);
}

static size_t count_rows(const struct store *store, const struct store_view *view)
{
    const struct store_ops *ops = store->ops;
    const struct bytes all = {0};
    size_t count = 0;
    struct store_iterator *iterator = ops->iterator_create(store->store, view, all, all);
    for (; ops->iterator_valid(iterator); ops->iterator_next(iterator)) {
        count++;
    }
    assert_int_equal(ops->iterator_error(iterator), 0);
    ops->iterator_destroy(iterator);
    return count;
}

/* Opens a view, overwrites one of the `count` rows and compacts everything. Closes the store. */
static void assert_compaction_keeps_rows(struct store *store, size_t count)
{
    assert_int_equal(count_rows(store, NULL), count);
    struct store_view *view = store->ops->view_open(store->store);
    struct store_batch *batch = store->ops->batch_create(store->store);
    store->ops->batch_put(batch, bytes_of_string("k0050"), bytes_of_string("new"));
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
    rocksdb_compact_range(rocksdb_of(store), NULL, 0, NULL, 0);
    size_t in_view = count_rows(store, view);
    size_t latest = count_rows(store, NULL);
    store->ops->view_close(store->store, view);
    store_rocksdb_close(store);
    assert_int_equal(in_view, count);
    assert_int_equal(latest, count);
}

/* Creates what release 0.2.0 leaves after its first flush: an SST file and sequence number 0. */
static void create_unguarded(const struct place *place, const char *name, bool with_empty_key)
{
    const char *path = path_in(place, "unguarded.sst");
    char *message = NULL;
    struct rows rows = {.prefix = 'k'};
    struct store_row row;
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_envoptions_t *env = rocksdb_envoptions_create();
    rocksdb_sstfilewriter_t *writer = rocksdb_sstfilewriter_create(env, options);
    rocksdb_sstfilewriter_open(writer, path, &message);
    if (with_empty_key) {
        rocksdb_sstfilewriter_put(writer, "", 0, "kept", 4, &message);
    }
    while (next_row(&rows, &row)) {
        rocksdb_sstfilewriter_put(writer, rows.key, row.key.size, rows.key, row.key.size, &message);
    }
    rocksdb_sstfilewriter_finish(writer, &message);
    rocksdb_t *db = rocksdb_open(options, path_in(place, name), &message);
    assert_null(message);
    rocksdb_ingestexternalfileoptions_t *ingestion = rocksdb_ingestexternalfileoptions_create();
    rocksdb_ingest_external_file(db, &path, 1, ingestion, &message);
    assert_null(message);
    assert_int_equal(rocksdb_get_latest_sequence_number(db), 0);
    rocksdb_close(db);
    rocksdb_ingestexternalfileoptions_destroy(ingestion);
    rocksdb_sstfilewriter_destroy(writer);
    rocksdb_envoptions_destroy(env);
    rocksdb_options_destroy(options);
}

/* vfs list callback: copies one file of "store" to "crashed". */
static void copy_file(void *context, const char *name)
{
    const struct place *place = context;
    char path[VFS_PATH_BYTES_MAX];
    struct buf content = {0};
    assert_int_equal(vfs_path(path, path_in(place, "store"), name), 0);
    assert_int_equal(vfs_read_all(vfs_system(), path, SIZE_MAX / 2, &content), 0);
    assert_int_equal(vfs_path(path, path_in(place, "crashed"), name), 0);
    assert_int_equal(vfs_write_synced(vfs_system(), path, buf_view(&content)), 0);
    buf_deinit(&content);
}

static void test_new_database_keeps_its_first_file(void **state)
{
    struct store store = open_store(path_in(*state, "store"));
    assert_int_equal(count_rows(&store, NULL), 0);
    ingest(&store, 'k');
    assert_compaction_keeps_rows(&store, ROWS);
}

static void test_unguarded_database_keeps_its_files(void **state)
{
    create_unguarded(*state, "store", false);
    struct store store = open_store(path_in(*state, "store"));
    assert_compaction_keeps_rows(&store, ROWS);
}

static void test_replacement_by_unguarded_database_keeps_its_files(void **state)
{
    struct store store = open_store(path_in(*state, "store"));
    ingest(&store, 'a');
    create_unguarded(*state, "staged", false);
    assert_int_equal(store.ops->replace(store.store, path_in(*state, "staged")), 0);
    assert_compaction_keeps_rows(&store, ROWS);
}

static void test_replacement_by_empty_directory_keeps_the_next_file(void **state)
{
    struct store store = open_store(path_in(*state, "store"));
    ingest(&store, 'a');
    assert_int_equal(vfs_make_dirs(vfs_system(), path_in(*state, "staged")), 0);
    assert_int_equal(store.ops->replace(store.store, path_in(*state, "staged")), 0);
    ingest(&store, 'k');
    assert_compaction_keeps_rows(&store, ROWS);
}

static void test_crash_right_after_the_guard_keeps_the_files(void **state)
{
    create_unguarded(*state, "store", false);
    struct store store = open_store(path_in(*state, "store"));
    assert_int_equal(vfs_make_dirs(vfs_system(), path_in(*state, "crashed")), 0);
    assert_int_equal(vfs_system()->list(NULL, path_in(*state, "store"), copy_file, *state), 0);
    store_rocksdb_close(&store);
    store = open_store(path_in(*state, "crashed"));
    assert_compaction_keeps_rows(&store, ROWS);
}

/* An older release may receive the checkpoint as a Raft snapshot, or open the database after a
 * rollback. It has no guard, so it depends on the stored sequence number. */
static void test_checkpoint_and_closed_database_are_past_zero(void **state)
{
    static const char *const names[] = {"checkpoint", "store", "closed"};
    struct store store = open_store(path_in(*state, "store"));
    assert_int_equal(store.ops->checkpoint(store.store, path_in(*state, "checkpoint")), 0);
    store_rocksdb_close(&store);
    store = open_store(path_in(*state, "closed"));
    store_rocksdb_close(&store);
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++) {
        char *message = NULL;
        rocksdb_options_t *options = rocksdb_options_create();
        rocksdb_t *db = rocksdb_open(options, path_in(*state, names[i]), &message);
        assert_null(message);
        uint64_t sequence = rocksdb_get_latest_sequence_number(db);
        rocksdb_close(db);
        rocksdb_options_destroy(options);
        assert_true(sequence > 0);
    }
}

static void test_guard_keeps_the_value_of_the_empty_key(void **state)
{
    struct store_value value;
    create_unguarded(*state, "store", true);
    struct store store = open_store(path_in(*state, "store"));
    assert_int_equal(store.ops->get(store.store, NULL, bytes_of_string(""), &value), 0);
    assert_true(bytes_equal(value.bytes, bytes_of_string("kept")));
    store.ops->value_release(store.store, &value);
    assert_compaction_keeps_rows(&store, ROWS + 1);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_new_database_keeps_its_first_file),
        TEST(test_unguarded_database_keeps_its_files),
        TEST(test_replacement_by_unguarded_database_keeps_its_files),
        TEST(test_replacement_by_empty_directory_keeps_the_next_file),
        TEST(test_crash_right_after_the_guard_keeps_the_files),
        TEST(test_checkpoint_and_closed_database_are_past_zero),
        TEST(test_guard_keeps_the_value_of_the_empty_key),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
