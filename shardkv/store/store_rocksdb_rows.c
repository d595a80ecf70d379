/* How many rows get into RocksDB at once: as tables made beside it (store_rocksdb_ingest.c), through a memtable
 * when their values are large or too much waits to be merged. */
#include "base/assert.h"
#include "shardkv/store/space/memtable_sample.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <stdlib.h>

enum {
    INGEST_ROWS_MIN = 4096, /* fewer are not worth a table of their own */
};

/* With more to merge in the lower levels nobody rests; at eight times as much RocksDB slows the writer down. */
#define UNMERGED_BYTES_MAX (8ull * 1024 * 1024 * 1024)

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
    memtable_sample_add(db->memtable_sample, rows, count);
    /* An SST file that no write overlaps is never compacted, and keeps all newer blob files alive.
     * The empty key extends the next compaction to the files before these rows. */
    if (message == NULL && store__current_tuning(db).blob_gc_share > 0) {
        store__touch_empty_key(db, &message);
    }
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

/* Whether at least half of the bytes are large values', as far as a part of the rows tells. */
static bool are_large(const struct store_rocksdb *db, const struct store_row *const *rows,
                      size_t count)
{
    size_t step = count / INGEST_ROWS_MIN + 1;
    size_t all = 0;
    size_t large = 0;
    for (size_t i = 0; i < count; i += step) {
        size_t size = rows[i]->value.size;
        all += rows[i]->key.size + size;
        large += size >= STORE_LARGE_VALUE_BYTES ? size : 0;
    }
    return all * step >= db->ingest_bytes_min && large >= all / 2;
}

/* RocksDB tells this one in words only. */
uint64_t store__level0_tables(const struct store_rocksdb *db)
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
    if (count < INGEST_ROWS_MIN && bytes_min < db->ingest_bytes_min) {
        bytes_min = db->ingest_bytes_min;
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
    store__end_aside(db);
    bool barely_fit = false;
    int error = store__await_space_for_rows(db, rows, count, &barely_fit);
    if (error != 0) {
        return error;
    }
    store__expect_work(db);
    (void)store__tune(db);
    store__note_garbage(db, rows, count);
    if (barely_fit) {
        return store__ingest(db, rows, count);
    }
    bool large = are_large(db, rows, count);
    bool may_rest =
        !large && store__write_bytes_max(db) == UINT64_MAX &&
        store__property(db, "rocksdb.num-blob-files") == 0 &&
        store__property(db, "rocksdb.estimate-pending-compaction-bytes") < UNMERGED_BYTES_MAX;
    const struct store__tuning tuning = store__current_tuning(db);
    uint64_t waiting = (store__level0_tables(db) + 1) / (tuning.defers ? 2 : 1);
    atomic_store(&db->merge_rests_times, may_rest ? store__merge_rests_times(waiting) : 0);
    if (large) {
        return write_large_rows(db, rows, count);
    }
    if (db->large_rows != NULL) { /* no more of them, it seems */
        rocksdb_writebatch_destroy(db->large_rows);
        db->large_rows = NULL;
    }
    /* With level 0 empty, an ingested file can land right above the last level and overlap all of
     * it. Its compaction would need space for a second copy of the store. */
    uint64_t level0 = store__level0_tables(db);
    if (are_worth_a_table(db, rows, count) && level0 <= store__ingest_level0_max(&tuning) &&
        (level0 > 0 || !atomic_load(&db->space.is_cramped))) {
        return store__ingest(db, rows, count);
    }
    rocksdb_writebatch_t *batch = rocksdb_writebatch_create();
    error = write_batch(db, batch, rows, count);
    rocksdb_writebatch_destroy(batch);
    return error;
}
