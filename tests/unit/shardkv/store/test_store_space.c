/* Garbage estimates, passes and writes on a small disk, with the real RocksDB. The disk is the
 * store's directory with a capacity that the test sets. */
#include "unit/base/vfs_test.h"

#include "base/clock.h"
#include "base/rng.h"
#include "base/threads/thread.h"
#include "shardkv/store/space/store_skips.h"
#include "shardkv/store/space/store_space.h"
#include "shardkv/store/store_rocksdb_internal.h"
#include "unit/shardkv/store/call_real.h"

#include <dirent.h>
#include <rocksdb/c.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#define MB UINT64_C(1000000)
enum { SMALL = 2000, LARGE = 20000, DELETED = 0 };

static char dir[VFS_PATH_BYTES_MAX];
static _Atomic uint64_t capacity_bytes;
static _Atomic uint64_t foreign_bytes; /* used by other processes */
static _Atomic uint64_t check_count;
static atomic_bool overflowed;
static _Atomic uint64_t peak_bytes;
static uint32_t compaction_threads;
static uint64_t memtable_bytes;
static size_t first_key;

static uint64_t used_bytes(void)
{
    uint64_t bytes = 0;
    DIR *files = opendir(dir);
    for (struct dirent *file; files != NULL && (file = readdir(files)) != NULL;) {
        struct stat status;
        bytes +=
            /* NOLINTNEXTLINE(clang-analyzer-unix.StdCLibraryFunctions): dirfd() cannot fail */
            fstatat(dirfd(files), file->d_name, &status, 0) == 0 ? (uint64_t)status.st_size : 0;
    }
    if (files != NULL) {
        closedir(files);
    }
    return bytes;
}

/* NOLINTNEXTLINE(readability-inconsistent-declaration-parameter-name): replaces libc's */
int statvfs(const char *path, struct statvfs *out)
{
    (void)path;
    uint64_t capacity = capacity_bytes;
    uint64_t used = used_bytes() + foreign_bytes;
    if (used > peak_bytes) {
        peak_bytes = used;
    }
    if (used > capacity) {
        overflowed = true;
    }
    *out = (struct statvfs){.f_bsize = 1,
                            .f_frsize = 1,
                            .f_blocks = capacity,
                            .f_bavail = used < capacity ? capacity - used : 0};
    check_count++;
    return 0;
}

static uint64_t whole_reserve(uint64_t reserve_bytes, uint64_t disk_bytes)
{
    (void)disk_bytes;
    return reserve_bytes;
}

static struct store open_store(const struct place *place)
{
    const struct store_rocksdb_options options = {.tracks_garbage = true,
                                                  .memtable_bytes = memtable_bytes,
                                                  .reserve_bytes = MB,
                                                  .reserve = whole_reserve,
                                                  .compaction_threads = compaction_threads};
    char why[256];
    struct store store;
    capacity_bytes = 1000000 * MB;
    overflowed = false;
    snprintf(dir, sizeof(dir), "%s", path_in(place, "state"));
    assert_int_equal(store_rocksdb_open(dir, &options, &store, why, sizeof(why)), 0);
    return store;
}

/* Writes or deletes every `step`-th of `count` keys from `first_key` on, and flushes. */
static int write_rows(const struct store *store, size_t count, size_t step, size_t value_bytes)
{
    enum { KEY_BYTES = 8 };
    size_t row_bytes = KEY_BYTES + value_bytes;
    count /= step;
    uint8_t *bytes = mem_alloc(count * row_bytes);
    struct store_row *rows = mem_calloc(count, sizeof(*rows));
    const struct store_row **sorted = mem_calloc(count, sizeof(void *));
    struct rng rng;
    rng_init(&rng, 1);
    for (size_t i = 0; i < count * row_bytes; i++) {
        bytes[i] = (uint8_t)rng_next(&rng);
    }
    for (size_t i = 0; i < count; i++) {
        uint8_t *key = bytes + i * row_bytes;
        snprintf((char *)key, KEY_BYTES, "d%06zu", (first_key + i * step) % 1000000);
        rows[i] =
            (struct store_row){bytes_of(key, KEY_BYTES), bytes_of(key + KEY_BYTES, value_bytes),
                               value_bytes == DELETED};
        sorted[i] = &rows[i];
    }
    int error = store->ops->write_rows(store->store, sorted, count);
    free(sorted);
    free(rows);
    free(bytes);
    return error != 0 ? error : store->ops->flush(store->store);
}

