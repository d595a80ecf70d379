/* A disk that lies under the real store. Whatever is damaged, and whoever reads it: all rows are
 * there, or an error says that they are not. Never fewer rows and success. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/codec.h"
#include "base/log.h"
#include "base/rng.h"
#include "base/vfs/vfs.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum {
    TABLES = 4,
    TABLE_ROWS = 4200, /* enough for the store to make a table of them at once */
    VALUE_BYTES = 64,
    LARGE_ROWS = 40, /* with values that have files of their own */
    LARGE_BYTES = 2 * STORE_LARGE_VALUE_BYTES,
    FILES_MAX = 64,
    PLACES = 12, /* of a damaged byte in one file */
};

/* RocksDB reads with it: in this program one call fails, and the next ones are right again. */
static atomic_uint reads_until_failure; /* 0: none fails */

__attribute__((visibility("default"))) /* or the shared library does not find it */
ssize_t
pread(int fd, void *data, size_t size, off_t offset)
{
    unsigned left = atomic_load(&reads_until_failure);
    while (left > 0 && !atomic_compare_exchange_weak(&reads_until_failure, &left, left - 1)) {
    }
    if (left == 1) {
        errno = EIO;
        return -1;
    }
    return syscall(SYS_pread64, fd, data, size, offset);
}

struct fixture {
    char dir[64];
    char whole[96]; /* a store that nobody damages */
    char path[96];  /* a copy of it that somebody does */
};

/* ---- a store of several tables side by side in one level ---- */

static int open_store(const char *path, struct store *out)
{
    char why[512] = "";
    return store_rocksdb_open(path, NULL, out, why, sizeof(why));
}

/* How many rows there are after so many steps of set_up. */
static uint32_t rows_after(uint32_t steps)
{
    return steps <= TABLES ? steps * TABLE_ROWS : TABLES * TABLE_ROWS + LARGE_ROWS;
}

/* Until the next call. */
static struct bytes value_of(uint32_t row)
{
    static uint8_t value[LARGE_BYTES];
    size_t size = row < TABLES * TABLE_ROWS ? VALUE_BYTES : LARGE_BYTES;
    struct rng rng;
    rng_init(&rng, row + 1);
    for (size_t i = 0; i < size; i += sizeof(uint64_t)) {
        store_u64(value + i, rng_next(&rng));
    }
    return bytes_of(value, size);
}

/* How many tables were written before: as the state machine's row of what is applied. */
static void note_applied(const struct store *store, uint8_t tables)
{
    struct store_batch *batch = store->ops->batch_create(store->store);
    store->ops->batch_put(batch, bytes_of_string("applied"), bytes_of(&tables, 1));
    assert_int_equal(store->ops->write(store->store, batch), 0);
    store->ops->batch_destroy(batch);
    assert_int_equal(store->ops->flush(store->store), 0);
}

static void write_table(const struct store *store, uint32_t step)
{
    static char keys[TABLE_ROWS][16];
    static struct store_row rows[TABLE_ROWS];
    static const struct store_row *sorted[TABLE_ROWS];
    struct buf values = {0};
    uint32_t count = rows_after(step + 1) - rows_after(step);
    (void)buf_reserve(&values, (size_t)TABLE_ROWS * VALUE_BYTES + LARGE_ROWS * LARGE_BYTES);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t row = rows_after(step) + i;
        struct bytes value = value_of(row);
        snprintf(keys[i], sizeof(keys[i]), "row%06u", row);
        rows[i] = (struct store_row){.key = bytes_of_string(keys[i]),
                                     .value = bytes_of(values.data + values.size, value.size)};
        sorted[i] = &rows[i];
        buf_append_bytes(&values, value);
    }
    assert_int_equal(store->ops->write_rows(store->store, sorted, count), 0);
    assert_int_equal(store->ops->flush(store->store), 0);
    buf_deinit(&values);
}

