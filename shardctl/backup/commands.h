/* What the commands of this folder need of each other. Each gives an exit code, and has said what was wrong. */
#ifndef CLIENT_CTL_BACKUP_COMMANDS_H
#define CLIENT_CTL_BACKUP_COMMANDS_H

#include "backup/files/catalog.h"
#include "backup/files/retention.h"
#include "backup/write/rate.h"
#include "shardctl/ctl.h"

struct backup_options {
    struct rate rate;
    const char *keyspace; /* NULL: all keys */
    bool whole; /* all rows, whatever was saved before */
    /* Memory for reading earlier backups; a shard that needs more is saved in full. 0: no limit. */
    uint64_t merge_bytes_max;
};
/* `shardctl backup`. */
int backup_take(struct ctl *ctl, const struct place_address *address,
                const struct backup_options *options);

/* `shardctl backup --follow`: the same, if the journal needs one, and then every change as it is made. Runs until it is
 * ended. */
int backup_follow(struct ctl *ctl, const struct place_address *address,
                  const struct backup_options *options);

/* Those below need no cluster. */
/* If it finds faults, it writes their number and the first one to `summary`, which has BACKUP_WHY_BYTES or is NULL. */
int backup_verify(struct ctl *ctl, const struct place_address *address, char *summary);
int backup_list(struct ctl *ctl, const struct place_address *address);
int backup_prune(struct ctl *ctl, const struct place_address *address,
                 const struct retention_policy *policy, bool dry_run);

/* From when to when a journal tells all changes, for people and as JSON: an array of {"from_unix_ms", "to_unix_ms"}.
 * False: it cannot be read, place->why. */
bool backup_journal_spans(const struct catalog *catalog, struct buf *text, json_t **json);

/* A place that is there; NULL: *code. */
struct place *backup_open_place(struct ctl *ctl, const struct place_address *address, int *code);
/* Makes the place if there is none, keeps other writers out until it is closed, reads what is there, and takes away
 * what a backup that did not get to its end has left; in a place->shared one that may still be under way is left alone.
 * A place with other things in it, or with another cluster's backups, is refused. In any case catalog_deinit. */
int backup_prepare(struct ctl *ctl, struct place *place, const char *keyspace, struct catalog *out);
/* Whether it is a place for backups, of this cluster, and of this etcd keyspace or, with NULL, of all keys. */
int backup_check_place(struct ctl *ctl, const struct catalog *catalog, const char *keyspace);

#endif