static size_t count_rows(const struct store *store, const struct store_view *view)
{
    size_t count = 0;
    struct store_iterator *iterator =
        store->ops->iterator_create(store->store, view, BYTES_EMPTY, BYTES_EMPTY);
    for (; store->ops->iterator_valid(iterator); store->ops->iterator_next(iterator)) {
        count++;
    }
    assert_int_equal(store->ops->iterator_error(iterator), 0);
    store->ops->iterator_destroy(iterator);
    return count;
}

static struct store_space poll_space(const struct store *store)
{
    struct store_space space;
    store_space_poll(store, &space);
    return space;
}

static void test_inserts_are_no_garbage_but_overwrites_are_also_after_reopening(void **state)
{
    struct store store = open_store(*state);
    (void)poll_space(&store);
    assert_int_equal(write_rows(&store, 2000, 1, SMALL), 0);
    assert_int_equal(poll_space(&store).garbage_bytes, 0);
    assert_int_equal(write_rows(&store, 2000, 2, 1), 0);
    assert_in_range(poll_space(&store).garbage_bytes, 2 * MB, 21 * MB / 10);
    store_rocksdb_close(&store);
    store = open_store(*state);
    assert_in_range(poll_space(&store).garbage_bytes, 2 * MB, 5 * MB);
    assert_int_equal(store_space_compact(&store, false), 0);
    assert_in_range(poll_space(&store).file_bytes, 2 * MB, 22 * MB / 10);
    assert_int_equal(poll_space(&store).garbage_bytes, 0);
    store_rocksdb_close(&store);
}

static void test_a_pass_rewrites_blob_files_a_few_at_a_time(void **state)
{
    memtable_bytes = 2 * MB;
    struct store store = open_store(*state);
    memtable_bytes = 0;
    for (first_key = 0; first_key < 4000; first_key += 100) {
        assert_int_equal(write_rows(&store, 100, 1, LARGE), 0);
    }
    first_key = 0;
    assert_int_equal(write_rows(&store, 4000, 5, DELETED), 0);
    peak_bytes = 0;
    assert_int_equal(store_space_compact(&store, true), 0);
    assert_in_range(peak_bytes, 80 * MB, 110 * MB);
    assert_in_range(poll_space(&store).file_bytes, 64 * MB, 65 * MB);
    assert_int_equal(count_rows(&store, NULL), 3200);
    store_rocksdb_close(&store);
}

static void test_pinned_garbage_counts_again_when_the_snapshot_ends(void **state)
{
    struct store store = open_store(*state);
    assert_int_equal(write_rows(&store, 200, 1, LARGE), 0);
    struct store_view *view = store.ops->view_open(store.store);
    assert_int_equal(write_rows(&store, 200, 2, 1), 0);
    assert_int_equal(store_space_compact(&store, false), 0);
    assert_true(poll_space(&store).pinned);
    assert_int_equal(poll_space(&store).garbage_bytes, 0);
    assert_in_range(poll_space(&store).file_bytes, 4 * MB, 5 * MB);
    assert_int_equal(count_rows(&store, view), 200);
    store.ops->view_close(store.store, view);
    assert_in_range(poll_space(&store).garbage_bytes, 2 * MB, 5 * MB);
    assert_int_equal(store_space_compact(&store, false), 0);
    assert_false(poll_space(&store).pinned);
    assert_in_range(poll_space(&store).file_bytes, 2 * MB, 22 * MB / 10);
    store_rocksdb_close(&store);
}

