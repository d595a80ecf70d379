/* Initializes gRPC and shuts it down, so that a process can fork after its last rpc_destroy.
 *
 * grpc_shutdown may return while gRPC's threads are still stopping. A child that is forked then
 * inherits their locks, and hangs or crashes when it uses gRPC. So the first fork after the last
 * release waits for those threads, usually for a few milliseconds. If the application keeps gRPC
 * running for itself, that fork proceeds after three seconds. Any thread. */
#ifndef RPC_GRPC_LIFETIME_H
#define RPC_GRPC_LIFETIME_H

void rpc__grpc_acquire(void);
/* Once for each acquire. A shutdown that takes over a second continues in the background. */
void rpc__grpc_release(void);

#endif
