/* Limits the requests that gRPC has read from sockets but not delivered yet. */
#ifndef RPC_LIMITS_INTAKE_H
#define RPC_LIMITS_INTAKE_H

#include <stddef.h>

/* Reports a read by gRPC. In a process that reports none, only gRPC's resource quota limits
 * incomplete requests. Any thread, also from inside gRPC. */
void rpc_intake_note_read(int socket, size_t bytes);

#endif
