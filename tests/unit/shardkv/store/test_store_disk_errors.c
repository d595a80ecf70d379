/* A disk error at each write, sync, link and rename of the real store. The store may stop, but it
 * must open again with its durable rows, and with the failed write whole or not at all.
 *
 * RocksDB runs in child processes only: it may end the process after an error, and it cannot be
 * forked once it has threads.
 *
 * RocksDB 7.8.3 has these bugs after a disk error, listed by the version that fixes them.
 * The tests reproduce only the first, by a change of options, which the store guards.
 *   - 9.5, 9.6: after a failed MANIFEST rotation, it deletes the last good MANIFEST, or a
 *     checkpoint looks for a missing one. The replica must copy its data again.
 *   - 8.9, 9.5: error recovery races with closing or ingestion, and crashes.
 *   - 9.9: files of a failed flush or compaction stay open, which is harmless.
 *   - 11.10: error recovery never finishes under constant writes. Here, writes have stopped.
 *   - 11.12: a failed consistency check hangs or corrupts memory. */
#include "unit/base/vfs_test.h"

#include "base/assert.h"
#include "base/log.h"
#include "fault/store/faults.h"
#include "shardkv/store/store_failure.h"
#include "shardkv/store/store_rocksdb_internal.h"
#include "unit/shardkv/store/call_real.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/wait.h>

enum { ROWS = 40, CALLS_AT_ONCE = 12, CALLS_MAX = 200, EXIT_NO_FAULT = 70, CHILD_SECONDS_MAX = 60 };

struct trial {
    const struct place *place;
    int (*write)(const struct trial *trial, const struct store *store);
    enum fault_kind kind;
    bool rotates_manifest; /* with every edit */
    uint32_t call;         /* the one that fails */
};

struct rows {
    char keys[ROWS][8];
    struct store_row rows[ROWS];
    const struct store_row *sorted[ROWS];
    uint32_t next;
};

/* Each call has its own directory. */
static const char *path_of(const struct trial *trial, const char *name)
{
    char relative[32];
    snprintf(relative, sizeof(relative), "%u/%s", trial->call, name);
    return path_in(trial->place, relative);
}

/* Three kinds of keys, so that ingestion splits them into three SST files. */
static void make_rows(struct rows *out)
{
    for (uint32_t i = 0; i < ROWS; i++) {
        snprintf(out->keys[i], sizeof(out->keys[i]), "%c%02u",
                 i < 2 ? 'b' : (i < ROWS - 3 ? 'k' : 'y'), i % 100);
        struct bytes key = bytes_of_string(out->keys[i]);
        out->rows[i] = (struct store_row){key, key, false};
        out->sorted[i] = &out->rows[i];
    }
    out->next = 0;
}

static bool next_row(void *context, struct store_row *row)
{
    struct rows *rows = context;
    if (rows->next == ROWS) {
        return false;
    }
    *row = rows->rows[rows->next++];
    return true;
}

static int ingest_rows(const struct trial *trial, const struct store *store)
{
    struct rows rows;
    make_rows(&rows);
    fault_arm(trial->kind, trial->call);
    return store->ops->write_rows(store->store, rows.sorted, ROWS);
}

static int flush_rows(const struct trial *trial, const struct store *store)
{
    struct rows rows;
    make_rows(&rows);
    struct store_batch *batch = store->ops->batch_create(store->store);
    for (uint32_t i = 0; i < ROWS; i++) {
        store->ops->batch_put(batch, rows.rows[i].key, rows.rows[i].value);
    }
    int error = store->ops->write(store->store, batch);
    store->ops->batch_destroy(batch);
    fault_arm(trial->kind, trial->call);
    return error != 0 ? error : store->ops->flush(store->store);
}

static int change_options(const struct store *store)
{
    return store__set_options(store->store, 1, (const char *const[]){"disable_auto_compactions"},
                              (const char *const[]){"true"});
}

static int only_change_options(const struct trial *trial, const struct store *store)
{
    int error = flush_rows(&(struct trial){.call = 0 /* no fault */}, store);
    ASSERT(error == 0);
    fault_arm(trial->kind, trial->call);
    return change_options(store);
}

static int flush_then_change_options(const struct trial *trial, const struct store *store)
{
    int error = flush_rows(trial, store);
    if (fault_struck()) {
        (void)change_options(store);
    }
    return error;
}

