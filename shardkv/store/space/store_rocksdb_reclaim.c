/* See store_space.h. Each function holds db->space.mutex, which keeps replace() out.
 *
 * RocksDB runs a manual compaction in steps of at most max_compaction_bytes, and deletes the input
 * of each step before the next one. How much a step writes is not known in advance: it is nothing if
 * all rows are deleted. So a pass always starts, and is canceled if the disk is about to fill.
 *
 * RocksDB 7.8 leaves canceled output on disk, so the store then triggers a search for unused
 * files. A pass rewrites the whole last level only if that may hold garbage. Blob files follow,
 * in rounds of a few memtables that fit the free space.
 *
 * To estimate garbage, each write to RocksDB looks up the old values of up to 256 keys. The
 * write buffer is sampled too, so an idle server needs no flush. At startup, SST entry counts
 * give a high estimate. Garbage that a view pins counts again when the view closes. */
#include "shardkv/store/space/store_space.h"

#include "base/clock.h"
#include "base/codec.h"
#include "base/min_max.h"
#include "base/threads/thread.h"
#include "shardkv/store/store_rocksdb_internal.h"

enum {
    ENTRY_OVERHEAD_BYTES = 8,
    SAMPLE_READ_BYTES_MAX = 1024 * 1024,
    UNKNOWN_GARBAGE_BYTES_MAX = 256 * 1024 * 1024,
    FLOOR_BYTES_MAX = 256 * 1024 * 1024,
    BLOB_GARBAGE_SHARE = 10, /* less is not worth rewriting the blob files */
    BLOB_ROUNDS_MAX = 256,
    BLOB_ROUND_MEMTABLES = 4,
    CHECKS_PER_TUNING = 500,
};
#define CHECK_INTERVAL_NS (2 * NS_PER_MS)

static uint64_t file_bytes(const struct store_rocksdb *db)
{
    return store__property(db, "rocksdb.live-sst-files-size") +
           store__property(db, "rocksdb.live-blob-file-size");
}

/* ---- estimating ---- */

void store_sample_add(struct store_sample *sample, const struct store_row *row)
{
    put_u8(&sample->rows, row->deleted);
    put_sized(&sample->rows, row->key);
}

size_t store_sample_pick(uint64_t seed, size_t step, size_t population)
{
    const uint64_t prime = 2654435761u; /* larger than any population */
    return (size_t)((seed % population + step) * prime % population);
}

/* Looks up the values that the rows replace. A read error is left to the next real reader. */
static uint64_t estimate(const struct store_rocksdb *db, const struct store_sample *sample)
{
    struct reader reader = reader_of(buf_view(&sample->rows));
    uint64_t bytes = 0;
    uint64_t count = 0;
    for (; reader_left(&reader) > 0 && bytes < SAMPLE_READ_BYTES_MAX; count++) {
        bool deleted = get_u8(&reader) != 0;
        struct bytes key = get_sized(&reader, UINT32_MAX);
        char *message = NULL;
        rocksdb_pinnableslice_t *old =
            rocksdb_get_pinned(db->db, db->read, (const char *)key.data, key.size, &message);
        rocksdb_free(message);
        bytes += deleted ? key.size + ENTRY_OVERHEAD_BYTES : 0;
        if (old != NULL) {
            size_t size = 0;
            (void)rocksdb_pinnableslice_value(old, &size);
            bytes += key.size + size + ENTRY_OVERHEAD_BYTES;
            rocksdb_pinnableslice_destroy(old);
        }
    }
    return count == 0 ? 0 : bytes * sample->population / count;
}

uint64_t store_space_estimate(const struct store *store, const struct store_sample *sample)
{
    struct store_rocksdb *db = store->store;
    pthread_mutex_lock(&db->space.mutex);
    uint64_t bytes = db->db != NULL ? estimate(db, sample) : 0;
    pthread_mutex_unlock(&db->space.mutex);
    return bytes;
}

