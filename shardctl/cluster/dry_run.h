/* --dry-run of join, leave and move: what would go where, as the controllers say it. */
#ifndef CLIENT_CTL_DRY_RUN_H
#define CLIENT_CTL_DRY_RUN_H

#include "shardctl/ctl.h"

/* `request`: the change's own message, encoded. Prints the shards that it would give to others;
 * refused with the exit code and the words of the change itself. */
int dry_run_show(struct ctl *ctl, enum msg_change change, struct bytes request);

#endif
