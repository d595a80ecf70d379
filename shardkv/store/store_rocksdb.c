/* The store over RocksDB 7.8: the whole of it, its batches and its gets. Many rows at once go by
 * store_rocksdb_rows.c, views and iterators by store_rocksdb_views.c.
 *
 * One column family and no RocksDB log, so that what is on disk is always a prefix of the batches
 * written (a memtable is flushed whole, in order). The data directory `dir` holds RocksDB's files
 * and nothing else.
 *
 * Threads: one writer; reads, views, flush and checkpoint from any thread. replace() and close need
 * that nobody else is inside: the owner's gate sees to that (kv_snapshot.c).
 *
 * replace(), and what open makes of a crash in it:
 *     dir is old, staged is whole          1. rename dir -> dir.old, sync parent
 *     no dir, dir.old is old               open: rename back; the owner calls replace again
 *                                          2. rename staged -> dir, sync both parents
 *     dir is new, dir.old is old           open: removes dir.old
 *                                          3. remove dir.old
 *
 * Reasons for the options:
 *   - Universal compaction uses less CPU, but needs twice the disk space at unpredictable times.
 *   - Level 0 is compacted at 8 files. Fewer cost CPU for puts, and more slow down uncached
 *     gets.
 *   - Compactions start a new file when the first key byte changes. That separates data from
 *     metadata, so the files of a restore or migration rarely need rewriting.
 *   - Blob collection starts at 50% garbage, because it moves the oldest quarter regardless.
 *   - Turning compression off, 4 KiB blocks and batched_multi_get gain no speed.
 *   - Memory-mapped files would speed up uncached gets, but a disk error would raise SIGBUS.
 *   - RocksDB's row cache is indexed by file, so every compaction would invalidate it.
 *   - The info log gets only its header, because a failed write there is fatal too. */
#include "base/assert.h"
#include "base/log.h"
#include "base/mutant.h"
#include "base/vfs/vfs.h"
#include "shardkv/store/space/memtable_sample.h"
#include "shardkv/store/store_failure.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    MEMTABLES_MAX = 2,
    OPEN_FILES_MAX = 256,
    BLOCK_BYTES = 8 * 1024,
    METADATA_BLOCK_BYTES = 4 * 1024,
    BLOOM_BITS = 10,
    INFO_LOG_BYTES_MAX = 1024 * 1024,
    INFO_LOG_FILES_MAX = 2,
    MANIFEST_BYTES_MAX = 4 * 1024 * 1024,
    INGEST_BYTES_MIN = 1024 * 1024,
    CACHE_SHARD_BITS = 4,       /* many threads read */
    TABLE_CACHE_SHARD_BITS = 2, /* it holds some hundred files, and each shard its part of them */
    MERGE_READAHEAD_BYTES = 1024 * 1024, /* of each table that is merged */
    ROWS_A_LOOK = 4096,                  /* between two looks at whether to go on */
    BATCH_BYTES_KEPT_MAX = 1024 * 1024,
};

struct store_batch {
    rocksdb_writebatch_t *batch;
};

/* RocksDB's C API gives only words. A file that it lists and that is gone is no bad moment of the disk:
 * it does not come back, so the replica needs its data from the others, as for a bit that is wrong. */
static int error_of(const char *message)
{
    return strstr(message, "No space left") != NULL ? ERR_NO_SPACE
           : strncmp(message, "Corruption", 10) == 0 ||
                   strstr(message, "No such file or directory") != NULL
               ? ERR_CORRUPT
               : ERR_IO;
}

int store__failed(const struct store_rocksdb *db, const char *action, char *message)
{
    if (message == NULL) {
        return 0;
    }
    int error = error_of(message);
    struct scope *scope = scope_enter(db->scope);
    log_event(LOG_ERROR, "store.failed", "action=%s error=%s path=%s reason=\"%s\"", action,
              err_name(error), db->path, message);
    if (error == ERR_CORRUPT) {
        store_failure_found(message, db->db != NULL);
    }
    (void)scope_enter(scope);
    rocksdb_free(message);
    return error;
}

