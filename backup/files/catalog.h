/* The backups of a place (backup.h), and which stands on which. One thread. */
#ifndef CLIENT_CTL_BACKUP_CATALOG_H
#define CLIENT_CTL_BACKUP_CATALOG_H

#include "backup/files/manifest.h"

/* A shard's rows are never in more files than this: a backup that would add one more takes the shard whole. */
enum { BACKUP_CHAIN_MAX = 60 };

struct catalog_entry {
    char name[BACKUP_NAME_BYTES_MAX];   /* for people: when it began, and whose id it has */
    char folder[BACKUP_NAME_BYTES_MAX]; /* the same, or "" for the first one of a folder */
    int error; /* of manifest_read: ERR_NOT_FOUND for one that did not get to its end; then there is no manifest */
    size_t file_count;      /* if `error` is ERR_NOT_FOUND */
    enum place_fault fault; /* if `error` is ERR_IO */
    char why[BACKUP_WHY_BYTES];
    struct manifest manifest;
};

struct catalog {
    struct place *place;
    size_t count;
    struct catalog_entry *entries; /* oldest first; those without a manifest before all */
    char *stray;                   /* something that no backup wrote; NULL: there is none */
    uint64_t merge_bytes_max; /* memory of each shard_rows; the caller may set it. 0: no limit */
};

/* Replaces *out. False: the place cannot be read, or not with this key, place->why. In any case catalog_deinit. */
bool catalog_read(struct place *place, struct catalog *out);
void catalog_deinit(struct catalog *catalog); /* also of a zeroed one */

/* NULL: there is none with a manifest. */
const struct catalog_entry *catalog_newest(const struct catalog *catalog);
/* By the beginning of its name, or by its id. NULL, and why: there is none, or more than one. "": the newest; then none
 * is found while a manifest is damaged, as that may be the newest one's. */
const struct catalog_entry *catalog_find(const struct catalog *catalog, const char *name, char *why,
                                         size_t why_size);
/* What it stands on. NULL: nothing, or that one is missing. */
const struct catalog_entry *catalog_parent(const struct catalog *catalog,
                                           const struct catalog_entry *entry);
/* The backups in whose files the shard's rows are, the newest first, and how many. 0: one of them is missing,
 * and why. */
size_t catalog_chain(const struct catalog *catalog, const struct catalog_entry *entry,
                     uint32_t shard, const struct catalog_entry *out[BACKUP_CHAIN_MAX], char *why,
                     size_t why_size);
/* Whether every backup has all that it stands on. */
bool catalog_is_linked(const struct catalog *catalog);
/* A backup whose manifest exists, or may exist, but could not be read; NULL if there is none. */
const struct catalog_entry *catalog_unreadable(const struct catalog *catalog);
/* Whether the backup is unfinished and no command is writing it any more. The caller has claimed the place. */
bool catalog_is_abandoned(const struct catalog *catalog, const struct catalog_entry *entry,
                          uint64_t now_ms);
/* Whether new files would be encrypted like the existing ones. False, also if that is unknown: place->why. */
bool catalog_check_key(const struct catalog *catalog);

/* The ID for a new backup. It shows in the backup's name whether a schedule took it. */
uint64_t backup_new_id(const struct place *place);
bool backup_is_scheduled(const char *folder);
void backup_name(uint64_t begun_ms, uint64_t id, char out[BACKUP_NAME_BYTES_MAX]);
bool backup_is_folder_name(const char *name);
/* A file that only a backup writes. */
bool backup_is_file_name(const char *name);
/* Appends the names that backup_remove deletes, in that order. False: place->why. */
bool backup_list_files(struct place *place, const char *folder, struct place_names *out);
/* Takes away all files that a backup has written there, the manifest first, and its folder. False: place->why. */
bool backup_remove(struct place *place, const char *folder);

#endif