static int set_up(void **state)
{
    struct fixture *fixture = test_calloc(1, sizeof(*fixture));
    /* Hundreds of stores are opened, each with its syncs, and none has to survive anything. */
    snprintf(fixture->dir, sizeof(fixture->dir), "%s/shardkv-damage-XXXXXX",
             access("/dev/shm", W_OK) == 0 ? "/dev/shm" : "/tmp");
    assert_non_null(mkdtemp(fixture->dir));
    snprintf(fixture->whole, sizeof(fixture->whole), "%s/whole", fixture->dir);
    snprintf(fixture->path, sizeof(fixture->path), "%s/state", fixture->dir);
    struct store store;
    assert_int_equal(open_store(fixture->whole, &store), 0);
    for (uint32_t i = 0; i <= TABLES; i++) {
        write_table(&store, i);
        note_applied(&store, (uint8_t)(i + 1));
    }
    store_rocksdb_close(&store);
    *state = fixture;
    return 0;
}

static int tear_down(void **state)
{
    struct fixture *fixture = *state;
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, fixture->dir), 0);
    test_free(fixture);
    return 0;
}

/* ---- files ---- */

struct files {
    char names[FILES_MAX][64];
    uint32_t count;
};

static int compare_names(const void *a, const void *b)
{
    return strcmp(a, b);
}

static void list_files(const char *dir, const char *with, struct files *out)
{
    out->count = 0;
    DIR *folder = opendir(dir);
    assert_non_null(folder);
    for (const struct dirent *entry; (entry = readdir(folder)) != NULL;) {
        if (entry->d_name[0] != '.' && strstr(entry->d_name, with) != NULL) {
            assert_in_range(out->count, 0, FILES_MAX - 1);
            snprintf(out->names[out->count++], sizeof(out->names[0]), "%.63s", entry->d_name);
        }
    }
    closedir(folder);
    qsort(out->names, out->count, sizeof(out->names[0]), compare_names);
}

static void copy_whole(const struct fixture *fixture)
{
    const struct vfs *vfs = vfs_system();
    struct files files;
    assert_int_equal(vfs->remove_tree(vfs->context, fixture->path), 0);
    assert_int_equal(mkdir(fixture->path, 0700), 0);
    list_files(fixture->whole, "", &files);
    for (uint32_t i = 0; i < files.count; i++) {
        char from[VFS_PATH_BYTES_MAX];
        char to[VFS_PATH_BYTES_MAX];
        struct buf bytes = {0};
        assert_int_equal(vfs_path(from, fixture->whole, files.names[i]), 0);
        assert_int_equal(vfs_path(to, fixture->path, files.names[i]), 0);
        assert_int_equal(vfs_read_all(vfs, from, UINT32_MAX, &bytes), 0);
        int fd = open(to, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600); /* nobody needs a sync */
        assert_int_equal(write(fd, bytes.data, bytes.size), bytes.size);
        close(fd);
        buf_deinit(&bytes);
    }
}

/* The n-th table of rows, in the order of their keys, which is that in which they were made. */
static void table_path(const struct fixture *fixture, uint32_t table, char out[VFS_PATH_BYTES_MAX])
{
    struct files files;
    list_files(fixture->path, ".sst", &files);
    uint32_t seen = 0;
    for (uint32_t i = 0; i < files.count; i++) {
        struct stat status;
        assert_int_equal(vfs_path(out, fixture->path, files.names[i]), 0);
        assert_int_equal(stat(out, &status), 0);
        if (status.st_size > TABLE_ROWS * VALUE_BYTES && seen++ == table) {
            return;
        }
    }
    fail_msg("there is no table %u", table);
}

static void file_path(const struct fixture *fixture, const char *with, char out[VFS_PATH_BYTES_MAX])
{
    struct files files;
    list_files(fixture->path, with, &files);
    assert_int_not_equal(files.count, 0);
    assert_int_equal(vfs_path(out, fixture->path, files.names[files.count - 1]), 0);
}

static uint64_t size_of(const char *path)
{
    struct stat status;
    assert_int_equal(stat(path, &status), 0);
    return (uint64_t)status.st_size;
}

static void flip_bit(const char *path, uint64_t at)
{
    int fd = open(path, O_RDWR | O_CLOEXEC);
    uint8_t byte = 0;
    assert_true(fd >= 0);
    assert_int_equal(pread(fd, &byte, 1, (off_t)at), 1);
    byte ^= 1;
    assert_int_equal(pwrite(fd, &byte, 1, (off_t)at), 1);
    close(fd);
}

/* ---- readers: each gives an error, or what it counted -------------------------------------------- */