static struct {
    const struct trial *trial; /* NULL: no flush is due */
    const struct store *store;
    int error;
} concurrent_flush;

/* Replaces RocksDB's function, to fail a flush after the store's checks. */
void rocksdb_set_options(rocksdb_t *db, int count, const char *const keys[],
                         const char *const values[], char **errptr)
{
    if (concurrent_flush.trial != NULL) {
        concurrent_flush.error = flush_rows(concurrent_flush.trial, concurrent_flush.store);
        concurrent_flush.trial = NULL;
    }
    CALL_REAL(rocksdb_set_options, db, count, keys, values, errptr);
}

static int flush_while_changing_options(const struct trial *trial, const struct store *store)
{
    concurrent_flush.trial = trial;
    concurrent_flush.store = store;
    (void)change_options(store);
    ASSERT(concurrent_flush.trial == NULL);
    return concurrent_flush.error;
}

static int take_table(const struct trial *trial, const struct store *store, const char *file)
{
    struct rows rows;
    struct buf bytes = {0};
    make_rows(&rows);
    int error = store->ops->table_make(store->store, next_row, &rows, &bytes);
    if (error == 0 && file != NULL) {
        error = vfs_write_synced(vfs_system(), file, buf_view(&bytes));
    }
    ASSERT(error == 0);
    fault_arm(trial->kind, trial->call);
    error = store->ops->table_take(store->store, &(struct store_table){buf_view(&bytes), file});
    buf_deinit(&bytes);
    return error;
}

static int take_shared_table(const struct trial *trial, const struct store *store)
{
    return take_table(trial, store, path_of(trial, "table"));
}

static int take_copied_table(const struct trial *trial, const struct store *store)
{
    return take_table(trial, store, NULL);
}

static struct store open_store(const struct trial *trial)
{
    const struct store_rocksdb_options options = {
        .ingest_bytes_min = 1, .manifest_bytes_max = trial->rotates_manifest ? 1 : 0};
    char why[512] = "";
    struct store store;
    if (store_rocksdb_open(path_of(trial, "state"), &options, &store, why, sizeof(why)) != 0) {
        fprintf(stderr, "%s\n", why);
        _exit(1);
    }
    return store;
}

/* Exits with 0 if the write was acknowledged despite the fault. */
static int write_with_fault(const struct trial *trial)
{
    struct store store = open_store(trial);
    struct store_batch *batch = store.ops->batch_create(store.store);
    store.ops->batch_put(batch, bytes_of_string("a"), bytes_of_string("durable"));
    int error = store.ops->write(store.store, batch);
    error = error != 0 ? error : store.ops->flush(store.store);
    ASSERT(error == 0);
    int sink = open("/dev/null", O_WRONLY | O_CLOEXEC); /* for the expected last words */
    ASSERT(sink >= 0 && dup2(sink, STDERR_FILENO) >= 0);
    error = trial->write(trial, &store);
    bool struck = fault_struck();
    store_rocksdb_close(&store); /* deletes what RocksDB takes for obsolete */
    return !struck ? EXIT_NO_FAULT : (error == 0 ? 0 : STORE_FAILURE_EXIT);
}

/* Exits with 2 plus the number of rows. */
static int count_rows(const struct trial *trial)
{
    struct store store = open_store(trial);
    int count = 0;
    struct store_iterator *iterator =
        store.ops->iterator_create(store.store, NULL, BYTES_EMPTY, BYTES_EMPTY);
    for (; store.ops->iterator_valid(iterator); store.ops->iterator_next(iterator)) {
        count++;
    }
    return store.ops->iterator_error(iterator) != 0 ? 1 : 2 + count;
}

static pid_t start_child(int (*run)(const struct trial *trial), const struct trial *trial)
{
    fflush(NULL);
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        signal(SIGSEGV, SIG_DFL); /* cmocka's handlers would go on with the next test */
        signal(SIGABRT, SIG_DFL);
        alarm(CHILD_SECONDS_MAX);
        _exit(run(trial));
    }
    return child;
}

/* Returns the exit status, or minus the signal. */
static int wait_for(pid_t child)
{
    int status = 0;
    assert_int_equal(waitpid(child, &status, 0), child);
    return WIFEXITED(status) ? WEXITSTATUS(status) : -WTERMSIG(status);
}

