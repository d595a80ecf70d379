/* What docs/internals/rocksdb.md assumes when it calls a known RocksDB bug unreachable or harmless, checked
 * on the installed RocksDB with the store's own options.
 *
 * Harmless bugs, by the version that fixes them:
 *   - 9.11: a flush or compaction that spans SetOptions restores old options. They affect only
 *     disk space, and the next compaction uses the new values.
 *   - 8.11: unreferenced blob files remain. The store never drops SST files without a
 *     compaction.
 *   - 8.3: opening leaves an empty WAL file. The next flush removes it.
 *   - 8.0, 9.0: data races on the flush reason and OPTIONS cleanup. Neither touches rows.
 *   - 7.10: compacting files older than 30 days writes small files.
 *
 * With --compaction-threads above 1 (test_store_parallel and half of the stress seeds use four):
 *   - 7.9, 8.7: a failed flush reorders or deletes a concurrent one's output. Only one runs.
 *   - 7.10: a second thread can compact within a misordered level 0. The flush before each
 *     ingestion prevents that order.
 *   - 8.4: a compaction that qualifies for exactly two subcompactions runs as one.
 *   - 9.3, 10.7: compactions pick conflicting files, but only tiered and FIFO ones.
 *
 * Unreachable bugs:
 *   - Never called: range tombstones, SingleDelete, merge operators, MultiGet,
 *     DeleteFilesInRange, CompactRange with change_level, transactions, BackupEngine, multiple
 *     column families.
 *   - Not enabled: the WAL; concurrent flushes; universal, FIFO, round-robin, tiered and remote
 *     compaction; prefix filters; atomic flush; direct, memory-mapped and asynchronous I/O;
 *     user-defined timestamps; wide columns; secondary and row caches; rate limiters; secondary
 *     instances; best-efforts recovery.
 *   - 11.6: a read-only instance deletes a writer's files. The store never opens both at once.
 *   - Newer than 7.8.3: for example MultiScan, auto_readahead_size and external tables. */
#include "unit/base/vfs_test.h"

#include "shardkv/store/store_rocksdb_internal.h"

#include <glob.h>
#include <semaphore.h>
#include <string.h>

static struct store open_store(const struct place *place)
{
    char why[256] = "";
    struct store store;
    assert_int_equal(store_rocksdb_open(path_in(place, "state"), NULL, &store, why, sizeof(why)),
                     0);
    return store;
}

static size_t count_files(const struct place *place, const char *pattern)
{
    glob_t found = {0};
    size_t count = glob(path_in(place, pattern), 0, NULL, &found) == 0 ? found.gl_pathc : 0;
    globfree(&found);
    return count;
}

/* Writes a value for a blob file, or deletes the key, and flushes. */
static void write_large(const struct store *store, const char *key, bool deleted)
{
    static const uint8_t value[STORE_LARGE_VALUE_BYTES];
    struct store_batch *batch = store->ops->batch_create(store->store);
    if (deleted) {
        store->ops->batch_delete(batch, bytes_of_string(key));
    } else {
        store->ops->batch_put(batch, bytes_of_string(key), bytes_of(value, sizeof(value)));
    }
    assert_int_equal(store->ops->write(store->store, batch), 0);
    assert_int_equal(store->ops->flush(store->store), 0);
    store->ops->batch_destroy(batch);
}

/* Rewrites every SST file. Also a thread's main function. */
static void *compact_all(void *store)
{
    const struct store_rocksdb *db = store;
    rocksdb_compactoptions_t *options = rocksdb_compactoptions_create();
    rocksdb_compactoptions_set_bottommost_level_compaction(options, 2 /* force */);
    rocksdb_compact_range_opt(db->db, options, NULL, 0, NULL, 0);
    rocksdb_compactoptions_destroy(options);
    return NULL;
}

static void test_options_keep_known_bugs_out_of_reach(void **state)
{
    static const char *const required[] = {
        " max_background_flushes=1\n",
        " max_background_compactions=1\n", /* unless more threads are requested */
        " max_subcompactions=1\n",
        " max_write_buffer_number=2\n",
        " compaction_style=kCompactionStyleLevel\n",
        " compaction_pri=kMinOverlappingRatio\n",
        " prefix_extractor=nullptr\n",
        " whole_key_filtering=true\n",
        " merge_operator=nullptr\n",
        " atomic_flush=false\n",
        " allow_mmap_reads=false\n",
        " use_direct_reads=false\n",
        " paranoid_checks=true\n",
        " force_consistency_checks=true\n",
        " verify_sst_unique_id_in_manifest=true\n",
    };
    struct store store = open_store(*state);
    store_rocksdb_close(&store);
    glob_t found = {0};
    struct buf text = {0};
    assert_int_equal(glob(path_in(*state, "state/OPTIONS-*"), 0, NULL, &found), 0);
    assert_int_equal(
        vfs_read_all(vfs_system(), found.gl_pathv[found.gl_pathc - 1], 1u << 20, &text), 0);
    buf_append(&text, "", 1);
    for (size_t i = 0; i < sizeof(required) / sizeof(required[0]); i++) {
        if (strstr((const char *)text.data, required[i]) == NULL) {
            fail_msg("docs/internals/rocksdb.md relies on the RocksDB option%s", required[i]);
        }
    }
    buf_deinit(&text);
    globfree(&found);
}

