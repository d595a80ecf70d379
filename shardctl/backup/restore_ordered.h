/* Re-creates a backup's ordered prefixes before a restore writes rows. Thread: main. */
#ifndef SHARDCTL_BACKUP_RESTORE_ORDERED_H
#define SHARDCTL_BACKUP_RESTORE_ORDERED_H

#include "shardctl/backup/pass.h"

/* Adds the prefixes of `saved` that overlap pass->prefix, and splits those that are empty. Warns about a prefix
 * that the cluster's keys or other prefixes rule out. Returns an exit code. */
int restore_ordered_prefixes(const struct pass *pass, const struct shard_map *saved);

#endif
