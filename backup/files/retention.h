/* Decides which files `backup prune` deletes. It only reads.
 *
 * A file is deleted only on positive evidence that no retained backup needs it. All reads precede
 * the first deletion, and any failed read fails the plan. */
#ifndef BACKUP_FILES_RETENTION_H
#define BACKUP_FILES_RETENTION_H

#include "backup/files/catalog.h"

/* A backup is retained if either rule selects it. So are the newest backup, the possible parents
 * of a backup in progress, and everything that a retained backup depends on. */
struct retention_policy {
    uint64_t keep_count; /* the newest backups; 0: no such rule */
    uint64_t since_ms;   /* all times from this Unix time on stay restorable; 0: no such rule */
    uint64_t now_ms;
};

struct retention_plan {
    /* Files and directories in deletion order: after any prefix of it, every backup that still
     * has a manifest is restorable. */
    struct place_names files;
    struct place_names backups; /* the names of the complete backups among them */
    uint64_t journal_file_count;
    uint64_t freed_bytes;
    uint64_t retained_count;
    uint64_t selected_count; /* of the retained backups, those that a rule selects */
    char why[2 * BACKUP_WHY_BYTES];
};

/* How many of the newest backups keep the last `period_ms` restorable, if one is taken every
 * `every_ms`. It does not read a clock, and counts no interval as longer than `every_ms`, so neither
 * a jump of the clock nor an outage expires backups. */
uint64_t retention_count(const struct catalog *catalog, uint64_t period_ms, uint64_t every_ms);

/* The caller has claimed the place. Returns false, with plan->why, if nothing may be deleted. Call
 * retention_plan_deinit in any case. */
bool retention_plan_make(struct place *place, const struct retention_policy *policy,
                         struct retention_plan *plan) MUST_USE;
void retention_plan_deinit(struct retention_plan *plan);

#endif
