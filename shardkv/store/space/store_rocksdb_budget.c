/* Keeps RocksDB's own writes within the free disk space, because a failed write is final.
 *
 *   - Memtables, levels and SST files shrink with the disk, so each flush and compaction is small.
 *   - Automatic compactions cannot be canceled, so they pause while the largest one might not fit.
 *     Passes (store_rocksdb_reclaim.c) do their work meanwhile.
 *   - A flush or an ingestion that does not fit waits.
 *   - Compactions are deferred, or run concurrently, only while there is plenty of space.
 *
 * Deferring raises the limit of level 0 from 8 to 16 files, which rewrites the lower levels half
 * as often. It also needs mostly small values, and memtables of at least 32 MiB. More than 500
 * gets and seeks per second in RocksDB end it for a minute.
 *
 * With a backlog, up to --compaction-threads compactions run at once, and those of level 0 and
 * manual ones are split into as many parts. The disk must not be small, and twice the store must
 * fit into its free space. On a small disk, files are not preallocated. */
#include "base/assert.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/threads/thread.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <sys/statvfs.h>

METRIC(store_compactions_paused, GAUGE,
       "1 while automatic compactions are paused because one might not fit on the disk")

enum {
    MEMTABLE_BYTES_MIN = 256 * 1024,
    MEMTABLE_DISK_SHARE = 256,
    MEMTABLE_FREE_SHARE = 32, /* level 0 can have some 20 memtables' worth of files */
    SMALL_LEVEL0_TABLES = 4,
    /* A base level smaller than level 0 would pass every row on at once, and so write it twice. */
    BASE_LEVEL_MEMTABLES = 4,
    /* The input of one compaction, in SST files: RocksDB's default, and what stays below a quarter
     * of a small disk's reserve. */
    COMPACTION_TABLES = 25,
    SMALL_COMPACTION_TABLES = 6,
    METADATA_BYTES = 128 * 1024, /* for MANIFEST records and an OPTIONS file */
    BLOB_FILES_SPARE = 256,
    /* A replica with smaller memtables lacks the memory to read as many files at once. */
    DEFER_MEMTABLE_BYTES_MIN = 32 * 1024 * 1024,
    DEFER_READS_PER_S_MAX = 500,
    /* Files beyond store__ingest_level0_max at which RocksDB delays and stops writes: */
    SLOWDOWN_LEVEL0_TABLES = 4,
    STOP_LEVEL0_TABLES = 20,
};
#define READ_MEMORY_NS (60 * NS_PER_S)

static uint64_t smaller(uint64_t a, uint64_t b)
{
    return a < b ? a : b;
}

struct store__disk store__measure_disk(const struct store_rocksdb *db)
{
    struct statvfs disk;
    if (statvfs(db->path, &disk) != 0 || disk.f_blocks == 0) {
        /* A failing disk shows at the next write. */
        return (struct store__disk){.size_bytes = INT64_MAX, .free_bytes = INT64_MAX};
    }
    struct store__disk out = {.size_bytes = (uint64_t)disk.f_blocks * disk.f_frsize,
                              .free_bytes = (uint64_t)disk.f_bavail * disk.f_frsize};
    if (db->space.reserve != NULL) {
        out.reserve_bytes = db->space.reserve(db->space.reserve_bytes, out.size_bytes);
    }
    return out;
}

/* ---- the largest automatic compaction ---- */

static struct bytes file_bound(const rocksdb_livefiles_t *files, int i, bool last)
{
    size_t size = 0;
    const char *key =
        (last ? rocksdb_livefiles_largestkey : rocksdb_livefiles_smallestkey)(files, i, &size);
    return bytes_of(key, size);
}

/* The list is ordered by level, and from level 1 on by key. */
static int level_end(const rocksdb_livefiles_t *files, int first)
{
    int end = first;
    while (end < rocksdb_livefiles_count(files) &&
           rocksdb_livefiles_level(files, end) == rocksdb_livefiles_level(files, first)) {
        end++;
    }
    return end;
}

/* The largest input of a compaction from the level that starts at `first` into the next one. */
static uint64_t largest_input_bytes(const rocksdb_livefiles_t *files, int first)
{
    int end = level_end(files, first);
    int lower_end = level_end(files, end);
    uint64_t largest = 0;
    for (int i = first, lower = end; i < end; i++) {
        while (lower < lower_end &&
               bytes_compare(file_bound(files, lower, true), file_bound(files, i, false)) < 0) {
            lower++;
        }
        uint64_t bytes = rocksdb_livefiles_size(files, i);
        for (int j = lower; j < lower_end && bytes_compare(file_bound(files, j, false),
                                                           file_bound(files, i, true)) <= 0;
             j++) {
            bytes += rocksdb_livefiles_size(files, j);
        }
        largest = bytes > largest ? bytes : largest;
    }
    return largest;
}