int store__refusal(const struct store_rocksdb *db)
{
    return scope_has_failed(db->scope) ? ERR_IO : 0;
}

uint64_t store__property(const struct store_rocksdb *db, const char *name)
{
    uint64_t value = 0;
    int unknown = rocksdb_property_int(db->db, name, &value);
    ASSERT(unknown == 0);
    return value;
}

/* ---- batches and reads ----------------------------------------------------------------------- */

static struct store_batch *batch_create(void *store)
{
    (void)store;
    struct store_batch *batch = mem_alloc(sizeof(*batch));
    batch->batch = rocksdb_writebatch_create();
    return batch;
}

static void batch_destroy(struct store_batch *batch)
{
    if (batch != NULL) {
        rocksdb_writebatch_destroy(batch->batch);
        free(batch);
    }
}

static void batch_put(struct store_batch *batch, struct bytes key, struct bytes value)
{
    rocksdb_writebatch_put(batch->batch, (const char *)key.data, key.size, (const char *)value.data,
                           value.size);
}

static void batch_give(struct store_batch *batch, struct bytes key, struct buf *value)
{
    batch_put(batch, key, buf_view(value));
    buf_deinit(value);
}

static void batch_delete(struct store_batch *batch, struct bytes key)
{
    rocksdb_writebatch_delete(batch->batch, (const char *)key.data, key.size);
}

static int db_write(void *store, struct store_batch *batch)
{
    struct store_rocksdb *db = store;
    char *message = NULL;
    int error = store__refusal(db);
    if (error != 0) {
        return error;
    }
    store__end_aside(db);
    rocksdb_write(db->db, db->write, batch->batch, &message);
    error = store__failed(db, "write", message);
    if (error != 0) {
        return error;
    }
    size_t bytes = 0;
    (void)rocksdb_writebatch_data(batch->batch, &bytes);
    if (bytes >
        BATCH_BYTES_KEPT_MAX) { /* clearing would keep the memory of the largest batch for ever */
        rocksdb_writebatch_destroy(batch->batch);
        batch->batch = rocksdb_writebatch_create();
    } else {
        rocksdb_writebatch_clear(batch->batch);
    }
    return 0;
}

static int db_get(void *store, const struct store_view *view, struct bytes key,
                  struct store_value *out)
{
    struct store_rocksdb *db = store;
    char *message = NULL;
    atomic_fetch_add_explicit(&db->read_count, 1, memory_order_relaxed);
    rocksdb_pinnableslice_t *slice = rocksdb_get_pinned(
        db->db, view == NULL ? db->read : view->read, (const char *)key.data, key.size, &message);
    int error = store__failed(db, "get", message);
    if (error != 0) {
        return error;
    }
    if (slice == NULL) {
        return ERR_NOT_FOUND;
    }
    size_t size = 0;
    const char *data = rocksdb_pinnableslice_value(slice, &size);
    *out = (struct store_value){.bytes = bytes_of(data, size), .owner = slice};
    return 0;
}

static void value_release(void *store, struct store_value *value)
{
    (void)store;
    if (value->owner != NULL) {
        rocksdb_pinnableslice_destroy(value->owner);
        *value = (struct store_value){0};
    }
}

/* ---- the whole store ------------------------------------------------------------------------- */

static int db_flush(void *store)
{
    struct store_rocksdb *db = store;
    char *message = NULL;
    int error = store__await_space(db, 0);
    if (error != 0) {
        return error;
    }
    rocksdb_flush(db->db, db->flush, &message);
    return store__failed(db, "flush", message);
}