static int count_rows(const struct store *store, const struct store_view *view, uint32_t *count)
{
    struct store_iterator *iterator = store->ops->iterator_create(
        store->store, view, bytes_of_string("row"), bytes_of_string("rox"));
    for (*count = 0; store->ops->iterator_valid(iterator); (*count)++) {
        assert_true(bytes_equal(store->ops->iterator_value(iterator), value_of(*count)));
        store->ops->iterator_next(iterator);
    }
    int error = store->ops->iterator_error(iterator);
    store->ops->iterator_destroy(iterator);
    return error;
}

static int scan(const struct fixture *fixture, const struct store *store, uint32_t *count)
{
    (void)fixture;
    return count_rows(store, NULL, count);
}

/* From the last row down: each must be the one before. */
static int scan_backward(const struct fixture *fixture, const struct store *store, uint32_t *count)
{
    struct store_iterator *iterator = store->ops->iterator_create_backward(
        store->store, NULL, bytes_of_string("row"), bytes_of_string("rox"));
    uint32_t next = 0;
    (void)fixture;
    for (*count = 0; store->ops->iterator_valid(iterator); (*count)++) {
        char number[8];
        struct bytes key = store->ops->iterator_key(iterator);
        assert_int_equal(key.size, 9);
        snprintf(number, sizeof(number), "%.6s", (const char *)key.data + 3);
        uint32_t row = (uint32_t)strtoul(number, NULL, 10);
        assert_true(*count == 0 || row + 1 == next);
        assert_true(bytes_equal(store->ops->iterator_value(iterator), value_of(row)));
        next = row;
        store->ops->iterator_next(iterator);
    }
    int error = store->ops->iterator_error(iterator);
    store->ops->iterator_destroy(iterator);
    assert_true(error != 0 || next == 0); /* the first is there, too */
    return error;
}

static int scan_view(const struct fixture *fixture, const struct store *store, uint32_t *count)
{
    (void)fixture;
    struct store_view *view = store->ops->view_open(store->store);
    int error = count_rows(store, view, count);
    store->ops->view_close(store->store, view);
    return error;
}

static int get_all(const struct fixture *fixture, const struct store *store, uint32_t *count)
{
    (void)fixture;
    int error = 0;
    for (*count = 0; *count < rows_after(TABLES + 1); (*count)++) {
        char key[16];
        struct store_value value;
        snprintf(key, sizeof(key), "row%06u", *count);
        error = store->ops->get(store->store, NULL, bytes_of_string(key), &value);
        if (error != 0) {
            break;
        }
        store->ops->value_release(store->store, &value);
    }
    return error == ERR_NOT_FOUND ? 0 : error; /* the count says what is missing */
}

/* What a new member would get. */
static int copy_store(const struct fixture *fixture, const struct store *store, uint32_t *count)
{
    char path[VFS_PATH_BYTES_MAX];
    atomic_bool stop;
    atomic_init(&stop, false);
    assert_int_equal(vfs_path(path, fixture->dir, "copy"), 0);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, path), 0);
    int error = store->ops->checkpoint(store->store, path);
    error = error != 0 ? error : store->ops->check_copy(store->store, path, &stop);
    error = error != 0 ? error : store->ops->replace(store->store, path);
    return error != 0 ? error : count_rows(store, NULL, count);
}

/* Every table is read and written again. The C library does not tell whether that succeeded: when it did
 * not, nothing more is written, and *write_error says so. */
static void merge_all(const struct store *store, int *write_error)
{
    struct store_rocksdb *db = store->store;
    rocksdb_compactoptions_t *options = rocksdb_compactoptions_create();
    rocksdb_compactoptions_set_bottommost_level_compaction(options, 2 /* force */);
    rocksdb_compact_range_opt(db->db, options, NULL, 0, NULL, 0);
    rocksdb_compactoptions_destroy(options);
    struct store_batch *batch = store->ops->batch_create(store->store);
    store->ops->batch_put(batch, bytes_of_string("after"), BYTES_EMPTY);
    *write_error = store->ops->write(store->store, batch);
    store->ops->batch_destroy(batch);
}