static uint64_t largest_compaction_bytes(const struct store_rocksdb *db)
{
    int base_level = (int)store__property(db, "rocksdb.base-level");
    const rocksdb_livefiles_t *files = rocksdb_livefiles(db->db);
    int count = rocksdb_livefiles_count(files);
    uint64_t largest = 0;
    for (int i = 0; i < count && rocksdb_livefiles_level(files, i) <= base_level; i++) {
        largest += rocksdb_livefiles_size(files, i); /* level 0 goes into all of the base level */
    }
    for (int first = 0; first < count; first = level_end(files, first)) {
        uint64_t bytes =
            rocksdb_livefiles_level(files, first) > 0 ? largest_input_bytes(files, first) : 0;
        largest = bytes > largest ? bytes : largest;
    }
    rocksdb_livefiles_destroy(files);
    return largest;
}

/* ---- options ---- */

/* While blob garbage collection is on, every compaction rewrites the oldest quarter of the blob
 * files, however little garbage they hold. So it is on only from half of the bytes being garbage
 * until a third is, or when many small flushes have left too many files. */
static bool wants_blob_gc(const struct store_rocksdb *db, uint64_t file_bytes)
{
    uint64_t bytes = store__property(db, "rocksdb.live-blob-file-size");
    uint64_t garbage = store__property(db, "rocksdb.live-blob-file-garbage-size");
    uint64_t files = store__property(db, "rocksdb.num-blob-files");
    uint64_t needed = bytes / file_bytes;
    return db->space.tuning.blob_gc_share > 0
               ? garbage > bytes / 3 || files > needed + needed / 2 + BLOB_FILES_SPARE / 2
               : garbage > bytes / 2 || files > needed * 2 + BLOB_FILES_SPARE;
}

uint64_t store__base_level_bytes(uint64_t memtable_bytes)
{
    return memtable_bytes > STORE_MEMTABLE_BYTES_DEFAULT ? memtable_bytes * BASE_LEVEL_MEMTABLES
                                                         : STORE__LEVEL1_BYTES;
}

/* Halves `bytes` until it is within `limit`, so that the options change rarely. */
static uint64_t shrink(uint64_t bytes, uint64_t limit)
{
    while (bytes > limit && bytes / 2 >= MEMTABLE_BYTES_MIN) {
        bytes /= 2;
    }
    return bytes;
}

static uint64_t wanted_memtable_bytes(const struct store__space *space)
{
    return space->resized_memtable_bytes != 0 ? space->resized_memtable_bytes
                                              : space->memtable_bytes;
}

/* Whether many gets or scans have lately missed the caches. */
static bool is_read(struct store_rocksdb *db)
{
    struct store__space *space = &db->space;
    uint64_t now_ns = clock_now_ns(clock_system());
    if (atomic_load(&db->read_count) > DEFER_READS_PER_S_MAX) {
        space->read_until_ns = now_ns + READ_MEMORY_NS;
    }
    if (now_ns - space->reads_counted_ns >= NS_PER_S) {
        space->reads_counted_ns = now_ns;
        atomic_store(&db->read_count, 0);
    }
    return now_ns < space->read_until_ns;
}

/* A compaction of level 0 rewrites the levels below, so twice the files cost little more. Each file
 * slows down uncached reads, however, and holds garbage. */
static void choose_deferral(struct store_rocksdb *db, const struct store__disk *disk,
                            struct store__tuning *tuning)
{
    uint64_t sst_bytes = store__property(db, "rocksdb.live-sst-files-size");
    bool has_space = !atomic_load(&db->space.is_cramped) &&
                     tuning->memtable_bytes * 4 <= disk->free_bytes / MEMTABLE_FREE_SHARE;
    tuning->defers = !is_read(db) && has_space &&
                     tuning->memtable_bytes >= DEFER_MEMTABLE_BYTES_MIN &&
                     sst_bytes >= tuning->memtable_bytes &&
                     sst_bytes >= store__property(db, "rocksdb.live-blob-file-size");
    tuning->base_level_bytes *= tuning->defers ? 2 : 1;
    tuning->is_level0_deep =
        tuning->defers || (has_space && db->space.tuning.is_level0_deep &&
                           store__level0_tables(db) > STORE__MERGE_LEVEL0_TABLES);
}

/* Concurrent compactions have disjoint inputs, so together they write at most one copy of the
 * store. */
static bool is_short_of_space(const struct store_rocksdb *db, const struct store__disk *disk)
{
    if (db->compaction_threads == 1 || disk->reserve_bytes == 0) {
        return false;
    }
    uint64_t bytes = store__property(db, "rocksdb.live-sst-files-size") +
                     store__property(db, "rocksdb.live-blob-file-size") + disk->reserve_bytes;
    return atomic_load(&db->space.is_cramped) || bytes > disk->free_bytes / 2;
}

