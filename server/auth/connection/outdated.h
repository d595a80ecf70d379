/* Closes the connections whose certificate has expired or is revoked.
 *
 * A stock gRPC client presents its renewed certificate only in a new handshake, and keeps a
 * connection on which every call is denied. gRPC can neither close a chosen connection nor send
 * GOAWAY on it, so its socket is shut down once the denial has had time to arrive.
 *
 * Thread-safe. There is one list per process. */
#ifndef AUTH_CONNECTION_OUTDATED_H
#define AUTH_CONNECTION_OUTDATED_H

#include <stdint.h>

/* `peer_uri` is rpc_caller.peer. Does not block. */
void outdated_connections_add(const char *peer_uri);
/* Closes those that were added at least a second ago. Call it regularly. */
void outdated_connections_close(uint64_t now_ns);

#endif
