/* Writes a shard's rows, as they come in the order of their keys, into its file of a new backup: all of them, or
 * against an earlier backup only what that one has not (backup.h). One thread.
 *
 * Nothing is believed about what changed. Every key of the shard is seen, with its version, beside every row of the
 * earlier backup: what has the same key and version is the same row, since each change of a key gives it a higher
 * version; what is not seen any more was deleted, or has expired. A row that expires is always written anew, as the
 * time that it has left is another one. Whether all of that was right tell the sums: those of the shard's rows, as they
 * will be read from the backups, must be the ones that the group's replicas count. */
#ifndef CLIENT_CTL_BACKUP_SHARD_COPY_H
#define CLIENT_CTL_BACKUP_SHARD_COPY_H

#include "backup/files/shard_rows.h"

struct shard_copy {
    struct shard_writer writer;
    struct shard_rows before; /* without files: all rows are written */
    struct shard_row before_row;
    enum shard_step before_step;                     /* of before_row */
    uint64_t known_version;                          /* the newest change that the parent has */
    struct backup_sums sums;                         /* of the shard's rows */
    char why[sizeof(((struct shard_rows *)0)->why)]; /* why there can be no changes */
};

/* `parent` NULL: all rows. False: copy->why says why these cannot be changes; begin anew without a parent. `id`.changes
 * follows from the parent. In any case shard_copy_close. */
bool shard_copy_open(struct shard_copy *copy, const struct catalog *catalog,
                     const struct catalog_entry *parent, const char *folder,
                     struct shard_file_id id);
/* The shard's next row. The value of one up to known_version that does not expire is not looked at. False: as above. */
bool shard_copy_put(struct shard_copy *copy, const struct shard_row *row);
/* Behind the last row. False: as above. */
bool shard_copy_end(struct shard_copy *copy);
/* `complete`: as shard_writer_close, whose return it is. */
bool shard_copy_close(struct shard_copy *copy, bool complete);

#endif