static struct store__tuning choose(struct store_rocksdb *db, const struct store__disk *disk)
{
    struct store__space *space = &db->space;
    bool guarded = disk->reserve_bytes > 0;
    uint64_t disk_limit = guarded ? disk->size_bytes / MEMTABLE_DISK_SHARE : UINT64_MAX;
    uint64_t limit = smaller(disk_limit, disk->free_bytes / MEMTABLE_FREE_SHARE);
    uint64_t blob_bytes = store__property(db, "rocksdb.live-blob-file-size");
    struct store__tuning tuning = {.blob_gc_share = space->pass_blob_gc_share,
                                   .paused = space->is_canceling};
    if (tuning.blob_gc_share == 0 && (!guarded || blob_bytes / 2 < disk->free_bytes) &&
        wants_blob_gc(db, shrink(STORE__VALUES_FILE_BYTES, disk_limit))) {
        tuning.blob_gc_share = 0.25;
    }
    if (!guarded) {
        tuning.memtable_bytes = space->resized_memtable_bytes;
        return tuning;
    }
    tuning.memtable_bytes = shrink(wanted_memtable_bytes(space), limit);
    tuning.base_level_bytes = shrink(store__base_level_bytes(space->memtable_bytes), limit * 2);
    tuning.table_bytes = shrink(STORE__TABLE_BYTES, disk_limit / 2);
    uint64_t sst_bytes = store__property(db, "rocksdb.live-sst-files-size");
    uint64_t other_bytes = (uint64_t)((double)blob_bytes * tuning.blob_gc_share) +
                           2 * tuning.memtable_bytes + disk->reserve_bytes / 4;
    uint64_t usable = disk->free_bytes - disk->free_bytes / 4; /* clients write meanwhile */
    tuning.paused |=
        sst_bytes + other_bytes > usable && largest_compaction_bytes(db) + other_bytes > usable;
    atomic_store(&space->is_cramped,
                 tuning.table_bytes < STORE__TABLE_BYTES || sst_bytes * 2 > disk->free_bytes);
    choose_deferral(db, disk, &tuning);
    return tuning;
}

static uint64_t level0_trigger(const struct store__tuning *tuning)
{
    if (tuning->defers) {
        return 2 * STORE__MERGE_LEVEL0_TABLES;
    }
    return tuning->base_level_bytes < STORE__LEVEL1_BYTES / 2 ? SMALL_LEVEL0_TABLES
                                                              : STORE__MERGE_LEVEL0_TABLES;
}

uint64_t store__ingest_level0_max(const struct store__tuning *tuning)
{
    return tuning->is_level0_deep ? 2 * STORE__INGEST_LEVEL0_MAX : STORE__INGEST_LEVEL0_MAX;
}

static int apply(const struct store_rocksdb *db, const struct store__tuning *tuning)
{
    uint64_t tables =
        tuning->table_bytes < STORE__TABLE_BYTES ? SMALL_COMPACTION_TABLES : COMPACTION_TABLES;
    const struct {
        const char *name;
        double value;
    } options[] = {
        {"enable_blob_garbage_collection", tuning->blob_gc_share > 0},
        {"blob_garbage_collection_age_cutoff",
         tuning->blob_gc_share > 0 ? tuning->blob_gc_share : 0.25},
        {"disable_auto_compactions", tuning->paused},
        {"write_buffer_size", (double)tuning->memtable_bytes},
        {"arena_block_size", (double)smaller(tuning->memtable_bytes / 4, STORE__ARENA_BLOCK_BYTES)},
        {"max_bytes_for_level_base", (double)tuning->base_level_bytes},
        {"target_file_size_base", (double)tuning->table_bytes},
        {"blob_file_size", (double)(2 * tuning->table_bytes)},
        {"max_compaction_bytes",
         (double)smaller(tables * tuning->table_bytes, 7 * tuning->base_level_bytes)},
        {"level0_file_num_compaction_trigger", (double)level0_trigger(tuning)},
        {"level0_slowdown_writes_trigger",
         (double)(store__ingest_level0_max(tuning) + SLOWDOWN_LEVEL0_TABLES)},
        {"level0_stop_writes_trigger",
         (double)(store__ingest_level0_max(tuning) + STOP_LEVEL0_TABLES)},
    };
    enum { COUNT = sizeof(options) / sizeof(options[0]), COUNT_WITHOUT_SIZES = 3 };
    enum { COUNT_WITH_MEMTABLE = COUNT_WITHOUT_SIZES + 2 };
    const char *names[COUNT];
    const char *values[COUNT];
    char texts[COUNT][32];
    for (size_t i = 0; i < COUNT; i++) {
        snprintf(texts[i], sizeof(texts[i]), "%.15g", options[i].value);
        names[i] = options[i].name;
        values[i] = texts[i];
    }
    int count = tuning->table_bytes > 0      ? COUNT
                : tuning->memtable_bytes > 0 ? COUNT_WITH_MEMTABLE
                                             : COUNT_WITHOUT_SIZES;
    return store__set_options(db, count, names, values);
}

