/* How many rows get into RocksDB at once: as a table made beside it, through a memtable when their
 * values are large or too much waits to be merged, and what becomes of the files of large values. */
#include "base/assert.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <fcntl.h>
#include <stdlib.h>
#include <unistd.h>

enum {
    VALUES_FILES_SPARE = 256,
    INGEST_ROWS_MIN = 4096, /* fewer are not worth a table of their own */
    INGEST_BYTES_MIN = 1024 * 1024,
    /* of a table that is made: RocksDB would leave all of it to the end, and the syncs of the logs, for which
     * clients wait, would be behind all of that */
    INGEST_WRITE_BYTES = 1024 * 1024,
};

/* With more to merge in the lower levels nobody rests; at eight times as much RocksDB slows the writer down. */
#define UNMERGED_BYTES_MAX (8ull * 1024 * 1024 * 1024)

/* Has the kernel begin to write what RocksDB has written of the table until now, once it is done with the part before.
 * No error can get lost here: it is told to each descriptor, so to the table's own sync as well. */
static void write_some(int descriptor, uint64_t *unwritten, const struct store_row *row)
{
    *unwritten += row->key.size + row->value.size;
    if (*unwritten >= INGEST_WRITE_BYTES && descriptor >= 0) {
        (void)sync_file_range(descriptor, 0, 0,
                              SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE);
        *unwritten = 0;
    }
}

/* A table beside the store, made and synced whole, then taken in by one edit of the manifest. */
static int ingest_rows(struct store_rocksdb *db, const struct store_row *const *rows, size_t count)
{
    char *message = NULL;
    rocksdb_sstfilewriter_t *writer = rocksdb_sstfilewriter_create(db->ingest_env, db->options);
    rocksdb_sstfilewriter_open(writer, db->ingest_path, &message);
    int descriptor = open(db->ingest_path, O_RDONLY | O_CLOEXEC);
    uint64_t unwritten = 0;
    for (size_t i = 0; message == NULL && i < count; i++) {
        store_rows_expect(rows, count, i);
        const struct store_row *row = rows[i];
        const char *key = (const char *)row->key.data;
        if (row->deleted) {
            rocksdb_sstfilewriter_delete(writer, key, row->key.size, &message);
        } else {
            rocksdb_sstfilewriter_put(writer, key, row->key.size, (const char *)row->value.data,
                                      row->value.size, &message);
        }
        write_some(descriptor, &unwritten, row);
    }
    if (descriptor >= 0) {
        close(descriptor);
    }
    if (message == NULL) {
        rocksdb_sstfilewriter_finish(writer, &message);
    }
    rocksdb_sstfilewriter_destroy(writer);
    if (message == NULL) {
        const char *const files[] = {db->ingest_path};
        rocksdb_ingest_external_file(db->db, files, 1, db->ingest, &message);
    }
    return store__failed(db, "ingest", message);
}

static int write_batch(struct store_rocksdb *db, rocksdb_writebatch_t *batch,
                       const struct store_row *const *rows, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        const struct store_row *row = rows[i];
        const char *key = (const char *)row->key.data;
        if (row->deleted) {
            rocksdb_writebatch_delete(batch, key, row->key.size);
        } else {
            rocksdb_writebatch_put(batch, key, row->key.size, (const char *)row->value.data,
                                   row->value.size);
        }
    }
    char *message = NULL;
    rocksdb_write(db->db, db->write, batch, &message);
    return store__failed(db, "write", message);
}

/* Through the memtable, as only what is flushed from there gets its values into files of their own.
 * The batch's memory is used again: to get megabytes anew for each costs more than the copying. */
static int write_large_rows(struct store_rocksdb *db, const struct store_row *const *rows,
                            size_t count)
{
    if (db->large_rows == NULL) {
        db->large_rows = rocksdb_writebatch_create();
    }
    int error = write_batch(db, db->large_rows, rows, count);
    rocksdb_writebatch_clear(db->large_rows);
    return error;
}

