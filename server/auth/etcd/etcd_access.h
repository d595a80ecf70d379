/* Decides which keyspace the clients of an etcd gateway may use (docs/operations/etcd-gateway.md).
 * The answer grants nothing, because the gateway acts with its own permissions. Thread-safe. */
#ifndef AUTH_ETCD_ACCESS_H
#define AUTH_ETCD_ACCESS_H

#include "proto/etcd/messages_access.h"
#include "server/auth/auth.h"

/* Appends EtcdAccessResponse.verdicts. ERR_INVALID: the request is malformed. */
int auth_check_etcd_access(struct auth *auth, const struct rpc_caller *gateway,
                           const struct msg_etcd_access_request *request, struct buf *out) MUST_USE;

#endif