static int db_checkpoint(void *store, const char *dir)
{
    struct store_rocksdb *db = store;
    char *message = NULL;
    int error = store__refusal(db);
    if (error != 0) {
        return error;
    }
    rocksdb_checkpoint_t *checkpoint = rocksdb_checkpoint_object_create(db->db, &message);
    error = store__failed(db, "checkpoint", message);
    if (error != 0) {
        return error;
    }
    message = NULL;
    /* 0: always flushes the memtable first, which is what makes it whole while there is no RocksDB
     * log. */
    rocksdb_checkpoint_create(checkpoint, dir, 0, &message);
    error = store__failed(db, "checkpoint", message);
    rocksdb_checkpoint_object_destroy(checkpoint);
    return error;
}

/* Of a copy that is read once: nothing of it is kept. */
static rocksdb_options_t *make_check_options(void)
{
    rocksdb_block_based_table_options_t *table = rocksdb_block_based_options_create();
    rocksdb_block_based_options_set_no_block_cache(table, 1);
    rocksdb_options_t *options = rocksdb_options_create();
    rocksdb_options_set_block_based_table_factory(options, table);
    rocksdb_block_based_options_destroy(table);
    rocksdb_options_set_paranoid_checks(options, 1);
    rocksdb_options_set_max_open_files(options, OPEN_FILES_MAX);
    rocksdb_options_set_max_file_opening_threads(options, 1);
    rocksdb_options_set_stats_dump_period_sec(options, 0);
    rocksdb_options_set_info_log_level(options, 4 /* fatal */);
    return options;
}

static int read_all_rows(const struct store_rocksdb *db, rocksdb_t *copy, const atomic_bool *stop)
{
    rocksdb_readoptions_t *read = store__scan_options();
    rocksdb_iterator_t *iterator = rocksdb_create_iterator(copy, read);
    int error = 0;
    rocksdb_iter_seek_to_first(iterator);
    for (uint64_t i = 0; error == 0 && rocksdb_iter_valid(iterator) != 0; i++) {
        rocksdb_iter_next(iterator);
        error = i % ROWS_A_LOOK == 0 && atomic_load(stop) ? ERR_BUSY : 0;
    }
    char *message = NULL;
    rocksdb_iter_get_error(iterator, &message);
    error = message != NULL ? store__failed(db, "check_copy", message) : error;
    rocksdb_iter_destroy(iterator);
    rocksdb_readoptions_destroy(read);
    return error;
}

static int db_check_copy(void *store, const char *dir, const atomic_bool *stop)
{
    struct store_rocksdb *db = store;
    rocksdb_options_t *options = make_check_options();
    char *message = NULL;
    rocksdb_t *copy = rocksdb_open_for_read_only(options, dir, 0, &message);
    int error = store__failed(db, "check_copy", message);
    if (error == 0) {
        error = read_all_rows(db, copy, stop);
        rocksdb_close(copy);
    }
    rocksdb_options_destroy(options);
    return error;
}

void store__touch_empty_key(struct store_rocksdb *db, char **message)
{
    size_t size = 0;
    char *value = rocksdb_get(db->db, db->read, "", 0, &size, message);
    if (value != NULL) {
        rocksdb_put(db->db, db->write, "", 0, value, size, message);
    } else if (*message == NULL) {
        rocksdb_delete(db->db, db->write, "", 0, message);
    }
    rocksdb_free(value);
}

/* RocksDB before 9.10 drops every key with sequence number 0 in a compaction that runs under a
 * snapshot with sequence number 0. A database that has only ever ingested non-overlapping SST files
 * has both. One write through the memtable raises the sequence number before any snapshot exists.
 *
 * The write changes no row: it deletes the empty key, or rewrites its value if it has one. It need
 * not be durable, because no snapshot survives a crash and every open repeats this check.
 * It also protects files that 0.2.0 ingested. */
static void advance_sequence_number(struct store_rocksdb *db, char **message)
{
    if (rocksdb_get_latest_sequence_number(db->db) == 0) {
        store__touch_empty_key(db, message);
    }
}

