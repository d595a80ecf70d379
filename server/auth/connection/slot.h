/* Charges a gRPC connection to the user of its first call (base/limits/port_gate.h). */
#ifndef SERVER_AUTH_CONNECTION_SLOT_H
#define SERVER_AUTH_CONNECTION_SLOT_H

#include "server/auth/auth.h"

/* For every call. ERR_BUSY: the user has too many connections, and this one is being closed. */
int auth_admit_connection(struct auth *auth, const struct rpc_caller *caller,
                          char text[RPC_ERROR_TEXT_BYTES_MAX]) MUST_USE;
/* For a call of a method for servers. Without TLS, nothing else shows whose connection it is. */
void auth_admit_server_connection(const struct rpc_caller *caller);

#endif
