/* The contract of struct store, by all stores: RocksDB, the one in memory that stands in for it in
 * other tests, and both below a write buffer. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/codec.h"
#include "base/rng.h"
#include "base/vfs/vfs.h"
#include "support/fake_store.h"
#include "shardkv/store/store_rocksdb_internal.h"
#include "shardkv/store/write_buffer.h"
#include "unit/base/metric_value.h"
#include "support/fake_store.h"
#include <dlfcn.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct fixture {
    bool rocksdb;
    char dir[64];
    char path[96];
    struct fake_store *fake;
    struct store below; /* a write buffer: what it is over */
    struct store store;
};

static void open_rocksdb(struct fixture *fixture)
{
    char why[512] = "";
    int error = store_rocksdb_open(fixture->path, NULL, &fixture->store, why, sizeof(why));
    assert_string_equal(why, "");
    assert_int_equal(error, 0);
}

static void put_buffer_on_top(struct fixture *fixture)
{
    /* Tables of one row, so that most of what is asked is spread over several. */
    struct write_buffer_options options = {
        .table_bytes_max = 1,
        .tables_max = 3,
        .without_thread = !fixture->rocksdb,
        .row_cache_bytes = 1024 * 1024,
    };
    fixture->below = fixture->store;
    assert_int_equal(write_buffer_open(&fixture->below, &options, &fixture->store), 0);
}

static struct fixture *make(bool rocksdb)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    fixture->rocksdb = rocksdb;
    snprintf(fixture->dir, sizeof(fixture->dir), "/tmp/shardkv-store-XXXXXX");
    assert_non_null(mkdtemp(fixture->dir));
    snprintf(fixture->path, sizeof(fixture->path), "%s/state", fixture->dir);
    if (rocksdb) {
        open_rocksdb(fixture);
    } else {
        fixture->fake = fake_store_create(vfs_system());
        fixture->store = fake_store_as_store(fixture->fake);
    }
    return fixture;
}

static int set_up_rocksdb(void **state)
{
    *state = make(true);
    return 0;
}

static int set_up_fake(void **state)
{
    *state = make(false);
    return 0;
}

static int set_up_buffered_rocksdb(void **state)
{
    *state = make(true);
    put_buffer_on_top(*state);
    return 0;
}

static int set_up_buffered_fake(void **state)
{
    *state = make(false);
    put_buffer_on_top(*state);
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    if (fixture->below.store != NULL) {
        write_buffer_close(&fixture->store);
        fixture->store = fixture->below;
    }
    if (fixture->rocksdb) {
        store_rocksdb_close(&fixture->store);
    } else {
        fake_store_destroy(fixture->fake);
    }
    const struct vfs *vfs = vfs_system();
    assert_int_equal(vfs->remove_tree(vfs->context, fixture->dir), 0);
    test_free(fixture);
    return 0;
}

/* ---- short words ---- */

static void put(struct fixture *fixture, const char *key, const char *value)
{
    const struct store *store = &fixture->store;
    struct store_batch *batch = store->ops->batch_create(store->store);
    store->ops->batch_put(batch, bytes_of_string(key), bytes_of_string(value));
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
}

/* "" when there is none. */
static const char *get(struct fixture *fixture, const struct store_view *view, const char *key)
{
    static char text[64];
    const struct store *store = &fixture->store;
    struct store_value value;
    int error = store->ops->get(store->store, view, bytes_of_string(key), &value);
    if (error == ERR_NOT_FOUND) {
        return "";
    }
    assert_int_equal(error, 0);
    assert_true(value.bytes.size < sizeof(text));
    memcpy(text, value.bytes.data, value.bytes.size);
    text[value.bytes.size] = '\0';
    store->ops->value_release(store->store, &value);
    return text;
}

/* "key=value key=value" */
static const char *tell_rows(struct fixture *fixture, struct store_iterator *iterator)
{
    static char text[256];
    const struct store *store = &fixture->store;
    text[0] = '\0';
    while (store->ops->iterator_valid(iterator)) {
        struct bytes key = store->ops->iterator_key(iterator);
        struct bytes value = store->ops->iterator_value(iterator);
        size_t used = strlen(text);
        snprintf(text + used, sizeof(text) - used, "%s%.*s=%.*s", used == 0 ? "" : " ",
                 (int)key.size, (const char *)key.data, (int)value.size, (const char *)value.data);
        store->ops->iterator_next(iterator);
    }
    assert_int_equal(store->ops->iterator_error(iterator), 0);
    store->ops->iterator_destroy(iterator);
    return text;
}