/* The only place that opens the database for writing: at startup and after replace(). */
static int open_db(struct store_rocksdb *db, char *why, size_t why_size)
{
    char *message = NULL;
    atomic_store(&db->merge_rests_times, 0); /* nothing is known of these files yet */
    db->db = rocksdb_open(db->options, db->path, &message);
    db->space.ledger = (struct store__ledger){0};
    db->space.tuning = (struct store__tuning){.paused = db->space.reserve_bytes > 0};
    if (message == NULL) {
        if (!MUTANT(sequence_number_zero)) {
            advance_sequence_number(db, &message);
        }
        if (message == NULL) {
            (void)store__tune(db);
            return 0;
        }
        rocksdb_close(db->db);
    }
    db->db = NULL;
    snprintf(why, why_size, "%s: %s", db->path, message);
    return store__failed(db, "open", message);
}

static uint64_t unflushed_count(const struct store_rocksdb *db)
{
    return store__property(db, "rocksdb.num-entries-active-mem-table") +
           store__property(db, "rocksdb.num-entries-imm-mem-tables");
}

/* RocksDB's own flush at shutdown is turned off, because a failed store must write nothing more. */
static void close_db(struct store_rocksdb *db)
{
    char *message = NULL;
    if (store__refusal(db) == 0 && unflushed_count(db) > 0) {
        rocksdb_flush(db->db, db->flush, &message);
    }
    rocksdb_free(message); /* the Raft log has what was not flushed */
    rocksdb_close(db->db);
    db->db = NULL;
}

static int sync_parent(const char *path)
{
    const struct vfs *vfs = vfs_system();
    char parent[VFS_PATH_BYTES_MAX];
    snprintf(parent, sizeof(parent), "%s", path);
    char *slash = strrchr(parent, '/');
    if (slash == NULL) {
        return vfs->sync_dir(vfs->context, ".");
    }
    slash[slash == parent ? 1 : 0] = '\0';
    return vfs->sync_dir(vfs->context, parent);
}

static int replace_files(struct store_rocksdb *db, const char *dir)
{
    const struct vfs *vfs = vfs_system();
    bool there = false;
    int error = store__refusal(db);
    error = error != 0 ? error : vfs->exists(vfs->context, dir, &there);
    if (error != 0) {
        return error;
    }
    if (!there) {
        return ERR_NOT_FOUND;
    }
    close_db(db);
    error = vfs->remove_tree(vfs->context, db->old_path);
    error = error != 0 ? error : vfs->rename(vfs->context, db->path, db->old_path);
    error = error != 0 ? error : sync_parent(db->path);
    error = error != 0 ? error : vfs->rename(vfs->context, dir, db->path);
    error = error != 0 ? error : sync_parent(db->path);
    error = error != 0 ? error : sync_parent(dir);
    error = error != 0 ? error : vfs->remove_tree(vfs->context, db->old_path);
    if (error != 0) {
        return error; /* final: the owner stops the replica, and the next open finishes one way or
                         the other */
    }
    char why[512];
    return open_db(db, why, sizeof(why));
}

static int db_replace(void *store, const char *dir)
{
    struct store_rocksdb *db = store;
    atomic_store(&db->space.replacing, true); /* cancels a pass */
    pthread_mutex_lock(&db->space.mutex);
    pthread_mutex_lock(&db->open_lock);
    int error = replace_files(db, dir);
    pthread_mutex_unlock(&db->open_lock);
    atomic_store(&db->space.replacing, false);
    pthread_mutex_unlock(&db->space.mutex);
    return error;
}

static void sample_unflushed(void *store, store_sampled_fn take, void *context)
{
    struct store_rocksdb *db = store;
    memtable_sample_read(db->memtable_sample, unflushed_count(db), take, context);
}

