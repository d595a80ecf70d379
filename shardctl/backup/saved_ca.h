/* The built-in CA in an encrypted backup. A restore rotates the target's CA to it. The functions that
 * return int return an exit code and have reported any failure. Thread: main. */
#ifndef SHARDCTL_BACKUP_SAVED_CA_H
#define SHARDCTL_BACKUP_SAVED_CA_H

#include "backup/files/catalog.h"
#include "shardctl/ctl.h"

/* Sets manifest->ca if the destination is encrypted, the cluster uses its built-in CA, and the user
 * may issue certificates. */
int saved_ca_fetch(struct ctl *ctl, const struct place *place, struct manifest *manifest);
/* The newest CA of the cluster that `backup` is from, because applications use that one whatever
 * the restore point. NULL: none. Points into the catalog. */
const char *saved_ca_find(const struct catalog *catalog, const struct catalog_entry *backup);
/* Retires the target's own CA only if `is_unused`, and no known certificate depends on it. Sets
 * *outcome to "restored", "rotating" or "kept". Reconnects `ctl`. */
int saved_ca_restore(struct ctl *ctl, const char *saved, bool is_unused, const char **outcome);

#endif
