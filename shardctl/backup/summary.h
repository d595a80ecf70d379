/* What `shardctl backup` prints about a finished backup. Thread: main. */
#ifndef CLIENT_CTL_BACKUP_SUMMARY_H
#define CLIENT_CTL_BACKUP_SUMMARY_H

#include "backup/files/catalog.h"
#include <jansson.h>

struct backup_summary {
    const char *path; /* the destination, as it was given */
    const struct manifest *manifest;
    const struct catalog_entry *parent; /* used only if the manifest names one */
    /* [shard]: NULL, or why it was saved in full although the backup is incremental */
    char *const *whole_why;
    double seconds;
};

void backup_summary_print(const struct backup_summary *summary, bool as_json);

/* Adds the fields that `backup`, `backup ls` and `backup verify` share to `object`, and returns it. */
json_t *backup_add_json(json_t *object, const struct manifest *manifest);

#endif