static uint64_t approximate_bytes(void *store, struct bytes from, struct bytes to)
{
    struct store_rocksdb *db = store;
    const char *start = (const char *)from.data;
    const char *limit = (const char *)to.data;
    uint64_t size = 0;
    char *message = NULL;
    rocksdb_approximate_sizes(db->db, 1, &start, &from.size, &limit, &to.size, &size, &message);
    if (store__failed(db, "approximate_sizes", message) != 0) {
        return 0;
    }
    /* It leaves out the files of large values. A range has its share of those, as far as it is
     * told. */
    uint64_t large = store__property(db, "rocksdb.live-blob-file-size");
    uint64_t tables = store__property(db, "rocksdb.live-sst-files-size");
    return tables == 0 ? size : size + (uint64_t)((double)large * (double)size / (double)tables);
}

static void reclaim(void *store, struct bytes from, struct bytes to)
{
    struct store_rocksdb *db = store;
    char *message = NULL;
    rocksdb_suggest_compact_range(db->db, (const char *)from.data, from.size, (const char *)to.data,
                                  to.size, &message);
    (void)store__failed(
        db, "reclaim",
        message); /* only a hint: what is wrong with the disk shows at the next write */
}

static const struct store_ops rocksdb_ops = {
    .batch_create = batch_create,
    .batch_destroy = batch_destroy,
    .batch_put = batch_put,
    .batch_give = batch_give,
    .batch_delete = batch_delete,
    .write = db_write,
    .write_rows = store__write_rows,
    .table_make = store__table_make,
    .table_take = store__table_take,
    .write_bytes_max = store__write_bytes_max,
    .note_use = store__note_use,
    .get = db_get,
    .value_release = value_release,
    .next_key = store__next_key,
    .view_open = store__view_open,
    .view_close = store__view_close,
    .view_read_ahead = store__view_read_ahead,
    .iterator_create = store__iterator_create,
    .iterator_create_backward = store__iterator_create_backward,
    .iterator_valid = store__iterator_valid,
    .iterator_key = store__iterator_key,
    .iterator_value = store__iterator_value,
    .iterator_next = store__iterator_next,
    .iterator_error = store__iterator_error,
    .iterator_destroy = store__iterator_destroy,
    .flush = db_flush,
    .checkpoint = db_checkpoint,
    .check_copy = db_check_copy,
    .replace = db_replace,
    .approximate_bytes = approximate_bytes,
    .sample_unflushed = sample_unflushed,
    .reclaim = reclaim,
};

/* ---- opening ---- */

static rocksdb_cache_t *make_cache(uint64_t bytes)
{
    rocksdb_lru_cache_options_t *options = rocksdb_lru_cache_options_create();
    rocksdb_lru_cache_options_set_capacity(options, (size_t)bytes);
    rocksdb_lru_cache_options_set_num_shard_bits(options, CACHE_SHARD_BITS);
    rocksdb_cache_t *cache = rocksdb_cache_create_lru_opts(options);
    rocksdb_lru_cache_options_destroy(options);
    return cache;
}

/* Without preallocation, which takes a whole file's space for an output that may stay empty.
 *
 * Compactions start a new SST file when the first key byte changes. A file with both data rows and
 * metadata would span the gap between them, and so overlap every file that is ingested there. */
static rocksdb_options_t *create_options(void)
{
    rocksdb_options_t *defaults = rocksdb_options_create();
    rocksdb_options_t *options = rocksdb_options_create();
    char *message = NULL;
    rocksdb_get_options_from_string(
        defaults,
        "allow_fallocate=false;"
        "avoid_flush_during_shutdown=true;"
        "sst_partitioner_factory={id=SstPartitionerFixedPrefixFactory;length=1}",
        options, &message);
    ASSERT(message == NULL);
    rocksdb_options_destroy(defaults);
    return options;
}

