/* Distinguishes a replica behind a firewall from one that is starting, stopped, frozen or overloaded. */
#ifndef NODE_OWN_PORT_H
#define NODE_OWN_PORT_H

#include "base/rpc/rpc.h"

/* Whether the network is the cause if others get no answer from this port of the node at `address`.
 * Blocks for up to half a second. */
bool own_port_should_answer(struct rpc *rpc, const char *address, uint32_t port_offset);
/* Whether the node is too slow to answer a new local connection. Probes that time out then say
 * nothing about the network. Blocks as long. */
bool own_port_is_overloaded(struct rpc *rpc, const char *address);

#endif