/* Runs CALLS_AT_ONCE trials together, because RocksDB sleeps for a second after a failed flush.
 * Returns whether the last one was past the write's last call. */
static bool fail_calls(struct trial trial, uint32_t first)
{
    pid_t writers[CALLS_AT_ONCE];
    int statuses[CALLS_AT_ONCE];
    for (uint32_t i = 0; i < CALLS_AT_ONCE; i++) {
        trial.call = first + i;
        assert_int_equal(vfs_system()->remove_tree(NULL, path_of(&trial, "")), 0);
        assert_int_equal(vfs_make_dirs(vfs_system(), path_of(&trial, "")), 0);
        writers[i] = start_child(write_with_fault, &trial);
    }
    for (uint32_t i = 0; i < CALLS_AT_ONCE; i++) {
        statuses[i] = wait_for(writers[i]);
    }
    for (uint32_t i = 0; i < CALLS_AT_ONCE; i++) {
        trial.call = first + i;
        int rows = wait_for(start_child(count_rows, &trial)) - 2;
        bool acknowledged = statuses[i] == 0 || statuses[i] == EXIT_NO_FAULT;
        if ((!acknowledged && statuses[i] != STORE_FAILURE_EXIT) ||
            (rows != 1 + ROWS && (acknowledged || rows != 1))) {
            fail_msg("fault %d at call %u, rotation %d: the writer exited with %d, and %d rows are "
                     "left (-1: the store does not open)",
                     (int)trial.kind, trial.call, trial.rotates_manifest, statuses[i], rows);
        }
        assert_true(statuses[i] != EXIT_NO_FAULT || trial.call > 3); /* faults do strike */
    }
    return statuses[CALLS_AT_ONCE - 1] == EXIT_NO_FAULT;
}

static void fail_each_call(struct trial trial)
{
    for (uint32_t first = 1; !fail_calls(trial, first); first += CALLS_AT_ONCE) {
        assert_true(first < CALLS_MAX);
    }
}

static void fail_each_call_each_way(const struct place *place,
                                    int (*write)(const struct trial *, const struct store *))
{
    static const enum fault_kind kinds[] = {FAULT_DISK_FULL, FAULT_IO_ERROR_ONCE};
    for (size_t i = 0; i < 2 * sizeof(kinds) / sizeof(kinds[0]); i++) {
        fail_each_call((struct trial){place, write, kinds[i / 2], i % 2 == 1, 0});
    }
}

static void test_failed_flush_leaves_a_store_that_opens(void **state)
{
    fail_each_call_each_way(*state, flush_rows);
}

static void test_failed_change_of_options_leaves_a_store_that_opens(void **state)
{
    fail_each_call_each_way(*state, only_change_options);
}

static void test_options_after_a_failed_flush_leave_a_store_that_opens(void **state)
{
    fail_each_call_each_way(*state, flush_then_change_options);
}

static void test_options_during_a_failed_flush_leave_a_store_that_opens(void **state)
{
    fail_each_call_each_way(*state, flush_while_changing_options);
}

static void test_failed_ingestion_leaves_a_store_that_opens(void **state)
{
    fail_each_call_each_way(*state, ingest_rows);
}

static void test_failed_shared_table_leaves_a_store_that_opens(void **state)
{
    fail_each_call_each_way(*state, take_shared_table);
}

static void test_failed_copied_table_leaves_a_store_that_opens(void **state)
{
    fail_each_call_each_way(*state, take_copied_table);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_failed_flush_leaves_a_store_that_opens),
        TEST(test_failed_change_of_options_leaves_a_store_that_opens),
        TEST(test_options_after_a_failed_flush_leave_a_store_that_opens),
        TEST(test_options_during_a_failed_flush_leave_a_store_that_opens),
        TEST(test_failed_ingestion_leaves_a_store_that_opens),
        TEST(test_failed_shared_table_leaves_a_store_that_opens),
        TEST(test_failed_copied_table_leaves_a_store_that_opens),
    };
    if (access("/dev/shm", W_OK) == 0) { /* hundreds of stores are opened, each with its syncs */
        setenv("TMPDIR", "/dev/shm", 0);
    }
    log_set_level((enum log_level)(LOG_ERROR + 1));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