static rocksdb_options_t *make_options(uint64_t memtable_bytes, rocksdb_cache_t *blocks)
{
    rocksdb_block_based_table_options_t *table = rocksdb_block_based_options_create();
    rocksdb_block_based_options_set_filter_policy(
        table, rocksdb_filterpolicy_create_bloom_full(BLOOM_BITS));
    rocksdb_block_based_options_set_block_cache(table, blocks);
    rocksdb_block_based_options_set_block_size(table, BLOCK_BYTES);
    /* Filters and indexes count against the cache's bound instead of growing with the data; in
     * partitions, so that one lookup needs a few KiB of them and not a whole file's. */
    rocksdb_block_based_options_set_cache_index_and_filter_blocks(table, 1);
    rocksdb_block_based_options_set_cache_index_and_filter_blocks_with_high_priority(table, 1);
    rocksdb_block_based_options_set_pin_l0_filter_and_index_blocks_in_cache(table, 1);
    rocksdb_block_based_options_set_index_type(
        table, rocksdb_block_based_table_index_type_two_level_index_search);
    rocksdb_block_based_options_set_partition_filters(table, 1);
    rocksdb_block_based_options_set_metadata_block_size(table, METADATA_BLOCK_BYTES);
    rocksdb_block_based_options_set_pin_top_level_index_and_filter(table, 1);
    /* Replicas exchange SST files, and RocksDB 7.8 cannot read any later format. */
    rocksdb_block_based_options_set_format_version(table, 5);

    rocksdb_options_t *options = create_options();
    rocksdb_options_set_block_based_table_factory(options, table);
    rocksdb_block_based_options_destroy(table);
    rocksdb_options_set_create_if_missing(options, 1);
    rocksdb_options_set_paranoid_checks(options, 1);
    rocksdb_options_set_write_buffer_size(options, (size_t)memtable_bytes);
    rocksdb_options_set_max_write_buffer_number(options, MEMTABLES_MAX);
    /* RocksDB asserts that an empty memtable is not full, so a block may not exceed it. */
    rocksdb_options_set_arena_block_size(options, memtable_bytes < STORE__ARENA_BLOCK_BYTES
                                                      ? (size_t)memtable_bytes
                                                      : STORE__ARENA_BLOCK_BYTES);
    rocksdb_options_set_max_open_files(options, OPEN_FILES_MAX);
    rocksdb_options_set_max_file_opening_threads(options, 1);
    rocksdb_options_set_table_cache_numshardbits(options, TABLE_CACHE_SHARD_BITS);
    rocksdb_options_set_stats_dump_period_sec(options, 0);
    rocksdb_options_set_stats_persist_period_sec(options, 0);
    /* A failed write to the info log is fatal in a RocksDB that was built with assertions. */
    rocksdb_options_set_info_log_level(options, 5 /* only the header, at open */);
    rocksdb_options_set_writable_file_max_buffer_size(options, STORE__FILE_BUFFER_BYTES);
    rocksdb_options_set_max_log_file_size(options, INFO_LOG_BYTES_MAX);
    rocksdb_options_set_keep_log_file_num(options, INFO_LOG_FILES_MAX);
    rocksdb_options_set_max_manifest_file_size(options, MANIFEST_BYTES_MAX);
    rocksdb_options_set_target_file_size_base(options, STORE__TABLE_BYTES);
    rocksdb_options_set_max_bytes_for_level_base(options, store__base_level_bytes(memtable_bytes));
    rocksdb_options_set_level0_file_num_compaction_trigger(options, STORE__MERGE_LEVEL0_TABLES);
    rocksdb_options_set_level_compaction_dynamic_level_bytes(options, 1);
    rocksdb_options_compaction_readahead_size(options, MERGE_READAHEAD_BYTES);
    rocksdb_options_set_bytes_per_sync(options, 1024 * 1024);
    rocksdb_options_set_compression(options, rocksdb_lz4_compression);
    /* Large values are written once, not with each merge. Whether their files are rewritten is for
     * store__tune to say. */
    rocksdb_options_set_enable_blob_files(options, 1);
    rocksdb_options_set_min_blob_size(options, STORE_LARGE_VALUE_BYTES);
    rocksdb_options_set_blob_file_size(options, STORE__VALUES_FILE_BYTES);
    rocksdb_options_set_blob_compression_type(options, rocksdb_lz4_compression);
    rocksdb_options_set_enable_blob_gc(options, 0);
    rocksdb_options_set_blob_gc_age_cutoff(options, 0.25);
    rocksdb_options_set_blob_gc_force_threshold(options, 0.5);
    return options;
}

