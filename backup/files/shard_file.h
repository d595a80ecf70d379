/* One shard's file of a backup (backup.h): written and read a block at a time. One thread a file. */
#ifndef CLIENT_CTL_BACKUP_SHARD_FILE_H
#define CLIENT_CTL_BACKUP_SHARD_FILE_H

#include "base/bytes.h"
#include "backup/storage/place.h"
#include <stdbool.h>

struct shard_row {
    struct bytes key;
    uint64_t version; /* 0, among changes: there is no such key any more */
    uint64_t ttl_ms;  /* what it had left at the shard's moment; 0: it does not expire */
    struct bytes value;
};

/* Whose file it is. */
struct shard_file_id {
    uint64_t backup;
    uint32_t shard;
    bool changes; /* since the backup's parent; false: all rows */
};

void shard_file_name(uint32_t shard, char out[BACKUP_NAME_BYTES_MAX]);
/* What the row adds to the sums that replicas count at a moment. */
struct backup_sums shard_row_sums(const struct shard_row *row);
void backup_sums_add(struct backup_sums *sums, const struct backup_sums *more);

/* ---- writing ---- */

struct shard_writer {
    struct place_sink *sink; /* NULL: none is open */
    struct shard_file_id id;
    uint64_t offset; /* bytes written */
    struct buf body; /* of the block that is being filled */
    uint32_t body_rows;
    struct backup_sums sums;
    bool failed; /* all later calls do nothing */
    char why[BACKUP_WHY_BYTES];
};

/* Replaces what is there under the shard's name in the backup's folder, "" for the place itself. */
void shard_writer_open(struct shard_writer *writer, struct place *place, const char *folder,
                       struct shard_file_id id);
/* Says what the row adds to any sums that it is in. */
struct backup_sums shard_writer_put(struct shard_writer *writer, const struct shard_row *row);
/* `complete`: writes the end; the file outlasts a loss of power with the manifest. False: writer->why, also of what
 * failed earlier. */
bool shard_writer_close(struct shard_writer *writer, bool complete);

/* ---- reading ---- */

struct shard_reader {
    struct place_source *source; /* NULL: none is open */
    struct shard_file_id id;
    uint64_t offset; /* of the block after the present one */
    struct buf body;
    size_t at;                  /* in it */
    uint32_t rows_left;         /* in it */
    struct backup_sums sums;    /* of the rows given */
    struct backup_sums last;    /* of the last of them */
    char why[BACKUP_WHY_BYTES]; /* what is wrong, with the offset; "" if nothing is */
};

enum shard_step {
    SHARD_FILE_ROW,
    SHARD_FILE_END,    /* all rows were given, and they are those that were written */
    SHARD_FILE_BROKEN, /* reader->why; nothing more can be read */
};

/* False: reader->why. `id`: whose file it has to be. */
bool shard_reader_open(struct shard_reader *reader, struct place *place, const char *folder,
                       struct shard_file_id id);
/* `row` is good until the next call. Each row was checked before it is given. */
enum shard_step shard_reader_next(struct shard_reader *reader, struct shard_row *row);
void shard_reader_close(struct shard_reader *reader);

#endif