static bool is_same(const struct store__tuning *a, const struct store__tuning *b)
{
    return a->memtable_bytes == b->memtable_bytes && a->base_level_bytes == b->base_level_bytes &&
           a->table_bytes == b->table_bytes && a->blob_gc_share == b->blob_gc_share &&
           a->paused == b->paused && a->defers == b->defers &&
           a->is_level0_deep == b->is_level0_deep;
}

bool store__tune(struct store_rocksdb *db)
{
    struct store__space *space = &db->space;
    pthread_mutex_lock(&space->tuning_mutex);
    const struct store__disk disk = store__measure_disk(db);
    const struct store__tuning tuning = choose(db, &disk);
    uint64_t level0 = store__level0_tables(db);
    store__update_pools(db, is_short_of_space(db, &disk),
                        !tuning.paused && level0 > level0_trigger(&tuning));
    if (!is_same(&tuning, &space->tuning) && disk.free_bytes >= METADATA_BYTES / 2 &&
        apply(db, &tuning) == 0) {
        space->tuning = tuning;
        metric_set(&store_compactions_paused, tuning.paused);
    }
    bool shrunk = tuning.memtable_bytes > 0 && tuning.memtable_bytes < wanted_memtable_bytes(space);
    atomic_store(&space->write_bytes_max, shrunk ? tuning.memtable_bytes : UINT64_MAX);
    pthread_mutex_unlock(&space->tuning_mutex);
    return tuning.paused && level0 >= level0_trigger(&tuning);
}

struct store__tuning store__current_tuning(struct store_rocksdb *db)
{
    pthread_mutex_lock(&db->space.tuning_mutex);
    const struct store__tuning tuning = db->space.tuning;
    pthread_mutex_unlock(&db->space.tuning_mutex);
    return tuning;
}

uint64_t store__write_bytes_max(void *store)
{
    struct store_rocksdb *db = store;
    return atomic_load(&db->space.write_bytes_max);
}

/* ---- writes that do not fit ---- */

static bool fits(const struct store_rocksdb *db, uint64_t bytes)
{
    if (db->space.reserve_bytes == 0) {
        return true;
    }
    uint64_t unflushed = store__property(db, "rocksdb.cur-size-all-mem-tables");
    return bytes + unflushed + METADATA_BYTES <= store__measure_disk(db).free_bytes;
}

int store__await_space(struct store_rocksdb *db, uint64_t bytes)
{
    for (bool logged = false; store__refusal(db) == 0 && !fits(db, bytes); logged = true) {
        if (atomic_load(&db->space.stopping)) {
            return ERR_NO_SPACE;
        }
        if (!logged) {
            log_event(LOG_WARN, "store.waiting_for_space", "path=%s free_bytes=%" PRIu64, db->path,
                      store__measure_disk(db).free_bytes);
        }
        thread_rest(50 * NS_PER_MS, 50 * NS_PER_MS);
    }
    return store__refusal(db);
}

struct row_cursor {
    const struct store_row *const *rows;
    size_t left;
};

/* store_next_row_fn. A tombstone takes as much space as an empty value. */
static bool next_row(void *context, struct store_row *out)
{
    struct row_cursor *cursor = context;
    if (cursor->left == 0) {
        return false;
    }
    *out = (struct store_row){.key = cursor->rows[0]->key, .value = cursor->rows[0]->value};
    cursor->rows++;
    cursor->left--;
    return true;
}

int store__await_space_for_rows(struct store_rocksdb *db, const struct store_row *const *rows,
                                size_t count, bool *barely)
{
    enum { ROW_OVERHEAD_BYTES = 48 }; /* in a memtable */
    uint64_t bytes = 0;
    for (size_t i = 0; i < count; i++) {
        bytes += rows[i]->key.size + rows[i]->value.size + ROW_OVERHEAD_BYTES;
    }
    *barely = count > 0 && !fits(db, bytes);
    if (!*barely) {
        return store__refusal(db);
    }
    struct buf table = {0}; /* built in memory, to learn the compressed size */
    if (store__table_make(db, next_row, &(struct row_cursor){rows, count}, &table) == 0) {
        bytes = table.size;
    }
    buf_deinit(&table);
    return store__await_space(db, bytes);
}