static void test_last_blob_files_are_deleted_with_their_keys(void **state)
{
    struct store store = open_store(*state);
    write_large(&store, "a", false);
    write_large(&store, "b", false);
    assert_int_equal(count_files(*state, "state/*.blob"), 2);
    write_large(&store, "a", true);
    write_large(&store, "b", true);
    compact_all(store.store);
    store_rocksdb_close(&store);
    assert_int_equal(count_files(*state, "state/*.blob"), 0);
}

static void test_compaction_splits_files_at_the_first_key_byte(void **state)
{
    struct store store = open_store(*state);
    write_large(&store, "d1", false);
    write_large(&store, "d2", false);
    write_large(&store, "ma", false);
    compact_all(store.store);
    compact_all(store.store); /* the first one may only move the files */
    store_rocksdb_close(&store);
    assert_int_equal(count_files(*state, "state/*.sst"), 2);
}

static void test_empty_wal_files_do_not_pile_up(void **state)
{
    for (int i = 0; i < 10; i++) {
        struct store store = open_store(*state);
        store_rocksdb_close(&store);
    }
    struct store store = open_store(*state);
    write_large(&store, "a", false);
    store_rocksdb_close(&store);
    assert_in_range(count_files(*state, "state/*.log"), 0, 2);
}

/* ---- an option that changes during a compaction ---- */

static struct {
    atomic_bool armed;
    sem_t entered, released;
} gate;

/* Holds one compaction after it has copied its options. It installs no filter. */
static rocksdb_compactionfilter_t *hold_compaction(void *context,
                                                   rocksdb_compactionfiltercontext_t *kind)
{
    (void)context, (void)kind;
    if (atomic_exchange(&gate.armed, false)) {
        sem_post(&gate.entered);
        sem_wait(&gate.released);
    }
    return NULL;
}

static const char *name_of_gate(void *context)
{
    (void)context;
    return "gate";
}

static void keep_gate(void *context)
{
    (void)context;
}

static void test_blob_gc_enabled_during_a_compaction_stays_enabled(void **state)
{
    static const char *const keys[] = {"a", "b", "c", "d"}; /* GC takes the oldest quarter */
    struct store store = open_store(*state);
    struct store_rocksdb *db = store.store;
    rocksdb_options_set_compaction_filter_factory(
        db->options,
        rocksdb_compactionfilterfactory_create(NULL, keep_gate, hold_compaction, name_of_gate));
    assert_int_equal(vfs_make_dirs(vfs_system(), path_in(*state, "empty")), 0);
    assert_int_equal(store.ops->replace(db, path_in(*state, "empty")), 0); /* opens with the gate */
    for (size_t i = 0; i < sizeof(keys) / sizeof(keys[0]); i++) {
        write_large(&store, keys[i], false);
    }
    compact_all(db);
    glob_t blobs = {0};
    assert_int_equal(glob(path_in(*state, "state/*.blob"), 0, NULL, &blobs), 0);

    pthread_t compactor;
    char *message = NULL;
    sem_init(&gate.entered, 0, 0);
    sem_init(&gate.released, 0, 0);
    gate.armed = true;
    assert_int_equal(pthread_create(&compactor, NULL, compact_all, db), 0);
    sem_wait(&gate.entered);
    rocksdb_set_options(db->db, 1, (const char *const[]){"enable_blob_garbage_collection"},
                        (const char *const[]){"true"}, &message);
    sem_post(&gate.released);
    pthread_join(compactor, NULL);
    assert_null(message);
    assert_true(path_exists(blobs.gl_pathv[0])); /* that compaction had the old options */

    compact_all(db);
    store_rocksdb_close(&store);
    assert_false(path_exists(blobs.gl_pathv[0]));
    globfree(&blobs);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, place_create, place_destroy)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_options_keep_known_bugs_out_of_reach),
        TEST(test_last_blob_files_are_deleted_with_their_keys),
        TEST(test_compaction_splits_files_at_the_first_key_byte),
        TEST(test_empty_wal_files_do_not_pile_up),
        TEST(test_blob_gc_enabled_during_a_compaction_stays_enabled),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