static const char *scan(struct fixture *fixture, const struct store_view *view, const char *from,
                        const char *to)
{
    return tell_rows(fixture, fixture->store.ops->iterator_create(fixture->store.store, view,
                                                                  bytes_of_string(from),
                                                                  bytes_of_string(to)));
}

static const char *scan_backward(struct fixture *fixture, const struct store_view *view,
                                 const char *from, const char *to)
{
    return tell_rows(fixture,
                     fixture->store.ops->iterator_create_backward(
                         fixture->store.store, view, bytes_of_string(from), bytes_of_string(to)));
}

/* ---- the contract ---- */

static void test_store_batch_is_atomic_ordered_and_reusable(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    struct store_batch *batch = store->ops->batch_create(store->store);
    store->ops->batch_put(batch, bytes_of_string("a"), bytes_of_string("1"));
    store->ops->batch_put(batch, bytes_of_string("b"), BYTES_EMPTY);
    store->ops->batch_put(batch, bytes_of_string("a"),
                          bytes_of_string("2")); /* the later one wins */
    store->ops->batch_put(batch, bytes_of_string("c"), bytes_of_string("3"));
    store->ops->batch_delete(batch, bytes_of_string("c"));
    assert_string_equal(scan(fixture, NULL, "", ""), "");
    assert_int_equal(store->ops->write(store->store, batch), 0);
    assert_string_equal(scan(fixture, NULL, "", ""), "a=2 b=");
    store->ops->batch_put(batch, bytes_of_string("d"),
                          bytes_of_string("4")); /* empty again after write */
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
    assert_string_equal(scan(fixture, NULL, "", ""), "a=2 b= d=4");
    assert_string_equal(get(fixture, NULL, "d"), "4");
    assert_string_equal(get(fixture, NULL, "c"), "");
}

static void test_store_iterator_keeps_to_its_range(void **state)
{
    struct fixture *fixture = *state;
    put(fixture, "b", "1");
    put(fixture, "ba", "2");
    put(fixture, "c", "3");
    put(fixture, "cc", "4");
    assert_string_equal(scan(fixture, NULL, "b", "c"), "b=1 ba=2");
    assert_string_equal(scan(fixture, NULL, "ba", ""), "ba=2 c=3 cc=4");
    assert_string_equal(scan(fixture, NULL, "d", ""), "");
    assert_string_equal(scan(fixture, NULL, "c", "c"), "");
}

static void test_store_backward_iterator_gives_the_same_rows_from_the_last(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    assert_string_equal(scan_backward(fixture, NULL, "", ""), "");
    put(fixture, "b", "1");
    put(fixture, "ba", "2");
    assert_int_equal(store->ops->flush(store->store), 0); /* some on the disk, some in memory */
    put(fixture, "c", "3");
    put(fixture, "ba", "newer");
    put(fixture, "cc", "4");
    assert_string_equal(scan_backward(fixture, NULL, "", ""), "cc=4 c=3 ba=newer b=1");
    assert_string_equal(scan_backward(fixture, NULL, "b", "c"), "ba=newer b=1");
    assert_string_equal(scan_backward(fixture, NULL, "ba", ""), "cc=4 c=3 ba=newer");
    assert_string_equal(scan_backward(fixture, NULL, "", "b"), "");
    assert_string_equal(scan_backward(fixture, NULL, "d", ""), "");
    assert_string_equal(scan_backward(fixture, NULL, "c", "c"), "");
    struct store_view *view = store->ops->view_open(store->store);
    const struct store_row gone = {.key = bytes_of_string("c"), .deleted = true};
    const struct store_row *const rows[] = {&gone};
    assert_int_equal(store->ops->write_rows(store->store, rows, 1), 0);
    assert_string_equal(scan_backward(fixture, NULL, "b", ""), "cc=4 ba=newer b=1");
    assert_string_equal(scan_backward(fixture, view, "b", ""), "cc=4 c=3 ba=newer b=1");
    store->ops->view_close(store->store, view);
}

static void test_store_view_shows_its_moment(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    put(fixture, "a", "old");
    struct store_view *view = store->ops->view_open(store->store);
    put(fixture, "a", "new");
    put(fixture, "b", "new");
    assert_string_equal(get(fixture, view, "a"), "old");
    assert_string_equal(get(fixture, view, "b"), "");
    assert_string_equal(scan(fixture, view, "", ""), "a=old");
    assert_int_equal(store->ops->flush(store->store), 0);
    assert_string_equal(get(fixture, view, "a"), "old");
    store->ops->view_close(store->store, view);
    assert_string_equal(scan(fixture, NULL, "", ""), "a=new b=new");
}

