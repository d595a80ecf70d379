/* The accepted sockets of the servers with TLS in this process.
 *
 * gRPC serves one protocol on a port, and cannot close a chosen connection. This module sees each
 * socket before gRPC does (base/interpose/server_accept.h). While the server accepts plaintext, it
 * selects the protocol by the first byte. It also records the sockets, so that it can disconnect
 * them later. */
#ifndef SERVER_TLS_SOCKETS_H
#define SERVER_TLS_SOCKETS_H

#include "base/rpc/plaintext.h"

/* Call it before the server starts. ERR_BUSY or ERR_IO: out of threads or file descriptors. */
int tls_sockets_start(struct rpc_server *server) MUST_USE;
/* Call it before the server shuts down. Does nothing unless started. */
void tls_sockets_stop(struct rpc_server *server);
/* Disconnects all clients and peers that use `protocol` at `port`, or at any port if that is 0. Returns
 * their number. Any thread. */
size_t tls_sockets_disconnect(enum rpc_protocol protocol, uint16_t port);

#endif