static void test_compaction_that_does_not_fit_is_canceled_and_leaves_nothing(void **state)
{
    struct store store = open_store(*state);
    assert_int_equal(write_rows(&store, 10000, 1, SMALL), 0);
    uint64_t used = used_bytes();
    capacity_bytes = used + 12 * MB;
    for (int i = 0; i < 9; i++) { /* enough files for an automatic compaction */
        assert_int_equal(write_rows(&store, 10000, 100, DELETED), 0);
    }
    assert_true(poll_space(&store).backlogged);
    assert_int_equal(store_space_compact(&store, true), ERR_NO_SPACE);
    assert_in_range(used_bytes(), used, used + MB);
    assert_int_equal(count_rows(&store, NULL), 9900);

    assert_int_equal(write_rows(&store, 9000, 1, DELETED), 0);
    store_skips_begin();
    assert_int_equal(count_rows(&store, NULL), 990);
    assert_in_range(store_skips_take(), 9000, 30000);
    store_skips_end();
    assert_int_equal(store_space_compact(&store, false), 0);
    assert_in_range(poll_space(&store).file_bytes, MB, 3 * MB);
    assert_false(overflowed);
    store_rocksdb_close(&store);
}

static int pool_threads(const struct store *store)
{
    (void)poll_space(store);
    rocksdb_env_t *env = rocksdb_create_default_env();
    int threads = rocksdb_env_get_background_threads(env);
    rocksdb_env_destroy(env);
    return threads;
}

static void test_compactions_are_concurrent_only_with_plenty_of_space(void **state)
{
    compaction_threads = 4;
    test_compaction_that_does_not_fit_is_canceled_and_leaves_nothing(state);
    struct store store = open_store(*state);
    compaction_threads = 0;
    assert_int_equal(pool_threads(&store), 4);
    foreign_bytes = capacity_bytes - 2 * used_bytes();
    assert_int_equal(pool_threads(&store), 1);
    foreign_bytes = 0;
    assert_int_equal(pool_threads(&store), 4);
    capacity_bytes = 1000 * MB;
    assert_int_equal(pool_threads(&store), 1);
    store_rocksdb_close(&store);
}

static uint64_t settled_level0_files(const struct store *store)
{
    (void)poll_space(store);
    for (int ms = 0;
         ms < 60000 && (store__property(store->store, "rocksdb.compaction-pending") > 0 ||
                        store__property(store->store, "rocksdb.num-running-compactions") > 0);
         ms++) {
        thread_rest(NS_PER_MS, NS_PER_MS);
    }
    return store__level0_tables(store->store);
}

static uint64_t add_level0_files(const struct store *store, int count)
{
    for (int i = 0; i < count; i++) {
        struct store_batch *batch = store->ops->batch_create(store->store);
        store->ops->batch_put(batch, bytes_of_string("z"), BYTES_EMPTY);
        assert_int_equal(store->ops->write(store->store, batch), 0);
        assert_int_equal(store->ops->flush(store->store), 0);
        store->ops->batch_destroy(batch);
    }
    return settled_level0_files(store);
}

static void test_compaction_is_deferred_until_reads_or_the_disk_need_it(void **state)
{
    struct store store = open_store(*state);
    assert_int_equal(write_rows(&store, 34000, 1, SMALL), 0);
    assert_int_equal(store_space_compact(&store, false), 0);
    assert_int_equal(add_level0_files(&store, 15), 15);
    assert_in_range(add_level0_files(&store, 1), 0, 1);

    assert_in_range(add_level0_files(&store, 9), 9, 10);
    foreign_bytes = capacity_bytes - 4000 * MB;
    assert_in_range(settled_level0_files(&store), 0, 1);
    foreign_bytes = 0;
    (void)poll_space(&store);

    assert_in_range(add_level0_files(&store, 9), 9, 10);
    for (int i = 0; i < 1000; i++) {
        struct store_value value;
        assert_int_equal(store.ops->get(store.store, NULL, bytes_of_string("x"), &value),
                         ERR_NOT_FOUND);
    }
    assert_in_range(settled_level0_files(&store), 0, 1);
    store_rocksdb_close(&store);
}