static void test_store_value_stays_while_it_is_pinned(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    put(fixture, "a", "old");
    struct store_value value;
    assert_int_equal(store->ops->get(store->store, NULL, bytes_of_string("a"), &value), 0);
    put(fixture, "a", "new");
    assert_memory_equal(value.bytes.data, "old", 3);
    store->ops->value_release(store->store, &value);
    assert_string_equal(get(fixture, NULL, "a"), "new");
}

static void checkpoint_path(struct fixture *fixture, char out[96])
{
    snprintf(out, 96, "%s/checkpoint", fixture->dir);
}

static void test_store_replace_takes_the_checkpoint_and_uses_it_up(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    char path[96];
    checkpoint_path(fixture, path);
    put(fixture, "a", "kept");
    assert_int_equal(store->ops->checkpoint(store->store, path), 0);
    put(fixture, "a", "gone");
    put(fixture, "b", "gone");
    assert_int_equal(store->ops->replace(store->store, path), 0);
    assert_string_equal(get(fixture, NULL, "a"), "kept");
    assert_string_equal(get(fixture, NULL, "b"), "");
    assert_string_equal(scan(fixture, NULL, "", ""), "a=kept");
    put(fixture, "c", "after");
    assert_string_equal(scan(fixture, NULL, "", ""), "a=kept c=after");
    bool there = true;
    const struct vfs *vfs = vfs_system();
    assert_int_equal(vfs->exists(vfs->context, path, &there), 0);
    assert_false(there);
    assert_true(store->ops->replace(store->store, path) !=
                0); /* nothing there: the store stays as it is */
    assert_string_equal(scan(fixture, NULL, "", ""), "a=kept c=after");
}

static void expect_head(const struct store *store, const char *text)
{
    struct store_value head;
    assert_int_equal(store->ops->flush(store->store), 0);
    assert_int_equal(store_get_head(store, bytes_of_string("a"), &head), 0);
    assert_int_equal(head.bytes.size + head.omitted_bytes, strlen(text));
    assert_memory_equal(head.bytes.data, text, head.bytes.size);
    store->ops->value_release(store->store, &head);
}

static void test_store_head_follows_writes_and_replace(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    static char large[64 * 1024];
    char path[96];
    checkpoint_path(fixture, path);
    put(fixture, "a", memset(large, 'x', sizeof(large) - 1));
    expect_head(store, large);
    put(fixture, "a", "small");
    expect_head(store, "small");
    assert_int_equal(store->ops->checkpoint(store->store, path), 0);
    put(fixture, "a", large + 1);
    expect_head(store, large + 1);
    assert_int_equal(store->ops->replace(store->store, path), 0);
    expect_head(store, "small");
}

static void test_store_rows_are_written_at_once(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    put(fixture, "a", "old");
    put(fixture, "b", "old");
    put(fixture, "d", "old");
    const struct store_row rows[] = {
        {.key = bytes_of_string("a"), .value = bytes_of_string("new")},
        {.key = bytes_of_string("b"), .deleted = true},
        {.key = bytes_of_string("c"), .value = BYTES_EMPTY},
    };
    const struct store_row *const sorted[] = {&rows[0], &rows[1], &rows[2]};
    assert_int_equal(store->ops->write_rows(store->store, sorted, 3), 0);
    assert_string_equal(scan(fixture, NULL, "", ""), "a=new c= d=old");
    put(fixture, "a", "newest");
    assert_string_equal(scan(fixture, NULL, "", ""), "a=newest c= d=old");
}

enum { MANY_ROWS = 20000 };

/* So many that RocksDB takes them as a table of their own: every second one is deleted, the others
 * tell `round`. */
static void write_many_rows(const struct store *store, uint32_t round)
{
    static char keys[MANY_ROWS][16];
    static struct store_row rows[MANY_ROWS];
    static const struct store_row *sorted[MANY_ROWS];
    char value[16];
    snprintf(value, sizeof(value), "after %u", round);
    for (uint32_t i = 0; i < MANY_ROWS; i++) {
        snprintf(keys[i], sizeof(keys[i]), "row%05u", i);
        rows[i] = (struct store_row){.key = bytes_of_string(keys[i]), .deleted = i % 2 == 0};
        rows[i].value = rows[i].deleted ? BYTES_EMPTY : bytes_of_string(value);
        sorted[i] = &rows[i];
    }
    assert_int_equal(store->ops->write_rows(store->store, sorted, MANY_ROWS), 0);
}

