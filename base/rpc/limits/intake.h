/* Limits the requests that gRPC has read from sockets but not delivered yet. */
#ifndef RPC_LIMITS_INTAKE_H
#define RPC_LIMITS_INTAKE_H

#include <stddef.h>
#include <stdint.h>

/* Reports a read by gRPC. In a process that reports none, only gRPC's resource quota limits
 * incomplete requests. Any thread, also from inside gRPC. Returns 0, or for how many nanoseconds
 * the socket should not be read. Then ask again, with 0 bytes. */
uint64_t rpc_intake_note_read(int socket, size_t bytes);
/* Before each read, on the same terms. Returns 0, or after how many nanoseconds to ask again.
 * Outgoing connections and those of the cluster never wait. */
uint64_t rpc_intake_check_read(int socket);

#endif