void store__note_garbage(struct store_rocksdb *db, const struct store_row *const *rows,
                         size_t count)
{
    if (!db->space.tracks_garbage) {
        return;
    }
    /* Deletes have a sample of their own, so that many puts do not hide a few of them. */
    struct store_sample samples[2] = {0};
    uint64_t seed = rocksdb_get_latest_sequence_number(db->db);
    size_t deleted_count = 0;
    for (size_t i = 0; i < count; i++) {
        deleted_count += rows[i]->deleted;
    }
    samples[0].population = count - deleted_count;
    samples[1].population = deleted_count;
    uint64_t missing[2] = {min_of(samples[0].population, STORE_SAMPLE_ROWS / 2),
                           min_of(samples[1].population, STORE_SAMPLE_ROWS / 2)};
    for (size_t i = 0; i < count && missing[0] + missing[1] > 0; i++) {
        const struct store_row *row = rows[store_sample_pick(seed, i, count)];
        if (missing[row->deleted] > 0) {
            missing[row->deleted]--;
            store_sample_add(&samples[row->deleted], row);
        }
    }
    for (size_t i = 0; i < 2; i++) {
        atomic_fetch_add(&db->space.new_garbage_bytes, estimate(db, &samples[i]));
        buf_deinit(&samples[i].rows);
    }
}

struct entry_counts {
    uint64_t upper;                    /* above the last level */
    uint64_t bottom, bottom_deletions; /* in it */
};

static struct entry_counts count_entries(const struct store_rocksdb *db)
{
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db->db);
    int count = rocksdb_livefiles_count(files);
    struct entry_counts counts = {0};
    for (int i = 0; i < count; i++) {
        int level = rocksdb_livefiles_level(files, i);
        uint64_t entries = rocksdb_livefiles_entries(files, i);
        if (level > 0 && level == rocksdb_livefiles_level(files, count - 1)) {
            counts.bottom += entries;
            counts.bottom_deletions += rocksdb_livefiles_deletions(files, i);
        } else { /* RocksDB loads the counts of only some files */
            counts.upper += entries > 0 ? entries : rocksdb_livefiles_size(files, i) / 16;
        }
    }
    rocksdb_livefiles_destroy(files);
    return counts;
}

/* For files that were written before the store was opened. It errs on the high side: each entry
 * above the last level is assumed to replace a row. */
static uint64_t guess_garbage(const struct store_rocksdb *db)
{
    struct entry_counts counts = count_entries(db);
    uint64_t suspects = counts.upper + counts.bottom_deletions;
    uint64_t rows = store__property(db, "rocksdb.estimate-num-keys");
    uint64_t if_average = suspects * (file_bytes(db) / (rows > suspects ? rows : suspects + 1));
    uint64_t if_large = suspects * STORE_LARGE_VALUE_BYTES;
    if_large = if_large < UNKNOWN_GARBAGE_BYTES_MAX ? if_large : UNKNOWN_GARBAGE_BYTES_MAX;
    uint64_t blobs = suspects > 0 ? store__property(db, "rocksdb.live-blob-file-size") : 0;
    return (if_average > if_large ? if_average : if_large) + blobs;
}

static bool has_snapshot_before(const struct store_rocksdb *db, uint64_t sequence)
{
    uint64_t oldest = store__property(db, "rocksdb.oldest-snapshot-sequence"); /* 0: none */
    return oldest != 0 && oldest < sequence;
}

static void update_ledger(struct store_rocksdb *db)
{
    struct store__ledger *ledger = &db->space.ledger;
    uint64_t bytes = file_bytes(db);
    if (!ledger->is_started) {
        *ledger = (struct store__ledger){.is_started = true, .garbage_bytes = guess_garbage(db)};
    }
    uint64_t garbage = ledger->garbage_bytes + atomic_exchange(&db->space.new_garbage_bytes, 0);
    uint64_t freed = ledger->file_bytes > bytes ? ledger->file_bytes - bytes : 0;
    garbage -= freed < garbage ? freed : garbage;
    if (ledger->pinned_before != 0 && !has_snapshot_before(db, ledger->pinned_before)) {
        garbage += ledger->pinned_bytes;
        ledger->pinned_bytes = 0;
        ledger->pinned_before = 0;
    }
    /* A compaction under a snapshot carries garbage into the last level. */
    ledger->bottom_has_garbage |= has_snapshot_before(db, ledger->sequence);
    ledger->sequence = rocksdb_get_latest_sequence_number(db->db);
    uint64_t most = bytes + store__property(db, "rocksdb.cur-size-all-mem-tables");
    ledger->garbage_bytes = garbage < most ? garbage : most;
    ledger->file_bytes = bytes;
}