/* Over rows that lie in a memtable and in tables, and under a view. */
static void test_store_many_rows_are_written_at_once(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    put(fixture, "row00001", "before");
    assert_int_equal(store->ops->flush(store->store), 0);
    put(fixture, "row00002", "before");
    struct store_view *view = store->ops->view_open(store->store);
    write_many_rows(store, 1);
    assert_string_equal(get(fixture, NULL, "row00001"), "after 1");
    assert_string_equal(get(fixture, NULL, "row00002"), "");
    assert_string_equal(get(fixture, NULL, "row19999"), "after 1");
    assert_string_equal(scan(fixture, NULL, "row19996", ""), "row19997=after 1 row19999=after 1");
    assert_string_equal(scan(fixture, view, "", ""), "row00001=before row00002=before");
    store->ops->view_close(store->store, view);
    put(fixture, "row00001", "last");
    assert_string_equal(get(fixture, NULL, "row00001"), "last");
}

enum { LARGE_ROWS = 200, LARGE_BYTES = 3 * STORE_LARGE_VALUE_BYTES };

/* Each value is noise of its own, as what repeats itself would shrink. */
static void fill_noise(uint8_t *value, uint32_t seed)
{
    struct rng rng;
    rng_init(&rng, seed + 1);
    for (size_t i = 0; i < LARGE_BYTES; i += sizeof(uint64_t)) {
        store_u64(value + i, rng_next(&rng));
    }
}

/* Row i has the noise of i + `seed`. */
static void write_large_rows(const struct store *store, uint32_t seed)
{
    static char keys[LARGE_ROWS][16];
    static uint8_t values[LARGE_ROWS][LARGE_BYTES];
    static struct store_row rows[LARGE_ROWS];
    static const struct store_row *sorted[LARGE_ROWS];
    for (uint32_t i = 0; i < LARGE_ROWS; i++) {
        snprintf(keys[i], sizeof(keys[i]), "row%05u", i);
        fill_noise(values[i], i + seed);
        rows[i] = (struct store_row){.key = bytes_of_string(keys[i]),
                                     .value = bytes_of(values[i], LARGE_BYTES)};
        sorted[i] = &rows[i];
    }
    assert_int_equal(store->ops->write_rows(store->store, sorted, LARGE_ROWS), 0);
}

/* `number` names it and is its noise. */
static void write_large_row(const struct store *store, uint32_t number)
{
    static uint8_t value[LARGE_BYTES];
    char key[16];
    snprintf(key, sizeof(key), "once%05u", number);
    fill_noise(value, number);
    const struct store_row row = {.key = bytes_of_string(key),
                                  .value = bytes_of(value, LARGE_BYTES)};
    assert_int_equal(
        store->ops->write_rows(store->store, (const struct store_row *const[]){&row}, 1), 0);
}

static void expect_large_rows(const struct store *store, uint32_t seed)
{
    static uint8_t wanted[LARGE_BYTES];
    struct store_iterator *iterator = store->ops->iterator_create(
        store->store, NULL, bytes_of_string("row"), bytes_of_string("rox"));
    for (uint32_t i = 0; i < LARGE_ROWS; i++, store->ops->iterator_next(iterator)) {
        assert_true(store->ops->iterator_valid(iterator));
        fill_noise(wanted, i + seed);
        assert_true(
            bytes_equal(store->ops->iterator_value(iterator), bytes_of(wanted, LARGE_BYTES)));
        struct store_value value;
        assert_int_equal(
            store->ops->get(store->store, NULL, store->ops->iterator_key(iterator), &value), 0);
        assert_true(bytes_equal(value.bytes, bytes_of(wanted, LARGE_BYTES)));
        store->ops->value_release(store->store, &value);
    }
    assert_false(store->ops->iterator_valid(iterator));
    store->ops->iterator_destroy(iterator);
}

static void test_store_large_rows_are_written_and_measured(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    for (uint32_t round = 0; round < 3; round++) {
        write_large_rows(store, round);
        expect_large_rows(store, round);
        put(fixture, "a", "small");
    }
    assert_int_equal(store->ops->flush(store->store), 0);
    expect_large_rows(store, 2);
    uint64_t bytes =
        store->ops->approximate_bytes(store->store, bytes_of_string("row"), bytes_of_string("rox"));
    assert_true(bytes > LARGE_ROWS * LARGE_BYTES / 2);
}

static void test_store_sizes_are_told(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    for (int i = 0; i < 1000; i++) {
        char key[16];
        snprintf(key, sizeof(key), "key%04d", i);
        put(fixture, key, "some value that is not short");
    }
    assert_int_equal(store->ops->flush(store->store), 0);
    assert_true(store->ops->approximate_bytes(store->store, bytes_of_string("key"),
                                              bytes_of_string("kez")) > 1000);
}

