/* The rows of `shardctl backup --keyspace`. They come from a consistent scan, which needs only
 * permission to read the keyspace. Thread: main. */
#ifndef SHARDCTL_ETCD_BACKUP_H
#define SHARDCTL_ETCD_BACKUP_H

#include "backup/files/manifest.h"
#include "backup/write/rate.h"
#include "shardctl/etcd/keyspace.h"

/* Writes the only file of the backup, and describes it in the manifest. Returns an exit code. */
int keyspace_save(struct keyspace *keyspace, struct place *place, const char *folder,
                  struct rate rate, struct manifest *manifest);

#endif
