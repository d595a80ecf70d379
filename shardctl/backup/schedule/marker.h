/* The marker file, journal/schedule-CLUSTER-EPOCH-RANDOM (cluster/control/backup_schedule.h).
 * Readers of every version ignore it there. All functions exit the runner if the destination is
 * unusable. */
#ifndef SHARDCTL_BACKUP_SCHEDULE_MARKER_H
#define SHARDCTL_BACKUP_SCHEDULE_MARKER_H

#include "shardctl/backup/commands.h"

/* Creates the destination if necessary, and replaces this cluster's earlier markers. Refuses a
 * destination of another cluster, whose backups the schedule would prune. Acquires the fence. */
void marker_create(struct ctl *ctl, const struct place_address *address, const json_t *grant,
                   char out[BACKUP_PATH_BYTES_MAX]);
/* Acquires the fence of a destination that has the marker. */
void marker_take_over(const struct place_address *address, const char *marker);
/* gives the destination, if it has the marker. */
struct place *marker_open_place(const struct place_address *address, const char *marker);

#endif