/* ---- RocksDB alone: what survives ---- */

static void test_store_rocksdb_flushed_rows_survive_reopening(void **state)
{
    struct fixture *fixture = *state;
    put(fixture, "a", "1");
    assert_int_equal(fixture->store.ops->flush(fixture->store.store), 0);
    store_rocksdb_close(&fixture->store);
    open_rocksdb(fixture);
    assert_string_equal(scan(fixture, NULL, "", ""), "a=1");
}

static void test_store_rocksdb_opened_twice_is_refused_with_the_path(void **state)
{
    struct fixture *fixture = *state;
    struct store second;
    char why[512] = "";
    assert_true(store_rocksdb_open(fixture->path, NULL, &second, why, sizeof(why)) != 0);
    assert_non_null(strstr(why, fixture->path));
}

static void rename_dir(const char *from, const char *to)
{
    const struct vfs *vfs = vfs_system();
    assert_int_equal(vfs->rename(vfs->context, from, to), 0);
}

static void test_store_rocksdb_crash_within_replace_leaves_one_of_the_two_whole(void **state)
{
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    const struct vfs *vfs = vfs_system();
    char staged[96];
    char old[128];
    checkpoint_path(fixture, staged);
    snprintf(old, sizeof(old), "%s.old", fixture->path);
    put(fixture, "a", "new");
    assert_int_equal(store->ops->checkpoint(store->store, staged), 0);
    put(fixture, "a", "old");
    assert_int_equal(store->ops->flush(store->store), 0);
    store_rocksdb_close(&fixture->store);
    /* After the first rename: the old one comes back, and replacing again finishes the job. */
    rename_dir(fixture->path, old);
    open_rocksdb(fixture);
    assert_string_equal(get(fixture, NULL, "a"), "old");
    store_rocksdb_close(&fixture->store);
    /* After the second one: the new one holds, the old one is removed. */
    rename_dir(fixture->path, old);
    rename_dir(staged, fixture->path);
    open_rocksdb(fixture);
    assert_string_equal(get(fixture, NULL, "a"), "new");
    bool there = true;
    assert_int_equal(vfs->exists(vfs->context, old, &there), 0);
    assert_false(there);
}

static void test_store_rocksdb_damaged_files_are_refused_with_the_reason(void **state)
{
    struct fixture *fixture = *state;
    put(fixture, "a", "1");
    assert_int_equal(fixture->store.ops->flush(fixture->store.store), 0);
    store_rocksdb_close(&fixture->store);
    char path[128];
    snprintf(path, sizeof(path), "%s/CURRENT", fixture->path);
    FILE *file = fopen(path, "w");
    assert_non_null(file);
    fprintf(file, "MANIFEST-999999\n");
    fclose(file);
    char why[512] = "";
    assert_true(store_rocksdb_open(fixture->path, NULL, &fixture->store, why, sizeof(why)) != 0);
    assert_non_null(strstr(why, "MANIFEST-999999"));
    fixture->rocksdb = true;
    assert_null(fixture->store.store); /* closing it again is harmless */
}

static uint64_t count_of(const char *dir, const char *command)
{
    char shell[256];
    snprintf(shell, sizeof(shell), "cd %s && %s", dir, command);
    FILE *out = popen(shell, "r");
    unsigned long long count = 0;
    assert_non_null(out);
    assert_int_equal(fscanf(out, "%llu", &count), 1);
    assert_int_equal(pclose(out), 0);
    return count;
}

/* Values that nobody writes again are left where they are, whatever is merged; of those that are
 * written again and again the files do not pile up. */
static void test_store_rocksdb_large_values_are_rewritten_for_their_garbage_only(void **state)
{
    enum { STILL_ROWS = 20, SMALL_TABLES = 40, OVERWRITES = 60 };
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    const char *names = "ls *.blob | cksum | cut -d ' ' -f 1";
    for (uint32_t i = 0; i < STILL_ROWS; i++) { /* a file each */
        write_large_row(store, i);
        assert_int_equal(store->ops->flush(store->store), 0);
    }
    uint64_t before = count_of(fixture->path, names);
    for (uint32_t i = 0; i < SMALL_TABLES; i++) {
        put(fixture, "a", "small"); /* on either side, so that it is merged with them */
        put(fixture, "z", "small");
        assert_int_equal(store->ops->flush(store->store), 0);
    }
    for (uint32_t i = 0; count_of(fixture->path, "ls *.sst | wc -l") > SMALL_TABLES / 2; i++) {
        assert_true(i < 3000); /* until they were merged: 30 seconds */
        usleep(10000);
    }
    assert_int_equal(count_of(fixture->path, names), before);
    for (uint32_t i = 1; i <= OVERWRITES; i++) {
        write_large_rows(store, i);
        write_large_row(store, 100 + i); /* of each file one value stays good */
        assert_int_equal(store->ops->flush(store->store), 0);
    }
    /* Garbage goes with merges, which come with what is written on. */
    uint64_t most = 10ull * LARGE_ROWS * LARGE_BYTES / 1024;
    for (uint32_t i = 0; count_of(fixture->path, "du -k -c *.blob | tail -n 1") > most; i++) {
        assert_true(i < 200);
        write_large_row(store, 999);
        assert_int_equal(store->ops->flush(store->store), 0);
    }
    expect_large_rows(store, OVERWRITES);
}

