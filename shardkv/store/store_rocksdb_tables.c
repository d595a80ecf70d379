/* Tables that one replica makes and all take in as they are: store_ops.table_make and table_take.
 *
 * Where a table's rows have to be told from older ones, or from what an open view shows, RocksDB writes a number into
 * the file. The caller's file must stay as it is, so that is forbidden while the two share it, and RocksDB then refuses;
 * a file of the store's own is the second try. */
#include "shardkv/store/store_rocksdb_internal.h"

#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

METRIC(store_table_shared_count, COUNTER,
       "restored SST files ingested without rewriting")
METRIC(store_table_copied_count, COUNTER, "restored SST files that had to be rewritten")

/* ---- making ---- */

/* gives RocksDB's message; NULL: it is made */
static char *write_table(const struct store_rocksdb *db, const char *path, store_next_row_fn next,
                         void *context)
{
    char *message = NULL;
    struct store_row row;
    rocksdb_sstfilewriter_t *writer = rocksdb_sstfilewriter_create(db->ingest_env, db->options);
    rocksdb_sstfilewriter_open(writer, path, &message);
    while (message == NULL && next(context, &row)) {
        rocksdb_sstfilewriter_put(writer, (const char *)row.key.data, row.key.size,
                                  (const char *)row.value.data, row.value.size, &message);
    }
    if (message == NULL) {
        rocksdb_sstfilewriter_finish(writer, &message);
    }
    rocksdb_sstfilewriter_destroy(writer);
    return message;
}

static bool append_file(int descriptor, struct buf *out)
{
    struct stat status;
    if (fstat(descriptor, &status) != 0) {
        return false;
    }
    size_t size = (size_t)status.st_size;
    bool whole = pread(descriptor, buf_reserve(out, size), size, 0) == status.st_size;
    out->size += whole ? size : 0;
    return whole;
}

/* RocksDB writes tables only to a path, and syncs them. That of a file in memory costs the disk nothing. */
int store__table_make(void *store, store_next_row_fn next, void *context, struct buf *out)
{
    char path[40];
    char *message = NULL;
    int descriptor = memfd_create("table", MFD_CLOEXEC);
    if (descriptor >= 0) {
        snprintf(path, sizeof(path), "/proc/self/fd/%d", descriptor);
        message = write_table(store, path, next, context);
    }
    bool made = descriptor >= 0 && message == NULL && append_file(descriptor, out);
    if (!made) {
        log_event(LOG_WARN, "store.table_not_made", "reason=\"%s\"",
                  message != NULL ? message : strerror(errno));
    }
    if (descriptor >= 0) {
        close(descriptor);
    }
    rocksdb_free(message);
    return made ? 0 : ERR_UNSUPPORTED;
}

/* ---- taking in ---- */

/* RocksDB takes away the name that it is given, so it gets a second one. */
static bool share(const struct store_rocksdb *db, const char *file)
{
    if (link(file, db->table_path) != 0) {
        return false;
    }
    const char *const paths[] = {db->table_path};
    char *message = NULL;
    rocksdb_ingestexternalfileoptions_t *unchanged = rocksdb_ingestexternalfileoptions_create();
    rocksdb_ingestexternalfileoptions_set_move_files(unchanged, 1);
    rocksdb_ingestexternalfileoptions_set_allow_global_seqno(
        unchanged, MUTANT(ingest_modifies_attachment) ? 1 : 0);
    rocksdb_ingest_external_file(db->db, paths, 1, unchanged, &message);
    rocksdb_ingestexternalfileoptions_destroy(unchanged);
    bool taken = message == NULL;
    rocksdb_free(message); /* what is wrong with the disk shows at the second try */
    return taken;
}

/* Under a staging name of its own: if the first try failed after its MANIFEST record was written,
 * the next open needs db->table_path (store_rocksdb_recovery.c). */
static int copy(const struct store_rocksdb *db, struct bytes bytes)
{
    const struct vfs *vfs = vfs_system();
    const char *const paths[] = {db->ingest_paths[0]};
    char *message = NULL;
    int error = vfs->remove_tree(vfs->context, paths[0]); /* it may still name a live file */
    error = error != 0 ? error : vfs_write_synced(vfs, paths[0], bytes);
    if (error == 0) {
        rocksdb_ingest_external_file(db->db, paths, 1, db->ingest, &message);
    }
    error = error != 0 ? error : store__failed(db, "ingest", message);
    return error != 0 ? error : vfs->remove_tree(vfs->context, db->table_path);
}

int store__table_take(void *store, const struct store_table *table)
{
    struct store_rocksdb *db = store;
    char *message = NULL;
    store__end_aside(db);
    int error = store__await_space(db, table->bytes.size);
    if (error != 0) {
        return error;
    }
    (void)store__tune(db);
    if (!MUTANT(ingest_overtakes_memtable)) {
        rocksdb_flush(db->db, db->flush, &message);
    }
    error = store__failed(db, "flush", message);
    if (error != 0) {
        return error;
    }
    bool shared = table->file != NULL && share(db, table->file);
    metric_add(shared ? &store_table_shared_count : &store_table_copied_count, 1);
    return shared ? 0 : copy(db, table->bytes);
}