/* While it is told to, RocksDB moves the values out of the oldest quarter of their files with every
 * merge, however little garbage they hold: of a large store that would be far more than what is
 * written. So it is told only from half of them being garbage until a third is, or when many
 * flushes with few large values each have left too many small files. */
static void tend_values(struct store_rocksdb *db)
{
    uint64_t bytes = store__property(db, "rocksdb.live-blob-file-size");
    uint64_t garbage = store__property(db, "rocksdb.live-blob-file-garbage-size");
    uint64_t files = store__property(db, "rocksdb.num-blob-files");
    uint64_t needed = bytes / STORE__VALUES_FILE_BYTES;
    bool wanted = db->rewrites_values
                      ? garbage > bytes / 3 || files > needed + needed / 2 + VALUES_FILES_SPARE / 2
                      : garbage > bytes / 2 || files > needed * 2 + VALUES_FILES_SPARE;
    if (wanted != db->rewrites_values) {
        const char *const names[] = {"enable_blob_garbage_collection"};
        const char *const values[] = {wanted ? "true" : "false"};
        char *message = NULL;
        rocksdb_set_options(db->db, 1, names, values, &message);
        if (store__failed(db, "set_options", message) == 0) {
            db->rewrites_values = wanted;
        }
    }
}

/* Whether at least half of the bytes are large values', as far as a part of the rows tells. */
static bool are_large(const struct store_row *const *rows, size_t count)
{
    size_t step = count / INGEST_ROWS_MIN + 1;
    size_t all = 0;
    size_t large = 0;
    for (size_t i = 0; i < count; i += step) {
        size_t size = rows[i]->value.size;
        all += rows[i]->key.size + size;
        large += size >= STORE_LARGE_VALUE_BYTES ? size : 0;
    }
    return all * step >= INGEST_BYTES_MIN && large >= all / 2;
}

/* RocksDB tells this one in words only. */
static uint64_t level0_tables(const struct store_rocksdb *db)
{
    char *text = rocksdb_property_value(db->db, "rocksdb.num-files-at-level0");
    ASSERT(text != NULL);
    uint64_t count = strtoull(text, NULL, 10);
    rocksdb_free(text);
    return count;
}

static bool are_worth_a_table(const struct store_rocksdb *db, const struct store_row *const *rows,
                              size_t count)
{
    uint64_t bytes_min = db->table_bytes_min;
    if (count < INGEST_ROWS_MIN && bytes_min < INGEST_BYTES_MIN) {
        bytes_min = INGEST_BYTES_MIN;
    }
    uint64_t bytes = 0;
    for (size_t i = 0; bytes < bytes_min && i < count; i++) {
        bytes += rows[i]->key.size + rows[i]->value.size;
    }
    return bytes >= bytes_min;
}

int store__write_rows(void *store, const struct store_row *const *rows, size_t count)
{
    struct store_rocksdb *db = store;
    tend_values(db);
    bool large = are_large(rows, count);
    bool may_rest =
        !large && store__property(db, "rocksdb.num-blob-files") == 0 &&
        store__property(db, "rocksdb.estimate-pending-compaction-bytes") < UNMERGED_BYTES_MAX;
    atomic_store(&db->merge_rests_times,
                 may_rest ? store__merge_rests_times(level0_tables(db) + 1) : 0);
    if (large) {
        return write_large_rows(db, rows, count);
    }
    if (db->large_rows != NULL) { /* no more of them, it seems */
        rocksdb_writebatch_destroy(db->large_rows);
        db->large_rows = NULL;
    }
    if (are_worth_a_table(db, rows, count) && level0_tables(db) <= STORE__INGEST_LEVEL0_MAX) {
        return ingest_rows(db, rows, count);
    }
    rocksdb_writebatch_t *batch = rocksdb_writebatch_create();
    int error = write_batch(db, batch, rows, count);
    rocksdb_writebatch_destroy(batch);
    return error;
}
