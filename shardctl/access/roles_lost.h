/* Users, roles and quotas that groups judge by and the controllers have lost. Thread: main. */
#ifndef CLIENT_CTL_ROLES_LOST_H
#define CLIENT_CTL_ROLES_LOST_H

#include "shardctl/view.h"
#include "cluster/policy/roles.h"

/* Asks the groups' replicas that answered in `view`, then the controllers. Into an inited state, whose
 * version is 0 if nothing is lost. CTL_DONE, or said already. */
int roles_lost_find(struct ctl *ctl, const struct view *view, struct roles *out);
/* Gives them to the controllers, in the place of what these have. CTL_DONE, or said already. */
int roles_lost_restore(struct ctl *ctl, const struct roles *lost);
/* A line for people, if something is lost. */
void roles_lost_show(const struct roles *lost);
/* gives; JSON's null if nothing is lost. */
json_t *roles_lost_json(const struct roles *lost);

#endif
