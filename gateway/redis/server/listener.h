/* The sockets on which the gateway accepts Redis clients. */
#ifndef REDIS_SERVER_LISTENER_H
#define REDIS_SERVER_LISTENER_H

#include "base/bytes.h"

/* `address` has passed parse_listen_address. Listens on all local addresses of its host. */
bool redis_listener_open(const char *address, char *why, size_t why_size);
void redis_listener_close(void);
/* Call it about once a second. It resumes accepting after a failure. */
void redis_listener_tick(void);
uint16_t redis_listener_port(void); /* any thread; 0 until it is open */

#endif
