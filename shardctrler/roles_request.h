/* The checks of a ChangeRoles request that depend on the server that receives it. Does not block. */
#ifndef SHARDCTRLER_ROLES_REQUEST_H
#define SHARDCTRLER_ROLES_REQUEST_H

#include "base/rpc/rpc.h"
#include "cluster/policy/roles.h"
#include "raft/runtime/node.h"
#include "shardctrler/config_machine.h"

struct roles_request {
    struct node *node;
    struct config_machine *machine;
    const struct rpc_caller *caller;
    bool accepts_plaintext;
    struct certificate_id own_certificate;
};

/* Returns 0 if `change` may be proposed, and sets its `hosts` to a view of `hosts`. Otherwise *why is
 * a static text or NULL. */
int roles_request_prepare(const struct roles_request *request, struct roles_change *change,
                          struct buf *hosts, const char **why) MUST_USE;

/* Replaces a stem in `change` with its user's full name, and refuses to give out a retired name
 * (cluster/policy/user_names.h). `roles` must be current. *why is as above. */
int roles_request_resolve_user(const struct roles *roles, struct roles_change *change,
                               const char **why) MUST_USE;

#endif
