/* Returns gRPC to its initial state in a forked child.
 *
 * A child inherits gRPC's locks and its epoll descriptor, but none of its threads. grpc_shutdown
 * does not discard that state. gRPC's own fork support does nothing while another thread is inside
 * gRPC, which a completion queue's thread always is.
 *
 * So the global variables of gRPC's shared libraries are saved at load time, and the child copies
 * them back. gRPC then initializes itself as in a new process. The parent's objects and descriptors
 * remain in the child, but nothing refers to them. OpenSSL is reset too, unless anything
 * other than gRPC links it; see handshakes.h for that case. */
#ifndef RPC_GRPC_GLOBALS_H
#define RPC_GRPC_GLOBALS_H

#include <stdbool.h>

/* Call it once, after gRPC's static constructors. */
void rpc__grpc_globals_save(void);
/* No thread may be inside gRPC. Invalidates every gRPC object. False: gRPC is linked statically. */
bool rpc__grpc_globals_restore(void);

#endif