/* While merges do not keep up, rows come by the way on which RocksDB can slow the writer down. */
static void test_store_rocksdb_tables_that_wait_to_be_merged_are_bounded(void **state)
{
    struct fixture *fixture = *state;
    struct store_rocksdb *db = fixture->store.store;
    char *message = NULL;
    rocksdb_set_options(db->db, 1, (const char *const[]){"disable_auto_compactions"},
                        (const char *const[]){"true"}, &message);
    assert_null(message);
    for (uint32_t i = 0; i < STORE__INGEST_LEVEL0_MAX * 2; i++) {
        write_many_rows(&fixture->store, i);
    }
    /* The first table overlaps none and goes right to the bottom; from one more than the bound on,
     * rows go through the memtable. */
    assert_int_equal(count_of(fixture->path, "ls *.sst | wc -l"), STORE__INGEST_LEVEL0_MAX + 2);
    assert_string_equal(get(fixture, NULL, "row00001"), "after 31");
}

static void test_store_rocksdb_few_bytes_get_no_table_of_their_own(void **state)
{
    struct fixture *fixture = *state;
    const struct store_rocksdb_options options = {.table_bytes_min = 8 * 1024 * 1024};
    char why[512];
    store_rocksdb_close(&fixture->store);
    assert_int_equal(store_rocksdb_open(fixture->path, &options, &fixture->store, why, sizeof(why)),
                     0);
    uint64_t before = count_of(fixture->path, "ls | grep '[.]sst$' | wc -l");
    for (uint32_t i = 0; i < 4; i++) {
        write_many_rows(&fixture->store, i);
    }
    assert_int_equal(fixture->store.ops->flush(fixture->store.store), 0);
    assert_int_equal(count_of(fixture->path, "ls *.sst | wc -l"), before + 1);
    assert_string_equal(get(fixture, NULL, "row00001"), "after 3");
}

/* As a shard's copy brings them: the next rows in order, between two that come with every write. */
static void write_piece(const struct store *store, uint32_t piece)
{
    static char keys[MANY_ROWS][16];
    static struct store_row rows[MANY_ROWS];
    static const struct store_row *sorted[MANY_ROWS];
    char value[16];
    snprintf(value, sizeof(value), "piece %u", piece);
    for (uint32_t i = 0; i < MANY_ROWS; i++) {
        snprintf(keys[i], sizeof(keys[i]), "row%02u-%05u", piece % 100, i);
        const char *key = i == 0 ? "a" : i == MANY_ROWS - 1 ? "z" : keys[i];
        rows[i] = (struct store_row){.key = bytes_of_string(key), .value = bytes_of_string(value)};
        sorted[i] = &rows[i];
    }
    assert_int_equal(store->ops->write_rows(store->store, sorted, MANY_ROWS), 0);
}

/* Those that lie at the bottom, where no merge has to take them any more. */
static uint64_t rows_at_the_bottom(const struct store_rocksdb *db)
{
    const rocksdb_livefiles_t *tables = rocksdb_livefiles(db->db);
    uint64_t rows = 0;
    for (int i = 0; i < rocksdb_livefiles_count(tables); i++) {
        rows += rocksdb_livefiles_level(tables, i) == 6 ? rocksdb_livefiles_entries(tables, i) : 0;
    }
    rocksdb_livefiles_destroy(tables);
    return rows;
}

