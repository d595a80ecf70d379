/* Merges a keyspace's rows in the cluster with those of a restore point. The functions return an exit
 * code, and have reported any failure. Thread: main. */
#ifndef SHARDCTL_ETCD_RESTORE_ROWS_H
#define SHARDCTL_ETCD_RESTORE_ROWS_H

#include "shardctl/backup/pass.h"
#include "shardctl/etcd/keyspace.h"

/* Of records and values. */
struct row_differences {
    uint64_t absent; /* from the cluster */
    uint64_t other;  /* with another value there, or only there */
};

/* *out is zero if the point lacks the keyspace. */
int saved_rows_head(const struct pass *pass, const struct keyspace *keyspace,
                    struct etcd_head *out);
/* The keyspace's revision in the newest backup. 0: that is the point's own backup, lacks the keyspace,
 * or is corrupt. */
int64_t saved_rows_later_revision(const struct pass *pass, const struct keyspace *keyspace);
int saved_rows_compare(const struct pass *pass, struct keyspace *keyspace,
                       struct row_differences *out);
/* Makes a marked keyspace's rows those of the point, reads them back, and renews the leases. */
int saved_rows_restore(const struct pass *pass, struct keyspace *keyspace);

#endif
