/* The rows of a shard in a backup, which may lie in the files of several (backup.h): all of them together, in the order
 * of their keys. One thread. */
#ifndef CLIENT_CTL_BACKUP_SHARD_ROWS_H
#define CLIENT_CTL_BACKUP_SHARD_ROWS_H

#include "backup/files/catalog.h"
#include "backup/files/shard_file.h"

struct shard_layer { /* a file, and where it is read */
    const struct catalog_entry *entry;
    struct shard_reader reader;
    struct shard_row row;
    uint64_t peak_bytes; /* of the reader's buffers */
    bool has_row;
    bool used; /* the row is behind, and the next one is wanted */
};

struct shard_rows {
    size_t count;
    struct shard_layer *layers; /* the newest first */
    struct backup_sums sums;    /* of the rows given */
    struct backup_sums last;    /* of the last of them */
    struct backup_sums wanted;
    uint64_t free_bytes;                                /* of catalog.merge_bytes_max */
    char why[BACKUP_WHY_BYTES + BACKUP_PATH_BYTES_MAX]; /* with the file's name */
};

/* False: rows->why. In any case shard_rows_close it. */
bool shard_rows_open(struct shard_rows *rows, const struct catalog *catalog,
                     const struct catalog_entry *entry, uint32_t shard);
/* `row` is good until the next call. SHARD_FILE_END: all rows were given, and they are those that the shard had. */
enum shard_step shard_rows_next(struct shard_rows *rows, struct shard_row *row);
void shard_rows_close(struct shard_rows *rows); /* also of a zeroed or closed one */

#endif
