/* The part of `shardctl restore` for etcd keyspaces. The ordinary passes skip their rows, and collect
 * their names. Each keyspace is then replaced as a whole, while its head is marked. Functions that
 * return int return an exit code, and have reported any failure. Thread: main. */
#ifndef SHARDCTL_ETCD_RESTORE_H
#define SHARDCTL_ETCD_RESTORE_H

#include "base/containers/hash_table.h"
#include "shardctl/backup/pass.h"

/* Set the first three fields, and zero the rest. */
struct etcd_restore {
    const struct pass *pass;
    bool overwrite;
    bool rollback;
    struct hash_table keyspaces; /* of the cluster and of the restore point */
};
void etcd_restore_deinit(struct etcd_restore *restore);

/* Finds the cluster's keyspaces, and refuses a prefix that cuts a keyspace. It may be repeated. */
int etcd_restore_survey(struct etcd_restore *restore);
/* Fails unless the restore point has this keyspace. */
int etcd_restore_require(struct etcd_restore *restore, const char *name);
/* Whether a row is left to this module. Each shard's saved rows must come in key order. */
bool etcd_restore_takes_saved(struct etcd_restore *restore, const struct shard_row *row);
bool etcd_restore_takes_key(const struct etcd_restore *restore, struct bytes key);

/* Compares the cluster's keyspaces with the restore point. Unless it is a dry run, it refuses to
 * replace one without --overwrite. */
int etcd_restore_check(struct etcd_restore *restore, bool dry_run);
/* These need a completed pass, which has also verified the backup's files. One keyspace's failure does not stop the others. */
void etcd_restore_apply(struct etcd_restore *restore);
/* Fails if a keyspace failed or was skipped. */
int etcd_restore_outcome(const struct etcd_restore *restore);
void etcd_restore_print(const struct etcd_restore *restore, FILE *out);
json_t *etcd_restore_json(const struct etcd_restore *restore); /* gives */

#endif
