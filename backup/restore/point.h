/* Selects the *restore point*: a backup alone, or a backup and the journal up to a time.
 * Not thread-safe. */
#ifndef BACKUP_RESTORE_POINT_H
#define BACKUP_RESTORE_POINT_H

#include "backup/restore/past.h"

#define POINT_LATEST "latest"
enum { POINT_TEXT_BYTES = 2 * BACKUP_WHY_BYTES };

struct restore_point {
    uint64_t time_ms;                /* point_find_at selects the same point for it */
    uint64_t earliest_ms, latest_ms; /* as in struct past */
    const struct catalog_entry *backup;
    bool uses_journal;
    struct past past;               /* if `uses_journal` */
    char warning[POINT_TEXT_BYTES]; /* about journal data that is left out; "": none */
    char why[POINT_TEXT_BYTES];     /* after a failure */
};

/* Each function initializes *point, which borrows the catalog. It returns false with point->why if
 * the point cannot be restored. Call point_deinit in either case. */

/* The newest point. Fails if a gap, corruption or a failed read may hide a newer one. An incomplete
 * block at the very end is only a warning, because a running or killed follower leaves one. */
bool point_find_latest(struct restore_point *point, const struct catalog *catalog);
/* A backup's start or snapshot time selects that backup. So does its end time, unless the journal
 * covers it. Any other time needs the journal. */
bool point_find_at(struct restore_point *point, const struct catalog *catalog, uint64_t at_ms);
/* A backup alone. `name` is as for catalog_find, POINT_LATEST, or one of the backup's times. */
bool point_find_backup(struct restore_point *point, const struct catalog *catalog,
                       const char *name);
/* Prints the point, and any doubt about it, on standard error. */
void point_report(const struct restore_point *point);
void point_deinit(struct restore_point *point); /* also of a zeroed one */

/* The shard map at about that time; NULL: no ordered prefix. */
static inline const struct shard_map *point_map(const struct restore_point *point)
{
    return point->uses_journal && point->past.map != NULL ? point->past.map
                                                          : point->backup->manifest.map;
}

static inline const struct saved_policy *point_policy(const struct restore_point *point)
{
    return point->uses_journal ? &point->past.policy : &point->backup->manifest.policy;
}

#endif
