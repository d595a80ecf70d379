/* Evaluates shardctl's own credentials against a policy that no server has yet. */
#ifndef SHARDCTL_BACKUP_OPERATOR_H
#define SHARDCTL_BACKUP_OPERATOR_H

#include "cluster/policy/roles.h"
#include "shardctl/ctl.h"

/* Whether a server with `roles` would identify this process as an administrator (server/auth/auth.h).
 * Returns false if the credentials cannot be read. */
bool operator_is_admin(const struct ctl *ctl, const struct roles *roles);

#endif
