/* Tables that one store makes and another takes in, over RocksDB behind a write buffer: the rows are there, and the
 * caller's file stays as it is. */
#include "unit/base/vfs_test.h"

#include "base/rng.h"
#include "shardkv/store/write_buffer.h"

#include <string.h>
#include <sys/stat.h>

enum { ROWS = 200 };

struct fixture {
    const struct place *place;
    struct store below;
    struct store store;
    struct buf bytes;
    char file[VFS_PATH_BYTES_MAX];
};

struct rows {
    uint32_t next;
    char key[8];
};

/* store_next_row_fn: each key is its own value */
static bool next_row(void *context, struct store_row *row)
{
    struct rows *rows = context;
    snprintf(rows->key, sizeof(rows->key), "k%04u", rows->next % 10000);
    *row = (struct store_row){bytes_of_string(rows->key), bytes_of_string(rows->key), false};
    return rows->next++ < ROWS;
}

static void open_store(struct fixture *fixture, const char *name)
{
    char why[256] = "";
    assert_int_equal(
        store_rocksdb_open(path_in(fixture->place, name), NULL, &fixture->below, why, sizeof(why)),
        0);
    assert_int_equal(write_buffer_open(&fixture->below,
                                       &(struct write_buffer_options){.row_cache_bytes = 8 << 20},
                                       &fixture->store),
                     0);
}

static void close_store(struct fixture *fixture)
{
    write_buffer_abandon(&fixture->store);
    store_rocksdb_close(&fixture->below);
}

static void begin(struct fixture *fixture, const struct place *place)
{
    *fixture = (struct fixture){.place = place};
    open_store(fixture, "maker");
    assert_int_equal(fixture->store.ops->table_make(fixture->store.store, next_row,
                                                    &(struct rows){0}, &fixture->bytes),
                     0);
    close_store(fixture);
    open_store(fixture, "taker");
    assert_int_equal(vfs_path(fixture->file, place->dir, "table"), 0);
    assert_int_equal(vfs_write_synced(vfs_system(), fixture->file, buf_view(&fixture->bytes)), 0);
}

static void end(struct fixture *fixture)
{
    close_store(fixture);
    buf_deinit(&fixture->bytes);
}

static void take(struct fixture *fixture, const char *file)
{
    const struct store_table table = {buf_view(&fixture->bytes), file};
    struct buf content = {0};
    assert_int_equal(fixture->store.ops->table_take(fixture->store.store, &table), 0);
    assert_int_equal(vfs_read_all(vfs_system(), fixture->file, SIZE_MAX / 2, &content), 0);
    assert_true(bytes_equal(buf_view(&content), table.bytes));
    assert_false(path_exists(path_in(fixture->place, "taker.table")));
    buf_deinit(&content);
}

static nlink_t names_of_file(const struct fixture *fixture)
{
    struct stat status;
    assert_int_equal(stat(fixture->file, &status), 0);
    return status.st_nlink;
}

/* `value` NULL: deletes */
static void write_row(struct fixture *fixture, const char *key, const char *value)
{
    const struct store_ops *ops = fixture->store.ops;
    struct store_batch *batch = ops->batch_create(fixture->store.store);
    if (value != NULL) {
        ops->batch_put(batch, bytes_of_string(key), bytes_of_string(value));
    } else {
        ops->batch_delete(batch, bytes_of_string(key));
    }
    assert_int_equal(ops->write(fixture->store.store, batch), 0);
    ops->batch_destroy(batch);
}

static bool has(struct fixture *fixture, const struct store_view *view, struct bytes key)
{
    struct store_value value;
    int error = fixture->store.ops->get(fixture->store.store, view, key, &value);
    assert_true(error == ERR_NOT_FOUND || (error == 0 && bytes_equal(value.bytes, key)));
    if (error == 0) {
        fixture->store.ops->value_release(fixture->store.store, &value);
    }
    return error == 0;
}

/* Of the table's rows; by gets, and as a scan does it. Both leave behind in memory what they have learnt. */
static uint32_t count_rows(struct fixture *fixture, const struct store_view *view)
{
    const struct store_ops *ops = fixture->store.ops;
    const struct store_piece piece = {bytes_of_string("k"), bytes_of_string("l"), ROWS + 1, false,
                                      BYTES_EMPTY};
    struct rows rows = {0};
    struct store_row row;
    struct buf bound = {0};
    uint32_t found = 0;
    uint32_t scanned = 0;
    while (next_row(&rows, &row)) {
        found += has(fixture, view, row.key);
    }
    assert_false(ops->shorten(fixture->store.store, view, &piece, &bound));
    struct store_iterator *iterator =
        ops->iterator_create(fixture->store.store, view, piece.from, piece.to);
    for (; ops->iterator_valid(iterator); ops->iterator_next(iterator)) {
        scanned++;
    }
    ops->iterator_destroy(iterator);
    buf_deinit(&bound);
    assert_int_equal(scanned, found);
    return found;
}

static void copy_file(void *context, const char *name)
{
    const struct fixture *fixture = context;
    char path[VFS_PATH_BYTES_MAX];
    struct buf content = {0};
    assert_int_equal(vfs_path(path, path_in(fixture->place, "taker"), name), 0);
    assert_int_equal(vfs_read_all(vfs_system(), path, SIZE_MAX / 2, &content), 0);
    assert_int_equal(
        vfs_write_atomic(vfs_system(), path_in(fixture->place, "killed"), name, buf_view(&content)),
        0);
    buf_deinit(&content);
}

