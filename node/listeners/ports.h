/* Checks the addresses on which the operator wants a node to listen. Resolving a name may block. */
#ifndef NODE_LISTENERS_PORTS_H
#define NODE_LISTENERS_PORTS_H

#include "node/settings.h"

/* True, with `why`, if two listeners need the same port, or one needs a port of the node at
 * `address` or of its replicas. `address` is NULL if it is not known. */
bool ports_collide(const struct agent_settings *settings, const char *address, char *why,
                   size_t why_size);
/* In a cluster of several machines, the flag of a listener whose name this machine resolves to
 * loopback, as Debian does with its own name. Otherwise NULL. */
const char *ports_find_hidden(const struct agent_settings *settings);

#endif
