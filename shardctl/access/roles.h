/* The controllers' users, roles and quotas, for the commands that change and show them. Thread:
 * main. */
#ifndef CLIENT_CTL_ROLES_H
#define CLIENT_CTL_ROLES_H

#include "shardctl/ctl.h"
#include "cluster/policy/roles.h"

/* CTL_DONE, or said already. */
int ctl_change_roles(struct ctl *ctl, const struct roles_change *change);
/* Into inited ones; the same return. `uses`, which may be NULL: what is used of the quotas; then
 * *silent groups with shards are missing in it. */
int ctl_fetch_roles(struct ctl *ctl, struct roles *out, struct quota_uses *uses, uint32_t *silent);
/* "OK", or the same for programs. */
int ctl_say_done(const struct ctl *ctl);

#endif
