/* Completes an ingestion that failed after its MANIFEST record was written.
 *
 * To ingest a file, RocksDB links it into the database as NNNNNN.sst and appends a MANIFEST record.
 * If the sync of that record fails, RocksDB removes the link, although the record may be on the
 * disk. The next open then fails for a missing file, and the whole database would count as corrupt.
 *
 * The contents are not lost: RocksDB removes the staging names (dir.ingest*, dir.table) only after
 * success, and an error is final, so no later write reuses them. This file restores the links
 * before the database is opened. The files of one ingestion have consecutive numbers. RocksDB
 * compares their sizes and unique IDs with the MANIFEST, so it does not accept a wrong file. */
#include "base/log.h"
#include "shardkv/store/store_rocksdb_internal.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct staged_files { /* of one ingestion, in order */
    const char *paths[STORE__INGEST_TABLES];
    size_t count;
};

/* The number of the SST file that the message reports as missing; 0: it reports something else.
 * RocksDB tries LevelDB's extension last, and may name that one. */
static uint64_t missing_number(const char *message)
{
    if (strstr(message, "No such file or directory") == NULL) {
        return 0;
    }
    const char *end = strstr(message, ".ldb: ");
    end = end != NULL ? end : strstr(message, ".sst: ");
    if (end == NULL) {
        return 0;
    }
    while (end > message && isdigit((unsigned char)end[-1])) {
        end--;
    }
    return strtoull(end, NULL, 10);
}

/* Whether the database opens. A read-only open writes nothing, so it works on a full disk. */
static bool opens(const struct store_rocksdb *db, uint64_t *missing)
{
    char *message = NULL;
    rocksdb_t *probe = rocksdb_open_for_read_only(db->options, db->path, 0, &message);
    if (message == NULL) {
        rocksdb_close(probe);
        return true;
    }
    *missing = missing_number(message);
    rocksdb_free(message);
    return false;
}

/* Links the files under the numbers from `first` on, and keeps the links if the database opens. */
static bool try_numbers(const struct store_rocksdb *db, const struct staged_files *files,
                        uint64_t first)
{
    char paths[STORE__INGEST_TABLES][VFS_PATH_BYTES_MAX];
    bool linked[STORE__INGEST_TABLES];
    for (size_t i = 0; i < files->count; i++) {
        char name[32];
        snprintf(name, sizeof(name), "%06" PRIu64 ".sst", first + i);
        /* link() never replaces a file. */
        linked[i] = vfs_path(paths[i], db->path, name) == 0 && link(files->paths[i], paths[i]) == 0;
    }
    uint64_t missing = 0;
    bool restored = opens(db, &missing);
    for (size_t i = 0; i < files->count && !restored; i++) {
        if (linked[i]) {
            (void)unlink(paths[i]);
        }
    }
    return restored;
}

/* `missing` may be the number of any of the files. */
static bool restore(const struct store_rocksdb *db, const struct staged_files *files,
                    uint64_t missing)
{
    for (uint64_t i = 0; i < files->count && i < missing; i++) {
        if (try_numbers(db, files, missing - i)) {
            return true;
        }
    }
    return false;
}

static void add_if_present(struct staged_files *files, const char *path)
{
    if (access(path, F_OK) == 0) {
        files->paths[files->count++] = path;
    }
}

int store__restore_ingested_files(const struct store_rocksdb *db)
{
    struct staged_files written = {0};
    struct staged_files shared = {0};
    for (size_t i = 0; i < STORE__INGEST_TABLES; i++) {
        add_if_present(&written, db->ingest_paths[i]);
    }
    add_if_present(&shared, db->table_path);
    uint64_t missing = 0;
    if (written.count + shared.count == 0 || opens(db, &missing) ||
        !(restore(db, &shared, missing) || restore(db, &written, missing))) {
        return 0; /* the real open reports whatever is wrong */
    }
    log_event(LOG_WARN, "store.ingestion_completed", "path=%s file_number=%" PRIu64, db->path,
              missing);
    return vfs_system()->sync_dir(vfs_system()->context, db->path);
}
