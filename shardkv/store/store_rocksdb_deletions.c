/* Controls when RocksDB deletes the files that it considers unused.
 *
 * After a failed MANIFEST update, RocksDB cannot know which files the next open needs, so it keeps
 * all candidates. A change of options defeats that, and the database then does not open again:
 *
 *   - In 7.8, the change updates the MANIFEST. If that fails while it starts a new MANIFEST,
 *     RocksDB deletes the previous one.
 *   - In 11.8, the change writes no MANIFEST record, but counts as a successful update. RocksDB then
 *     deletes the SST files of an earlier record whose sync has failed. */
#include "shardkv/store/store_failure.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <string.h>

static int disable_deletions(const struct store_rocksdb *db)
{
    char *message = NULL;
    rocksdb_disable_file_deletions(db->db, &message);
    return store__failed(db, "keep_files", message);
}

/* This also starts a search for unused files. Before RocksDB 9.0, the function has an additional
 * `force` parameter. */
static int enable_deletions(const struct store_rocksdb *db)
{
    typedef void (*enable_fn)(rocksdb_t *, char **);
    typedef void (*old_enable_fn)(rocksdb_t *, unsigned char, char **);
    enable_fn enable = _Generic(&rocksdb_enable_file_deletions, enable_fn
                                : rocksdb_enable_file_deletions, old_enable_fn
                                : NULL);
    old_enable_fn old_enable = _Generic(&rocksdb_enable_file_deletions, old_enable_fn
                                        : rocksdb_enable_file_deletions, enable_fn
                                        : NULL);
    char *message = NULL;
    if (enable != NULL) {
        enable(db->db, &message);
    } else {
        old_enable(db->db, 0, &message);
    }
    return store__failed(db, "delete_files", message);
}

int store__delete_unused_files(const struct store_rocksdb *db)
{
    int error = store__refusal(db);
    error = error != 0 ? error : disable_deletions(db);
    return error != 0 ? error : enable_deletions(db);
}

/* The background error that has stopped all writes, as a MANIFEST error does. The C API reports it
 * only to a writer. */
static int check_writable(const struct store_rocksdb *db)
{
    static const char stalled[] = "Result incomplete";
    char *message = NULL;
    rocksdb_writebatch_t *empty = rocksdb_writebatch_create();
    rocksdb_writeoptions_t *options = rocksdb_writeoptions_create();
    rocksdb_writeoptions_disable_WAL(options, 1);
    rocksdb_writeoptions_set_no_slowdown(options, 1); /* the new options may have to end a stall */
    rocksdb_write(db->db, options, empty, &message);
    rocksdb_writeoptions_destroy(options);
    rocksdb_writebatch_destroy(empty);
    if (message != NULL && strncmp(message, stalled, strlen(stalled)) == 0) {
        rocksdb_free(message);
        return 0;
    }
    return store__failed(db, "set_options", message);
}

int store__set_options(const struct store_rocksdb *db, int count, const char *const *names,
                       const char *const *values)
{
    uint64_t failures = store__property(db, "rocksdb.background-errors");
    int error = store__refusal(db);
    error = error == 0 && failures > 0 ? check_writable(db) : error;
    error = error != 0 ? error : disable_deletions(db);
    if (error != 0) {
        return error;
    }
    char *message = NULL;
    rocksdb_set_options(db->db, count, names, values, &message);
    error = store__failed(db, "set_options", message);
    if (error == 0 && store__property(db, "rocksdb.background-errors") != failures) {
        error = ERR_IO;
    }
    if (error == 0) {
        return enable_deletions(db);
    }
    /* Deletions stay disabled: only the next open can tell which files are in use. */
    struct scope *scope = scope_enter(db->scope);
    error = store_failure_stop(error, "a write failed during a change of options");
    (void)scope_enter(scope);
    return error;
}
