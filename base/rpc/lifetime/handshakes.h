/* Keeps fork() out of TLS handshakes.
 *
 * OpenSSL takes global locks while it sets up a connection. A child that inherits one cannot use
 * TLS, and OpenSSL cannot be reset like gRPC if the application uses it too. So fork()
 * waits up to a second for new TLS channels to connect. With no such channel it does not wait.
 * Any thread. */
#ifndef RPC_HANDSHAKES_H
#define RPC_HANDSHAKES_H

#include <grpc/grpc.h>

/* Enclose the creation of a channel. Pass NULL for a channel without TLS. */
void rpc__handshake_prepare(void);
void rpc__handshake_track(grpc_channel *channel);
/* Destroys a channel, whether it is tracked or not. */
void rpc__handshake_destroy_channel(grpc_channel *channel);
/* Enclose the shutdown of threads that have used TLS, since they lock OpenSSL as they exit. */
void rpc__handshake_teardown_begin(void);
void rpc__handshake_teardown_end(void);

#endif
