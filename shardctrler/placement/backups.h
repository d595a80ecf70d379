/* Scheduled backups: stores the schedule, and chooses the node that runs it
 * (cluster/control/backup_schedule.h). Placement thread. */
#ifndef SHARDCTRLER_PLACEMENT_BACKUPS_H
#define SHARDCTRLER_PLACEMENT_BACKUPS_H

#include "server/auth/token.h"

#include <jansson.h>

struct placement;
struct request;

/* Sets the request's `schedule`, or turns backups off if it has none. The caller commits. */
int placement__schedule_backups(struct placement *placement, struct request *request) MUST_USE;
/* Reads `backups` of an accepted heartbeat, and adds it to the reply. May commit. */
void placement__tend_backups(struct placement *placement, struct request *request);
/* gives the report's field `backups`. */
json_t *placement__backups_json(const struct placement *placement);
void placement__forget_backups(struct placement *placement);

/* backup_user.c */
/* Creates a user for a new runner. The token is "" while authorization is off. */
int placement__add_backup_user(struct placement *placement,
                               char token[TOKEN_TEXT_BYTES_MAX]) MUST_USE;
int placement__delete_backup_users(struct placement *placement) MUST_USE;
/* Whether the request is the runner's export of the CA for an encrypted backup. */
bool placement__is_backup_export(const struct placement *placement, struct request *request);

#endif