/* The garbage in blob files, if it is worth rewriting them; else 0. */
static uint64_t blob_garbage(const struct store_rocksdb *db, bool thorough)
{
    const struct store__disk disk = store__measure_disk(db);
    uint64_t garbage = store__property(db, "rocksdb.live-blob-file-garbage-size");
    bool needed = disk.free_bytes < 2 * disk.reserve_bytes && garbage > disk.reserve_bytes / 8;
    return thorough || needed || garbage > file_bytes(db) / BLOB_GARBAGE_SHARE ? garbage : 0;
}

void store_space_poll(const struct store *store, struct store_space *out)
{
    struct store_rocksdb *db = store->store;
    const struct store__ledger *ledger = &db->space.ledger;
    *out = (struct store_space){0};
    pthread_mutex_lock(&db->space.mutex);
    if (db->db != NULL) {
        const struct store__disk disk = store__measure_disk(db);
        update_ledger(db);
        uint64_t blobs = blob_garbage(db, false);
        *out = (struct store_space){
            .file_bytes = ledger->file_bytes,
            .garbage_bytes = ledger->garbage_bytes > blobs ? ledger->garbage_bytes : blobs,
            .free_bytes = disk.free_bytes,
            .reserve_bytes = disk.reserve_bytes,
            .pinned = ledger->pinned_before != 0,
            .backlogged = store__tune(db),
        };
    }
    pthread_mutex_unlock(&db->space.mutex);
}

/* ---- passes ---- */

struct compaction {
    rocksdb_t *db;
    bool rewrites_bottom;
    atomic_bool done;
};

static void *run_compaction(void *context)
{
    enum { BOTTOM_SKIP = 0, BOTTOM_FORCE = 2 };
    struct compaction *compaction = context;
    rocksdb_compactoptions_t *options = rocksdb_compactoptions_create();
    rocksdb_compactoptions_set_exclusive_manual_compaction(options, 0);
    rocksdb_compactoptions_set_bottommost_level_compaction(
        options, compaction->rewrites_bottom ? BOTTOM_FORCE : BOTTOM_SKIP);
    rocksdb_compact_range_opt(compaction->db, options, NULL, 0, NULL, 0);
    rocksdb_compactoptions_destroy(options);
    atomic_store(&compaction->done, true);
    return NULL;
}

static int reason_to_cancel(const struct store_rocksdb *db)
{
    if (store__refusal(db) != 0) {
        return ERR_SHUTDOWN;
    }
    return atomic_load(&db->space.stopping)                                           ? ERR_SHUTDOWN
           : atomic_load(&db->space.replacing)                                        ? ERR_BUSY
           : store__measure_disk(db).free_bytes < atomic_load(&db->space.floor_bytes) ? ERR_NO_SPACE
                                                                                      : 0;
}

bool store__pass_is_tight(const struct store_rocksdb *db)
{
    return atomic_load(&db->space.floor_bytes) > 0 &&
           store__measure_disk(db).free_bytes < FLOOR_BYTES_MAX;
}

void store__hold_pass(const struct store_rocksdb *db)
{
    /* Bounded, because the cancellation in turn waits for this thread. */
    for (int i = 0; i < 100 && reason_to_cancel(db) == ERR_NO_SPACE; i++) {
        thread_rest(CHECK_INTERVAL_NS, CHECK_INTERVAL_NS);
    }
}

/* Before RocksDB 9.2, a cancellation waits for automatic compactions (docs/internals/rocksdb.md), and
 * this thread cannot watch the disk meanwhile. So no further one may start. */
static void set_canceling(struct store_rocksdb *db, bool is_canceling)
{
    pthread_mutex_lock(&db->space.tuning_mutex);
    db->space.is_canceling = is_canceling;
    pthread_mutex_unlock(&db->space.tuning_mutex);
    (void)store__tune(db);
}

