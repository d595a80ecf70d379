/* The part of `restore --rollback` that handles *extra keys*: keys with the restore's prefix that
 * are in the cluster but not in the restore point.
 *
 * A scan of the cluster is merged with the backup's rows, both in key order, so memory does not
 * depend on the number of keys. If the backup has too many files to open at once, each class of
 * its shards (backup/restore/class_rows.h) gets a scan of its own.
 *
 * The functions return an exit code and have reported any failure. Thread: main. */
#ifndef SHARDCTL_BACKUP_ROLLBACK_H
#define SHARDCTL_BACKUP_ROLLBACK_H

#include "shardctl/backup/pass.h"

struct extra_keys {
    uint64_t count;
    uint64_t deleted; /* acknowledged, also after a failure */
    char example[PASS_KEY_SHOWN_MAX];
};

int rollback_count(const struct pass *pass, struct extra_keys *out);
/* The caller must have read the whole backup first: a shard's checksum is known only at its end. */
int rollback_delete(const struct pass *pass, struct extra_keys *out);
/* Asks the operator. Fails without asking if standard input is not a terminal. */
int rollback_confirm(const struct ctl *ctl);

#endif
