/* Lets the kernel combine a burst of small replies into few TCP segments. gRPC writes each unary
 * reply by itself, which costs a packet and a wake-up of the client. All state is per thread. */
#ifndef INTERPOSE_SERVER_WRITES_H
#define INTERPOSE_SERVER_WRITES_H

#include <stdbool.h>

/* While this is on, the kernel may hold back what this thread sends with sendmsg, except its first
 * write to each socket since the last flush. The thread must flush before it waits for anything. */
void server_writes_coalesce(bool on);
void server_writes_flush(void);

/* Before any thread exists. While `may_wait` returns true on the writing thread, a lone HTTP/2 window
 * update stays in the kernel until the socket's next write, or for 200 ms. gRPC sends one after each
 * message of a stream, which costs the peer as much as the message. */
void server_writes_delay_updates(bool (*may_wait)(void));

#endif