/* One manual compaction on a second thread, while this one watches the disk. */
static int compact(struct store_rocksdb *db, bool rewrites_bottom)
{
    struct compaction compaction = {.db = db->db, .rewrites_bottom = rewrites_bottom};
    uint64_t errors = store__property(db, "rocksdb.background-errors");
    uint64_t floor = store__measure_disk(db).free_bytes / 8 +
                     (uint64_t)db->compaction_threads * 2 * STORE__FILE_BUFFER_BYTES;
    atomic_store(&db->space.floor_bytes, floor < FLOOR_BYTES_MAX ? floor : FLOOR_BYTES_MAX);
    store__end_aside(db);
    store__expect_work(db);
    pthread_t thread;
    int error = reason_to_cancel(db);
    error =
        error != 0 ? error : thread_start(&thread, "store-compact", run_compaction, &compaction);
    bool started = error == 0;
    for (uint64_t i = 1; error == 0 && !atomic_load(&compaction.done); i++) {
        thread_rest(CHECK_INTERVAL_NS, CHECK_INTERVAL_NS);
        error = reason_to_cancel(db);
        if (i % CHECKS_PER_TUNING == 0) {
            (void)store__tune(db);
        }
    }
    if (started) {
        set_canceling(db, error != 0);
        rocksdb_disable_manual_compaction(db->db);
        pthread_join(thread, NULL);
        rocksdb_enable_manual_compaction(db->db);
        (void)store__delete_unused_files(db);
        set_canceling(db, false);
    }
    atomic_store(&db->space.floor_bytes, 0);
    store__end_aside(db);
    /* The C API returns no status. */
    return store__property(db, "rocksdb.background-errors") > errors ? ERR_IO : error;
}

static void set_blob_gc_share(struct store_rocksdb *db, double share)
{
    pthread_mutex_lock(&db->space.tuning_mutex);
    db->space.pass_blob_gc_share = share;
    pthread_mutex_unlock(&db->space.tuning_mutex);
    (void)store__tune(db);
}

/* Until a round ends, its old files stay and level 0 is not compacted, so a long round would double
 * the store and stop the writes. But each round also rewrites all SST files. */
static uint64_t blob_round_bytes(struct store_rocksdb *db, uint64_t blob_bytes)
{
    uint64_t bytes = max_of(BLOB_ROUND_MEMTABLES * db->space.memtable_bytes,
                            4 * store__property(db, "rocksdb.live-sst-files-size"));
    return min_of(max_of(bytes, 2 * blob_bytes / BLOB_ROUNDS_MAX),
                  store__measure_disk(db).free_bytes / 2);
}

/* A blob file is deleted only after all SST files that refer to it are rewritten. Each round does
 * that for the oldest blob files. */
static int collect_blobs(struct store_rocksdb *db, bool thorough)
{
    uint64_t left = store__property(db, "rocksdb.num-blob-files");
    int error = 0;
    for (int i = 0; i < BLOB_ROUNDS_MAX && error == 0 && left > 0; i++) {
        uint64_t files = store__property(db, "rocksdb.num-blob-files");
        if (files == 0 || blob_garbage(db, thorough) == 0) {
            break;
        }
        uint64_t average = store__property(db, "rocksdb.live-blob-file-size") / files + 1;
        uint64_t count = blob_round_bytes(db, average * files) / average;
        count = count == 0 ? 1 : count < left ? count : left;
        set_blob_gc_share(db, count >= files ? 1 : ((double)count + 0.5) / (double)files);
        error = compact(db, true);
        left -= count;
    }
    set_blob_gc_share(db, 0);
    return error;
}

static int run_pass(struct store_rocksdb *db, bool thorough)
{
    struct store__ledger *ledger = &db->space.ledger;
    update_ledger(db);
    (void)store__tune(db);
    bool pinned = has_snapshot_before(db, ledger->sequence);
    int error = compact(db, false);
    struct entry_counts counts = count_entries(db);
    if (error == 0 && (thorough || (!pinned && (ledger->bottom_has_garbage ||
                                                counts.bottom_deletions > counts.bottom / 100)))) {
        error = compact(db, true);
    }
    error = error != 0 ? error : collect_blobs(db, thorough);
    if (error != 0) {
        return error;
    }
    if (pinned) {
        ledger->pinned_bytes += ledger->garbage_bytes;
        ledger->pinned_before = ledger->sequence;
    }
    ledger->bottom_has_garbage = pinned;
    ledger->garbage_bytes = 0;
    ledger->file_bytes = file_bytes(db);
    return 0;
}

int store_space_compact(const struct store *store, bool thorough)
{
    struct store_rocksdb *db = store->store;
    pthread_mutex_lock(&db->space.mutex);
    int error = db->db != NULL ? run_pass(db, thorough) : ERR_BUSY;
    pthread_mutex_unlock(&db->space.mutex);
    return error;
}

void store_space_stop(const struct store *store)
{
    struct store_rocksdb *db = store->store;
    atomic_store(&db->space.stopping, true);
}
