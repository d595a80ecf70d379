/* Recognizes the certificates that the built-in CA (cluster/control/issuer.h) issues to users. That
 * of a MapReduce worker names a host, but must never count as a server's. Pure. */
#ifndef RPC_TLS_USER_CERTIFICATE_H
#define RPC_TLS_USER_CERTIFICATE_H

#include <stdbool.h>

struct rpc;

/* False for a node's certificate, for that of another CA, and for NULL. Checks no signature. */
bool tls_is_user_certificate(const char *pem);

/* Outgoing handshakes fail if the server presents a user's certificate. This allows one, for an
 * `rpc` that calls only workers. Call it before the first channel is created. (tls.c) */
void rpc_allow_user_servers(struct rpc *rpc);

#endif