/* A crash within replace() left dir.old: decide which of the two is the store. */
static int finish_replace(const struct store_rocksdb *db)
{
    const struct vfs *vfs = vfs_system();
    bool current = false;
    bool old = false;
    int error = vfs->exists(vfs->context, db->path, &current);
    error = error != 0 ? error : vfs->exists(vfs->context, db->old_path, &old);
    if (error != 0 || !old) {
        return error;
    }
    if (current) {
        return vfs->remove_tree(vfs->context, db->old_path);
    }
    error = vfs->rename(vfs->context, db->old_path, db->path);
    return error != 0 ? error : sync_parent(db->path);
}

/* False: `dir` is too long. */
static bool name_files(struct store_rocksdb *db, const char *dir)
{
    static const char *const ends[STORE__INGEST_TABLES] = {".ingest", ".ingest2", ".ingest3"};
    bool fits = (size_t)snprintf(db->path, sizeof(db->path), "%s", dir) < sizeof(db->path) &&
                (size_t)snprintf(db->old_path, sizeof(db->old_path), "%s.old", dir) <
                    sizeof(db->old_path) &&
                (size_t)snprintf(db->table_path, sizeof(db->table_path), "%s.table", dir) <
                    sizeof(db->table_path);
    for (size_t i = 0; i < STORE__INGEST_TABLES && fits; i++) {
        fits = (size_t)snprintf(db->ingest_paths[i], VFS_PATH_BYTES_MAX, "%s%s", dir, ends[i]) <
               VFS_PATH_BYTES_MAX;
    }
    return fits;
}

static void init_space(struct store_rocksdb *db, const struct store_rocksdb_options *options,
                       uint64_t memtable_bytes)
{
    db->space.memtable_bytes = memtable_bytes;
    if (options != NULL) {
        db->space.tracks_garbage = options->tracks_garbage;
        db->space.reserve_bytes = options->reserve_bytes;
        db->space.reserve = options->reserve;
    }
    /* Until store__tune has checked that they fit. */
    rocksdb_options_set_disable_auto_compactions(db->options, db->space.reserve_bytes > 0);
    pthread_mutex_init(&db->space.mutex, NULL);
    pthread_mutex_init(&db->space.tuning_mutex, NULL);
}

/* store__tune lowers the number of concurrent compactions when disk space is short. */
static void init_threads(struct store_rocksdb *db, const struct store_rocksdb_options *options)
{
    db->compaction_threads =
        options != NULL && options->compaction_threads > 0 ? options->compaction_threads : 1;
    rocksdb_options_set_max_background_flushes(db->options, 1);
    rocksdb_options_set_max_background_compactions(db->options, (int)db->compaction_threads);
    rocksdb_options_set_max_subcompactions(db->options, db->compaction_threads);
    store__let_merges_rest(db);
    store__join_pools(db);
}

