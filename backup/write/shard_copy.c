/* See shard_copy.h. */
#include "backup/write/shard_copy.h"

#include "base/mutant.h"
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static bool next_before(struct shard_copy *copy)
{
    copy->before_step = shard_rows_next(&copy->before, &copy->before_row);
    if (copy->before_step == SHARD_FILE_BROKEN) {
        memcpy(copy->why, copy->before.why, sizeof(copy->why));
    }
    return copy->before_step != SHARD_FILE_BROKEN;
}

bool shard_copy_open(struct shard_copy *copy, const struct catalog *catalog,
                     const struct catalog_entry *parent, const char *folder,
                     struct shard_file_id id)
{
    *copy = (struct shard_copy){.before_step = SHARD_FILE_END};
    id.changes = parent != NULL;
    shard_writer_open(&copy->writer, catalog->place, folder, id);
    if (parent == NULL) {
        return true;
    }
    copy->known_version = parent->manifest.shards[id.shard].change;
    if (!shard_rows_open(&copy->before, catalog, parent, id.shard)) {
        memcpy(copy->why, copy->before.why, sizeof(copy->why));
        return false;
    }
    if (copy->before.count == BACKUP_CHAIN_MAX) {
        (void)snprintf(copy->why, sizeof(copy->why),
                       "it already spans %d backups, and a longer chain would slow down a restore",
                       BACKUP_CHAIN_MAX);
        return false;
    }
    return next_before(copy);
}

/* Whatever the parent has before `key`, or with NULL at all, is gone. */
static bool put_gone(struct shard_copy *copy, const struct bytes *key)
{
    bool good = true;
    while (good && copy->before_step == SHARD_FILE_ROW &&
           (key == NULL || bytes_compare(copy->before_row.key, *key) < 0)) {
        if (!MUTANT(backup_omits_deletes)) {
            (void)shard_writer_put(&copy->writer, &(struct shard_row){.key = copy->before_row.key});
        }
        good = next_before(copy);
    }
    return good;
}

bool shard_copy_put(struct shard_copy *copy, const struct shard_row *row)
{
    if (!put_gone(copy, &row->key)) {
        return false;
    }
    bool had = copy->before_step == SHARD_FILE_ROW && bytes_equal(copy->before_row.key, row->key);
    if (had && copy->before_row.version == row->version && row->ttl_ms == 0) {
        backup_sums_add(&copy->sums, &copy->before.last);
    } else if (row->version <= copy->known_version && row->ttl_ms == 0) {
        (void)snprintf(copy->why, sizeof(copy->why),
                       "its history has diverged: it has rows that predate the previous backup "
                       "but are missing from it");
        return false;
    } else {
        const struct backup_sums sums = shard_writer_put(&copy->writer, row);
        backup_sums_add(&copy->sums, &sums);
    }
    return !had || next_before(copy);
}

bool shard_copy_end(struct shard_copy *copy)
{
    return put_gone(copy, NULL);
}

bool shard_copy_close(struct shard_copy *copy, bool complete)
{
    shard_rows_close(&copy->before);
    return shard_writer_close(&copy->writer, complete);
}