static void test_store_rocksdb_new_ground_needs_no_merge(void **state)
{
    enum { PIECES = 4 };
    struct fixture *fixture = *state;
    const struct store *store = &fixture->store;
    for (uint32_t i = 0; i < PIECES - 1; i++) {
        write_piece(store, i);
    }
    assert_true(rows_at_the_bottom(store->store) >= (PIECES - 1) * (MANY_ROWS - 2));
    uint64_t tables = count_of(fixture->path, "ls *.sst | wc -l");
    write_piece(store,
                2); /* no new ground: one table, or level 0 would be full three times as soon */
    assert_int_equal(count_of(fixture->path, "ls *.sst | wc -l"), tables + 1);
    struct store_view *view = store->ops->view_open(store->store);
    write_piece(store, PIECES - 1);
    assert_string_equal(scan(fixture, view, "row02-19998", ""), "row02-19998=piece 2 z=piece 2");
    assert_string_equal(scan(fixture, NULL, "row03-19998", ""), "row03-19998=piece 3 z=piece 3");
    assert_string_equal(scan(fixture, NULL, "", "row00-00002"), "a=piece 3 row00-00001=piece 0");
    store->ops->view_close(store->store, view);
    assert_int_equal(count_of(fixture->dir, "ls | wc -l"), 1);
}

/* What survives a crash is a prefix of what was written, also when a table overlaps nothing of the memtable. */
static void test_store_rocksdb_new_ground_is_not_durable_before_older_rows(void **state)
{
    struct fixture *fixture = *state;
    put(fixture, "older", "row");
    write_piece(&fixture->store, 0);
    assert_int_equal(store__property(fixture->store.store, "rocksdb.num-entries-active-mem-table"),
                     0);
    assert_int_equal(store__property(fixture->store.store, "rocksdb.num-entries-imm-mem-tables"),
                     0);
}

static uint64_t merge_rests(void)
{
    return metric_value("shardkv_store_merge_rests_total");
}

static atomic_bool is_scanned;
static const struct store *scanned_store;

/* Wraps RocksDB's function, which a compaction calls at its start, to run scans after that. */
rocksdb_compactionfilter_t *rocksdb_compactionfilter_create(
    void *state, void (*destructor)(void *),
    unsigned char (*filter)(void *, int, const char *, size_t, const char *, size_t, char **,
                            size_t *, unsigned char *),
    const char *(*name)(void *))
{
    __typeof__(rocksdb_compactionfilter_create) *real;
    void *symbol = dlsym(RTLD_NEXT, __func__);
    memcpy(&real, &symbol, sizeof(real));
    for (int i = 0; i < 500 && is_scanned; i++) {
        const struct store_ops *ops = scanned_store->ops;
        ops->iterator_destroy(
            ops->iterator_create(scanned_store->store, NULL, bytes_of_string("z"), BYTES_EMPTY));
    }
    return real(state, destructor, filter, name);
}

/* Whether a merge of so many new tables rests. */
static bool rests(struct fixture *fixture, uint32_t tables, bool used)
{
    static char value[STORE_LARGE_VALUE_BYTES / 2];
    struct store_rocksdb *db = fixture->store.store;
    uint64_t before = merge_rests();
    memset(value, 'v', sizeof(value) - 1);
    for (char key[] = "row1!"; key[4] <= '~'; key[4]++) { /* enough to rest after */
        put(fixture, key, value);
    }
    for (uint32_t i = tables; i > 0; i--) {
        write_many_rows(&fixture->store, i);
    }
    if (used) {
        fixture->store.ops->note_use(db);
    }
    rocksdb_compact_range(db->db, NULL, 0, NULL, 0);
    assert_string_equal(scan(fixture, NULL, "row19996", "row1:"),
                        "row19997=after 1 row19999=after 1");
    return merge_rests() > before;
}

static void test_store_rocksdb_merges_rest_for_programs_until_they_fall_behind(void **state)
{
    struct fixture *fixture = *state;
    struct store_rocksdb *db = fixture->store.store;
    char *message = NULL;
    rocksdb_set_options(db->db, 1, (const char *const[]){"disable_auto_compactions"},
                        (const char *const[]){"true"}, &message);
    assert_null(message);
    assert_false(rests(fixture, 2, false));
    assert_true(rests(fixture, 2, true));
    scanned_store = &fixture->store;
    is_scanned = true;
    assert_false(rests(fixture, 2, true));
    is_scanned = false;
    assert_false(rests(fixture, STORE__INGEST_LEVEL0_MAX - 2, true));
}

/* The files of a copy are the store's own: what is wrong with one must be found before it travels. */
static void change_a_byte(const char *dir, const char *ending)
{
    char shell[256];
    snprintf(shell, sizeof(shell),
             "printf X | dd of=$(ls %s/*.%s | head -n 1) bs=1 seek=100 conv=notrunc status=none",
             dir, ending);
    assert_int_equal(system(shell), 0);
}