int store_rocksdb_open(const char *dir, const struct store_rocksdb_options *options,
                       struct store *out, char *why, size_t why_size)
{
    struct store_rocksdb *db = mem_calloc(1, sizeof(*db));
    if (!name_files(db, dir)) {
        snprintf(why, why_size, "the path of the store is longer than %d bytes",
                 (int)(VFS_PATH_BYTES_MAX - sizeof(".ingest3")));
        free(db);
        return ERR_TOO_LARGE;
    }
    db->scope = scope_current();
    store_failure_name(dir);
    uint64_t memtable_bytes = options != NULL && options->memtable_bytes > 0
                                  ? options->memtable_bytes
                                  : STORE_MEMTABLE_BYTES_DEFAULT;
    uint64_t block_bytes = options != NULL ? options->block_cache_bytes : 0;
    db->blocks = make_cache(block_bytes > 0 ? block_bytes : STORE_BLOCK_CACHE_BYTES_DEFAULT);
    db->options = make_options(memtable_bytes, db->blocks);
    db->table_bytes_min = options != NULL ? options->table_bytes_min : 0;
    db->ingest_bytes_min = options != NULL && options->ingest_bytes_min > 0
                               ? options->ingest_bytes_min
                               : INGEST_BYTES_MIN;
    if (options != NULL && options->manifest_bytes_max > 0) {
        rocksdb_options_set_max_manifest_file_size(db->options, options->manifest_bytes_max);
    }
    init_space(db, options, memtable_bytes);
    init_threads(db, options);
    if (options != NULL && options->statistics) {
        rocksdb_options_enable_statistics(db->options);
    }
    pthread_mutex_init(&db->open_lock, NULL);
    pthread_mutex_init(&db->aside.mutex, NULL);
    db->memtable_sample = memtable_sample_create();
    db->read = rocksdb_readoptions_create();
    db->write = rocksdb_writeoptions_create();
    rocksdb_writeoptions_disable_WAL(db->write, 1);
    rocksdb_writeoptions_set_memtable_insert_hint_per_batch(db->write, 1);
    db->flush = rocksdb_flushoptions_create();
    rocksdb_flushoptions_set_wait(db->flush, 1);
    db->ingest_env = rocksdb_envoptions_create();
    db->ingest = rocksdb_ingestexternalfileoptions_create();
    rocksdb_ingestexternalfileoptions_set_move_files(db->ingest, 1);
    *out = (struct store){.ops = &rocksdb_ops, .store = db};

    int error = finish_replace(db);
    error = error != 0 || MUTANT(failed_ingestion_loses_file) ? error
                                                              : store__restore_ingested_files(db);
    /* What a crash left of a table that was not taken in, or a second name of one that was. */
    for (size_t i = 0; i < STORE__INGEST_TABLES && error == 0; i++) {
        error = vfs_system()->remove_tree(vfs_system()->context, db->ingest_paths[i]);
    }
    error = error != 0 ? error : vfs_system()->remove_tree(vfs_system()->context, db->table_path);
    if (error != 0) {
        snprintf(why, why_size, "%s: cannot remove files left by a crash: %s", dir,
                 err_text(error));
    } else {
        error = open_db(db, why, why_size);
    }
    if (error == 0) {
        error = sync_parent(db->path); /* RocksDB makes the directory, but not its name durable */
        if (error != 0) {
            snprintf(why, why_size, "%s: cannot sync the parent directory: %s", dir,
                     err_text(error));
        }
    }
    if (error != 0) {
        store_rocksdb_close(out);
    }
    return error;
}

void store_rocksdb_close(struct store *store)
{
    struct store_rocksdb *db = store->store;
    if (db == NULL) {
        return;
    }
    if (db->db != NULL) {
        close_db(db);
    }
    store__leave_pools(db);
    if (db->large_rows != NULL) {
        rocksdb_writebatch_destroy(db->large_rows);
    }
    rocksdb_ingestexternalfileoptions_destroy(db->ingest);
    rocksdb_envoptions_destroy(db->ingest_env);
    rocksdb_flushoptions_destroy(db->flush);
    rocksdb_writeoptions_destroy(db->write);
    rocksdb_readoptions_destroy(db->read);
    rocksdb_options_destroy(db->options);
    rocksdb_cache_destroy(db->blocks);
    memtable_sample_destroy(db->memtable_sample);
    pthread_mutex_destroy(&db->open_lock);
    pthread_mutex_destroy(&db->space.mutex);
    pthread_mutex_destroy(&db->space.tuning_mutex);
    pthread_mutex_destroy(&db->aside.mutex);
    free(db);
    *store = (struct store){0};
}