/* What was damaged must not be left out of what is written. (Large values are left where they are.) */
static int merge(const struct fixture *fixture, const struct store *store, uint32_t *count)
{
    (void)fixture;
    int write_error = 0;
    merge_all(store, &write_error);
    int error = count_rows(store, NULL, count);
    return write_error != 0 ? write_error : error;
}

struct use {
    const char *name;
    int (*read)(const struct fixture *fixture, const struct store *store, uint32_t *count);
};
static const struct use uses[] = {
    {"get", get_all},
    {"scan", scan},
    {"scan backward", scan_backward},
    {"scan of a view", scan_view},
    {"copy", copy_store},
    {"merge", merge},
};
enum { USES = sizeof(uses) / sizeof(uses[0]) };

/* ---- judging ---- */

static int found_error; /* how the last damage that was found was told */

/* True: it was found. `may_be_older`: the store may be as it was before, and say so. */
static bool judge(const struct fixture *fixture, const struct use *use, const char *damage,
                  bool may_be_older)
{
    struct store store;
    uint32_t count = 0;
    found_error = open_store(fixture->path, &store);
    if (found_error != 0) {
        return true;
    }
    uint32_t applied = 0;
    struct store_value value;
    int error = store.ops->get(store.store, NULL, bytes_of_string("applied"), &value);
    if (error == 0) {
        applied = value.bytes.data[0];
        store.ops->value_release(store.store, &value);
    }
    error = error == ERR_NOT_FOUND ? 0 : error;
    error = error != 0 ? error : use->read(fixture, &store, &count);
    store_rocksdb_close(&store);
    uint32_t wanted = rows_after(may_be_older ? applied : TABLES + 1);
    /* A table may be in before the note that it is. */
    bool right = count == wanted || (may_be_older && count == rows_after(applied + 1));
    if (error == 0 && !right) {
        fail_msg("%s, then %s: no error, and %u of %u rows", damage, use->name, count, wanted);
    }
    found_error = error;
    return error != 0;
}

/* A bit at PLACES places spread over the file, and at those that are special. */
static uint32_t
flip_everywhere(const struct fixture *fixture, const struct use *use, const char *name,
                void (*find)(const struct fixture *fixture, char out[VFS_PATH_BYTES_MAX]),
                bool may_be_older)
{
    uint32_t found = 0;
    for (uint32_t i = 0; i < PLACES; i++) {
        char path[VFS_PATH_BYTES_MAX];
        char damage[VFS_PATH_BYTES_MAX + 64];
        copy_whole(fixture);
        find(fixture, path);
        uint64_t size = size_of(path);
        /* Half of them in the last part: index, filter, properties, footer. */
        uint64_t at = i < PLACES / 2 ? size * i / (PLACES / 2)
                                     : size - 1 - size / 16 * (i - PLACES / 2) / (PLACES / 2);
        flip_bit(path, at);
        snprintf(damage, sizeof(damage), "%s: bit flipped at %llu of %llu", name,
                 (unsigned long long)at, (unsigned long long)size);
        found += judge(fixture, use, damage, may_be_older);
    }
    return found;
}

static void second_table(const struct fixture *fixture, char out[VFS_PATH_BYTES_MAX])
{
    table_path(fixture, 1, out);
}

static void last_table(const struct fixture *fixture, char out[VFS_PATH_BYTES_MAX])
{
    table_path(fixture, TABLES - 1, out);
}

static void large_values(const struct fixture *fixture, char out[VFS_PATH_BYTES_MAX])
{
    file_path(fixture, ".blob", out);
}

static void manifest(const struct fixture *fixture, char out[VFS_PATH_BYTES_MAX])
{
    file_path(fixture, "MANIFEST", out);
}

static void current(const struct fixture *fixture, char out[VFS_PATH_BYTES_MAX])
{
    file_path(fixture, "CURRENT", out);
}

/* ---- the tests ---- */

/* The reader comes to it on its way from the table before: RocksDB 7.8 took it for the end. */
static void test_store_damage_first_block_of_the_second_table_is_no_end(void **state)
{
    struct fixture *fixture = *state;
    for (uint32_t i = 0; i < USES; i++) {
        char path[VFS_PATH_BYTES_MAX];
        copy_whole(fixture);
        second_table(fixture, path);
        flip_bit(path, 100);
        assert_true(judge(fixture, &uses[i], "first block of the second table", false));
    }
}