static void *enlarge_disk_later(void *context)
{
    for (int ms = 0; ms < 60000 && check_count < 6; ms++) {
        thread_rest(NS_PER_MS, NS_PER_MS);
    }
    *(uint64_t *)context = used_bytes();
    capacity_bytes = 6 * MB;
    return NULL;
}

static void test_write_that_does_not_fit_waits_until_space_or_shutdown(void **state)
{
    struct store store = open_store(*state);
    pthread_t thread;
    uint64_t used_while_waiting = 0;
    capacity_bytes = 2 * MB;
    check_count = 0;
    assert_int_equal(pthread_create(&thread, NULL, enlarge_disk_later, &used_while_waiting), 0);
    assert_int_equal(write_rows(&store, 2000, 1, SMALL), 0);
    pthread_join(thread, NULL);
    assert_in_range(used_while_waiting, 0, MB);
    store_space_stop(&store);
    assert_int_equal(write_rows(&store, 2000, 1, SMALL), ERR_NO_SPACE);
    assert_int_equal(store_space_compact(&store, true), ERR_SHUTDOWN);
    assert_false(overflowed);
    store_rocksdb_close(&store);
}

/* These three wrap RocksDB's functions. The pass of `blocked_store` is stopped while its manual
 * compaction waits, as it does behind an automatic one. */
static const struct store *blocked_store;
static atomic_bool auto_compactions_paused, cancel_began, paused_when_canceled;

void rocksdb_set_options(rocksdb_t *db, int count, const char *const keys[],
                         const char *const values[], char **errptr)
{
    CALL_REAL(rocksdb_set_options, db, count, keys, values, errptr);
    for (int i = 0; i < count; i++) {
        if (strcmp(keys[i], "disable_auto_compactions") == 0) {
            auto_compactions_paused = strcmp(values[i], "1") == 0;
        }
    }
}

void rocksdb_compact_range_opt(rocksdb_t *db, rocksdb_compactoptions_t *opt, const char *start_key,
                               size_t start_key_len, const char *limit_key, size_t limit_key_len)
{
    if (blocked_store != NULL) {
        store_space_stop(blocked_store);
        for (int ms = 0; ms < 60000 && !cancel_began; ms++) {
            thread_rest(NS_PER_MS, NS_PER_MS);
        }
    }
    CALL_REAL(rocksdb_compact_range_opt, db, opt, start_key, start_key_len, limit_key,
              limit_key_len);
}

void rocksdb_disable_manual_compaction(rocksdb_t *db)
{
    paused_when_canceled = auto_compactions_paused;
    cancel_began = true;
    CALL_REAL(rocksdb_disable_manual_compaction, db);
}

static void test_no_automatic_compaction_starts_while_a_pass_is_canceled(void **state)
{
    struct store store = open_store(*state);
    assert_int_equal(write_rows(&store, 100, 1, SMALL), 0);
    assert_false(auto_compactions_paused);
    cancel_began = false;
    blocked_store = &store;
    int error = store_space_compact(&store, false);
    blocked_store = NULL;
    assert_int_equal(error, ERR_SHUTDOWN);
    assert_true(paused_when_canceled);
    assert_false(auto_compactions_paused);
    store_rocksdb_close(&store);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_inserts_are_no_garbage_but_overwrites_are_also_after_reopening),
        TEST(test_a_pass_rewrites_blob_files_a_few_at_a_time),
        TEST(test_pinned_garbage_counts_again_when_the_snapshot_ends),
        TEST(test_compaction_that_does_not_fit_is_canceled_and_leaves_nothing),
        TEST(test_compactions_are_concurrent_only_with_plenty_of_space),
        TEST(test_compaction_is_deferred_until_reads_or_the_disk_need_it),
        TEST(test_write_that_does_not_fit_waits_until_space_or_shutdown),
        TEST(test_no_automatic_compaction_starts_while_a_pass_is_canceled),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
