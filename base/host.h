/* Classifies the host of a "HOST:PORT" or "[IPV6]:PORT" address. Thread-safe. Nothing is sent to
 * the host, but resolving its name may block. */
#ifndef BASE_HOST_H
#define BASE_HOST_H

#include <stdbool.h>

enum host_scope {
    HOST_LOOPBACK,      /* a loopback IP address, or a name that means one, such as localhost */
    HOST_LOOPBACK_NAME, /* any other name that this machine resolves only to loopback addresses */
    HOST_LOCAL,         /* another address of this machine, or the wildcard address */
    HOST_REMOTE,        /* anything else, including a name that does not resolve */
};

enum host_scope host_scope_of(const char *address);
/* Whether it stands for all interfaces. */
bool host_is_wildcard(const char *address);
/* For a listen address: logs server.loopback_only if its scope is HOST_LOOPBACK_NAME. */
void host_warn_of_loopback_name(const char *address);

#endif
