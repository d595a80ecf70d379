/* The node's part in scheduled backups (cluster/control/backup_schedule.h): it starts the runner,
 * relays its messages, and checks that the destination is mounted here. It stores nothing on disk,
 * so a copy of the disk starts no runner. Main thread. */
#ifndef AGENT_BACKUPS_H
#define AGENT_BACKUPS_H

#include "node/supervisor.h"

#include <jansson.h>

struct node_backups;

struct node_backups *node_backups_create(const struct supervisor_options *options); /* gives */
/* Lets the runner record the last writes, until its lease expires at most. NULL is fine. */
void node_backups_destroy(struct node_backups *backups);

/* gives the field `backups` of a heartbeat that is about to be sent. */
json_t *node_backups_report(struct node_backups *backups);
/* Acts on that heartbeat's reply, and removes the secrets from it. */
void node_backups_follow(struct node_backups *backups, json_t *reply);
bool node_backups_has_runner(const struct node_backups *backups);

#endif
