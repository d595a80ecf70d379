/* `shardctl backup schedule` (cluster/control/backup_schedule.h). Functions that return int return
 * an exit code, and have reported any error. */
#ifndef SHARDCTL_BACKUP_SCHEDULE_SCHEDULE_H
#define SHARDCTL_BACKUP_SCHEDULE_SCHEDULE_H

#include "shardctl/backup/commands.h"

struct schedule_options {
    struct place_address address;
    uint64_t every_ms;
    uint64_t retention_ms;
    const char *rate;
    bool node_credentials; /* each node has its own for the bucket */
};

/* Waits until the nodes have checked the destination. */
int schedule_set(struct ctl *ctl, const struct schedule_options *options);
int schedule_show(struct ctl *ctl);
/* Turns the schedule off. The backups stay. */
int schedule_off(struct ctl *ctl);
/* Prints the cluster report's field `backups`, unless that is null. */
void schedule_print(const json_t *report);

/* The runner, which only a node starts. Returns only if it was started otherwise. */
int schedule_run(struct ctl *ctl);

#endif
