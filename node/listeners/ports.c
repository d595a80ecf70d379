/* See ports.h. */
#include "node/listeners/ports.h"

#include "base/assert.h"
#include "base/host.h"

#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { LISTENERS_MAX = 2 + NODE_GATEWAY_COUNT };

struct listener {
    const char *flag;
    const char *address;
};

static size_t list_listeners(const struct agent_settings *settings,
                             struct listener out[LISTENERS_MAX])
{
    const struct listener all[] = {
        {"--web", settings->web},
        {"--metrics", settings->metrics},
        {"--redis-listen", settings->gateways[NODE_GATEWAY_REDIS].listen},
        {"--etcd-listen", settings->gateways[NODE_GATEWAY_ETCD].listen},
    };
    static_assert(sizeof(all) / sizeof(all[0]) == LISTENERS_MAX, "each gateway has a listener");
    size_t count = 0;
    for (size_t i = 0; i < LISTENERS_MAX; i++) {
        if (all[i].address != NULL) {
            out[count++] = all[i];
        }
    }
    return count;
}

static unsigned long port_of(const char *address)
{
    return strtoul(strrchr(address, ':') + 1, NULL, 10);
}

/* gives a list for freeaddrinfo, or NULL. */
static struct addrinfo *resolve(const char *address)
{
    char host[NI_MAXHOST];
    int bracket = address[0] == '[';
    struct addrinfo *found = NULL;
    (void)snprintf(host, sizeof(host), "%.*s", (int)(strrchr(address, ':') - address) - 2 * bracket,
                   address + bracket);
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM};
    return getaddrinfo(host, NULL, &hints, &found) == 0 ? found : NULL;
}

static bool share_interface(const char *first, const char *second)
{
    if (host_is_wildcard(first) || host_is_wildcard(second)) {
        return true;
    }
    struct addrinfo *lists[] = {resolve(first), resolve(second)};
    bool is_shared = false;
    for (const struct addrinfo *a = lists[0]; a != NULL; a = a->ai_next) {
        for (const struct addrinfo *b = lists[1]; b != NULL; b = b->ai_next) {
            is_shared |= a->ai_addrlen == b->ai_addrlen &&
                         memcmp(a->ai_addr, b->ai_addr, a->ai_addrlen) == 0;
        }
    }
    for (size_t i = 0; i < 2; i++) {
        if (lists[i] != NULL) {
            freeaddrinfo(lists[i]);
        }
    }
    return is_shared;
}

static bool takes_port_of_node(const struct listener *listener, const char *address)
{
    char own[ADDRESS_BYTES_MAX];
    agent_listen_address(address, 0, own);
    unsigned long port = port_of(listener->address);
    return port >= port_of(own) && port < port_of(own) + TOPOLOGY_PORT_END &&
           share_interface(listener->address, own);
}

bool ports_collide(const struct agent_settings *settings, const char *address, char *why,
                   size_t why_size)
{
    struct listener listeners[LISTENERS_MAX];
    size_t count = list_listeners(settings, listeners);
    for (const struct listener *one = listeners; one < listeners + count; one++) {
        if (address != NULL && takes_port_of_node(one, address)) {
            (void)snprintf(why, why_size,
                           "%s=%s: the node and its replicas use the ports %lu to %lu; choose "
                           "another port",
                           one->flag, one->address, port_of(address),
                           port_of(address) + TOPOLOGY_PORT_END - 1);
            return true;
        }
        for (const struct listener *other = listeners; other < one; other++) {
            if (port_of(one->address) != 0 && port_of(one->address) == port_of(other->address) &&
                share_interface(one->address, other->address)) {
                (void)snprintf(why, why_size, "%s=%s and %s=%s use the same port; change one",
                               other->flag, other->address, one->flag, one->address);
                return true;
            }
        }
    }
    return false;
}

const char *ports_find_hidden(const struct agent_settings *settings)
{
    struct listener listeners[LISTENERS_MAX];
    size_t count = list_listeners(settings, listeners);
    for (size_t i = 0; i < count && settings->join_count > 0; i++) {
        if (host_scope_of(listeners[i].address) == HOST_LOOPBACK_NAME) {
            return listeners[i].flag;
        }
    }
    return NULL;
}
