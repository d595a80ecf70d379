/* Before a restore writes its first row, it raises every shard of the cluster to a version floor
 * (proto/version_floor.h), so that no version of the backed-up cluster is issued again.
 *
 * A restore into the cluster that was backed up discards no history: its rows are ordinary writes.
 * There, the floor is raised only if a shard is behind the backup. Thread: main. */
#ifndef CLIENT_CTL_BACKUP_RESTORE_FLOOR_H
#define CLIENT_CTL_BACKUP_RESTORE_FLOOR_H

#include "shardctl/backup/pass.h"

/* Returns an exit code; a failure has been reported. A restore into another cluster fails if the
 * servers are too old, or if the user may not write all keys. */
int restore_raise_floor(const struct pass *pass);

#endif
