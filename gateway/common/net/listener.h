/* The sockets on which the gateway accepts clients. */
#ifndef GATEWAY_NET_LISTENER_H
#define GATEWAY_NET_LISTENER_H

#include "base/bytes.h"

typedef void (*gateway_accept_fn)(int fd); /* takes */

/* `address` has passed parse_listen_address. Listens on all local addresses of its host. */
bool gateway_listener_open(const char *address, gateway_accept_fn on_client, char *why,
                           size_t why_size);
void gateway_listener_close(void);
/* Call it about once a second. It resumes accepting after a failure. */
void gateway_listener_tick(void);
uint16_t gateway_listener_port(void); /* any thread; 0 until it is open */

#endif
