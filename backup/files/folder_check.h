/* Reads a whole backup, without a cluster, and tells everything that is wrong with it. One thread. */
#ifndef CLIENT_CTL_BACKUP_FOLDER_CHECK_H
#define CLIENT_CTL_BACKUP_FOLDER_CHECK_H

#include "backup/files/catalog.h"
#include "backup/files/shard_file.h"

/* What is wrong, in words that say what and where; `file` is the name in the place. */
typedef void (*backup_fault_fn)(void *context, const char *file, const char *what);
/* Bytes that were read since the last call. May be NULL. */
typedef void (*backup_read_fn)(void *context, uint64_t bytes);

struct backup_watcher {
    backup_fault_fn fault;
    backup_read_fn read;
    void *context;
};

/* Reads one shard's file to its end: whether it is the one that the manifest in `folder` names. Its fault was told. */
bool backup_check_shard(struct place *place, const char *folder, const struct manifest *manifest,
                        uint32_t shard, const struct backup_watcher *watcher);
/* Only its size and its header, as far as that tells whose it is. */
bool backup_look_at_shard(struct place *place, const char *folder, const struct manifest *manifest,
                          uint32_t shard, const struct backup_watcher *watcher);
/* Whether the folder has nothing but what the manifest names, and the place itself other backups. `manifest` NULL:
 * there is none in the folder. */
bool backup_check_foreign(struct place *place, const char *folder, const struct manifest *manifest,
                          const struct backup_watcher *watcher);

#endif