/* Goes on with the files as they are now: a store that is closed would write what it has in memory. */
static void kill_store(struct fixture *fixture)
{
    assert_int_equal(vfs_make_dirs(vfs_system(), path_in(fixture->place, "killed")), 0);
    assert_int_equal(vfs_system()->list(NULL, path_in(fixture->place, "taker"), copy_file, fixture),
                     0);
    close_store(fixture);
    open_store(fixture, "killed");
}

static void test_table_on_new_ground_shares_the_file(void **state)
{
    struct fixture fixture;
    begin(&fixture, *state);
    write_row(&fixture, "a", "a");
    write_row(&fixture, "z", "z");
    take(&fixture, fixture.file);
    assert_int_equal(names_of_file(&fixture), 2);
    assert_int_equal(vfs_system()->remove(NULL, fixture.file), 0);
    kill_store(&fixture);
    assert_int_equal(count_rows(&fixture, NULL), ROWS);
    assert_true(has(&fixture, NULL, bytes_of_string("z"))); /* nobody has flushed it */
    end(&fixture);
}

static void test_rows_are_seen_where_none_were_known_to_be(void **state)
{
    struct fixture fixture;
    begin(&fixture, *state);
    assert_int_equal(count_rows(&fixture, NULL), 0);
    take(&fixture, fixture.file);
    assert_int_equal(count_rows(&fixture, NULL), ROWS);
    end(&fixture);
}

static void test_view_from_before_does_not_see_the_table(void **state)
{
    struct fixture fixture;
    begin(&fixture, *state);
    struct store_view *view = fixture.store.ops->view_open(fixture.store.store);
    take(&fixture, fixture.file);
    assert_int_equal(count_rows(&fixture, view), 0);
    assert_int_equal(count_rows(&fixture, NULL), ROWS);
    fixture.store.ops->view_close(fixture.store.store, view);
    end(&fixture);
}

static void test_table_is_newer_than_a_delete(void **state)
{
    struct fixture fixture;
    begin(&fixture, *state);
    write_row(&fixture, "k0007", "old");
    assert_int_equal(fixture.store.ops->flush(fixture.store.store), 0);
    write_row(&fixture, "k0007", NULL);
    take(&fixture, fixture.file);
    assert_int_equal(count_rows(&fixture, NULL), ROWS);
    write_row(&fixture, "k0008", NULL);
    assert_int_equal(fixture.store.ops->flush(fixture.store.store), 0);
    assert_int_equal(count_rows(&fixture, NULL), ROWS - 1);
    end(&fixture);
}

static void test_table_is_taken_again_after_a_crash_with_or_without_its_file(void **state)
{
    struct fixture fixture;
    begin(&fixture, *state);
    take(&fixture, fixture.file);
    close_store(&fixture);
    assert_int_equal(link(fixture.file, path_in(fixture.place, "taker.table")), 0);
    open_store(&fixture, "taker");
    assert_int_equal(names_of_file(&fixture), 2);
    take(&fixture, fixture.file);
    take(&fixture, NULL);
    take(&fixture, path_in(fixture.place, "gone"));
    assert_int_equal(count_rows(&fixture, NULL), ROWS);
    end(&fixture);
}

/* ---- among other writes, which RocksDB merges meanwhile ---- */

enum { SPANS = 60, ROUNDS = 150 };

struct span_rows {
    uint32_t span, next;
    char key[16];
};

static const char *key_in_span(uint32_t span, uint32_t row, char out[16])
{
    snprintf(out, 16, "s%02uk%04u", span % 100, row % 10000);
    return out;
}

static bool next_row_of_span(void *context, struct store_row *row)
{
    struct span_rows *rows = context;
    struct bytes key = bytes_of_string(key_in_span(rows->span, rows->next, rows->key));
    *row = (struct store_row){key, key, false};
    return rows->next++ < ROWS;
}

static void fill_span(struct fixture *fixture, uint32_t span)
{
    buf_clear(&fixture->bytes);
    assert_int_equal(fixture->store.ops->table_make(fixture->store.store, next_row_of_span,
                                                    &(struct span_rows){.span = span},
                                                    &fixture->bytes),
                     0);
    assert_int_equal(
        vfs_write_atomic(vfs_system(), fixture->place->dir, "table", buf_view(&fixture->bytes)), 0);
    take(fixture, fixture->file);
}

static void test_tables_among_writes_and_merges_keep_their_order(void **state)
{
    struct fixture fixture;
    struct rng rng;
    bool filled[SPANS] = {0};
    char key[16];
    begin(&fixture, *state);
    rng_init(&rng, 19);
    for (uint32_t round = 0; round < ROUNDS; round++) {
        uint32_t span = (uint32_t)rng_below(&rng, SPANS);
        write_row(&fixture, key_in_span((uint32_t)rng_below(&rng, SPANS), ROWS, key),
                  "between the spans");
        for (uint32_t i = 0; i < ROWS && filled[span]; i++) {
            write_row(&fixture, key_in_span(span, i, key), NULL);
        }
        filled[span] = !filled[span];
        if (filled[span]) {
            fill_span(&fixture, span);
        }
        for (uint32_t i = 0; i < SPANS; i++) {
            assert_int_equal(has(&fixture, NULL, bytes_of_string(key_in_span(i, round, key))),
                             filled[i]);
        }
    }
    end(&fixture);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_table_on_new_ground_shares_the_file),
        TEST(test_rows_are_seen_where_none_were_known_to_be),
        TEST(test_view_from_before_does_not_see_the_table),
        TEST(test_table_is_newer_than_a_delete),
        TEST(test_table_is_taken_again_after_a_crash_with_or_without_its_file),
        TEST(test_tables_among_writes_and_merges_keep_their_order),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