/* A replica whose merges fail does not go on for long. */
static void test_store_damage_under_a_merge_stops_the_writer(void **state)
{
    struct fixture *fixture = *state;
    char path[VFS_PATH_BYTES_MAX];
    struct store store;
    int error = 0;
    copy_whole(fixture);
    second_table(fixture, path);
    flip_bit(path, 100);
    assert_int_equal(open_store(fixture->path, &store), 0);
    merge_all(&store, &error);
    assert_int_equal(error, ERR_CORRUPT);
    store_rocksdb_close(&store);
}

static void test_store_damage_any_bit_of_a_table_is_harmless_or_found(void **state)
{
    struct fixture *fixture = *state;
    for (uint32_t i = 0; i < USES; i++) {
        /* Half of the places are in blocks of rows, which every reader needs. */
        assert_in_range(flip_everywhere(fixture, &uses[i], "second table", second_table, false),
                        PLACES / 2, PLACES);
        assert_in_range(flip_everywhere(fixture, &uses[i], "last table", last_table, false),
                        PLACES / 2, PLACES);
        assert_in_range(flip_everywhere(fixture, &uses[i], "large values", large_values, false),
                        PLACES / 2, PLACES);
    }
}

static void test_store_damage_of_its_list_of_tables_is_found_or_shows_an_older_store(void **state)
{
    struct fixture *fixture = *state;
    for (const struct use *use = uses; use < uses + USES; use++) {
        assert_in_range(flip_everywhere(fixture, use, "manifest", manifest, true), PLACES / 2,
                        PLACES);
        assert_in_range(flip_everywhere(fixture, use, "CURRENT", current, true), PLACES / 2,
                        PLACES);
    }
}

static void cut_or_remove(const struct fixture *fixture, const struct use *use, bool cut)
{
    static void (*const finds[])(const struct fixture *fixture, char out[VFS_PATH_BYTES_MAX]) = {
        second_table, last_table, large_values, manifest, current};
    for (size_t i = 0; i < sizeof(finds) / sizeof(finds[0]); i++) {
        char path[VFS_PATH_BYTES_MAX];
        copy_whole(fixture);
        finds[i](fixture, path);
        assert_int_equal(cut ? truncate(path, (off_t)size_of(path) / 2) : unlink(path), 0);
        /* Not as a bad moment of the disk: then nobody would give this replica its data again. */
        if (judge(fixture, use, cut ? "a file cut" : "a file gone", finds[i] == manifest)) {
            assert_int_equal(found_error, ERR_CORRUPT);
        }
    }
}

static void test_store_damage_files_cut_short_or_gone(void **state)
{
    for (uint32_t i = 0; i < USES; i++) {
        cut_or_remove(*state, &uses[i], true);
        cut_or_remove(*state, &uses[i], false);
    }
}

/* The disk has a bad moment, at any of the reads: later ones are right, and nobody goes on with less. */
static void test_store_damage_read_that_fails_once_is_told(void **state)
{
    struct fixture *fixture = *state;
    uint32_t told = 0;
    for (uint32_t i = 0; i < USES; i++) {
        bool failed = true;
        for (uint32_t nth = 1; failed; nth += 1 + nth / 4) {
            char damage[64];
            copy_whole(fixture);
            snprintf(damage, sizeof(damage), "read %u fails", (unsigned)nth);
            atomic_store(&reads_until_failure, nth);
            told += judge(fixture, &uses[i], damage, false);
            failed = atomic_exchange(&reads_until_failure, 0) == 0;
        }
    }
    assert_true(told > USES);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_store_damage_first_block_of_the_second_table_is_no_end),
        cmocka_unit_test(test_store_damage_under_a_merge_stops_the_writer),
        cmocka_unit_test(test_store_damage_any_bit_of_a_table_is_harmless_or_found),
        cmocka_unit_test(test_store_damage_of_its_list_of_tables_is_found_or_shows_an_older_store),
        cmocka_unit_test(test_store_damage_files_cut_short_or_gone),
        cmocka_unit_test(test_store_damage_read_that_fails_once_is_told),
    };
    log_set_level((enum log_level)(LOG_ERROR + 1)); /* each damage that is found would be told */
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