/* What the store holds, copied: good, and found out once a file with this ending is not. */
static void expect_damage_found(struct fixture *fixture, const char *ending)
{
    const struct store *store = &fixture->store;
    const struct vfs *vfs = vfs_system();
    atomic_bool stop = false;
    char path[96];
    checkpoint_path(fixture, path);
    assert_int_equal(store->ops->checkpoint(store->store, path), 0);
    assert_true(strlen(scan(fixture, NULL, "", "")) > 0);
    assert_int_equal(store->ops->check_copy(store->store, path, &stop), 0);
    change_a_byte(path, ending);
    assert_int_equal(store->ops->check_copy(store->store, path, &stop), ERR_CORRUPT);
    assert_int_equal(vfs->remove_tree(vfs->context, path), 0);
}

static void test_store_rocksdb_copy_with_a_changed_large_value_is_found(void **state)
{
    write_large_rows(&((struct fixture *)*state)->store, 0);
    expect_damage_found(*state, "blob");
}

/* Rows that are in the cache are good; the file that a copy shares with the store is not. */
static void test_store_rocksdb_copy_with_a_changed_block_is_found_past_the_cache(void **state)
{
    for (int i = 0; i < 200; i++) {
        char key[16], value[200];
        snprintf(key, sizeof(key), "key-%d", i);
        snprintf(value, sizeof(value), "%0150d", i);
        put(*state, key, value);
    }
    expect_damage_found(*state, "sst");
}

/* ---- the one in memory: what does not ---- */

static void test_store_fake_crash_keeps_a_prefix_of_the_batches(void **state)
{
    struct fixture *fixture = *state;
    put(fixture, "a", "1");
    assert_int_equal(fixture->store.ops->flush(fixture->store.store), 0);
    put(fixture, "a", "2");
    put(fixture, "b", "3");
    put(fixture, "c", "4");
    assert_int_equal(fake_store_unflushed(fixture->fake), 3);
    fake_store_crash(fixture->fake, 2);
    assert_string_equal(scan(fixture, NULL, "", ""), "a=2 b=3");
    put(fixture, "d", "5");
    fake_store_crash(fixture->fake, 0);
    assert_string_equal(scan(fixture, NULL, "", ""), "a=2 b=3");
}

int main(void)
{
#define ALL(name)                                                                                  \
    cmocka_unit_test_setup_teardown(name, set_up_fake, tear_down),                                 \
        cmocka_unit_test_setup_teardown(name, set_up_rocksdb, tear_down),                          \
        cmocka_unit_test_setup_teardown(name, set_up_buffered_fake, tear_down),                    \
        cmocka_unit_test_setup_teardown(name, set_up_buffered_rocksdb, tear_down)
#define ROCKSDB(name) cmocka_unit_test_setup_teardown(name, set_up_rocksdb, tear_down)
    const struct CMUnitTest tests[] = {
        ALL(test_store_batch_is_atomic_ordered_and_reusable),
        ALL(test_store_iterator_keeps_to_its_range),
        ALL(test_store_backward_iterator_gives_the_same_rows_from_the_last),
        ALL(test_store_view_shows_its_moment),
        ALL(test_store_value_stays_while_it_is_pinned),
        ALL(test_store_replace_takes_the_checkpoint_and_uses_it_up),
        ALL(test_store_head_follows_writes_and_replace),
        ALL(test_store_rows_are_written_at_once),
        ALL(test_store_many_rows_are_written_at_once),
        ALL(test_store_large_rows_are_written_and_measured),
        ALL(test_store_sizes_are_told),
        ROCKSDB(test_store_rocksdb_flushed_rows_survive_reopening),
        ROCKSDB(test_store_rocksdb_opened_twice_is_refused_with_the_path),
        ROCKSDB(test_store_rocksdb_crash_within_replace_leaves_one_of_the_two_whole),
        ROCKSDB(test_store_rocksdb_damaged_files_are_refused_with_the_reason),
        ROCKSDB(test_store_rocksdb_large_values_are_rewritten_for_their_garbage_only),
        ROCKSDB(test_store_rocksdb_tables_that_wait_to_be_merged_are_bounded),
        ROCKSDB(test_store_rocksdb_few_bytes_get_no_table_of_their_own),
        ROCKSDB(test_store_rocksdb_new_ground_needs_no_merge),
        ROCKSDB(test_store_rocksdb_new_ground_is_not_durable_before_older_rows),
        ROCKSDB(test_store_rocksdb_merges_rest_for_programs_until_they_fall_behind),
        ROCKSDB(test_store_rocksdb_copy_with_a_changed_large_value_is_found),
        ROCKSDB(test_store_rocksdb_copy_with_a_changed_block_is_found_past_the_cache),
        cmocka_unit_test_setup_teardown(test_store_fake_crash_keeps_a_prefix_of_the_batches,
                                        set_up_fake, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
