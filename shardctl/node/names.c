/* See names.h. */
#include "shardctl/node/names.h"

#include "base/host.h"
#include "cluster/placement/topology.h"
#include "shardctl/node/report.h"

#include <arpa/inet.h>
#include <netdb.h>
#include <string.h>
#include <unistd.h>

static bool has_routable_ip(const char *address)
{
    char host[ADDRESS_BYTES_MAX];
    struct in6_addr binary;
    topology_host(address, host);
    return (inet_pton(AF_INET, host, &binary) == 1 || inet_pton(AF_INET6, host, &binary) == 1) &&
           host_scope_of(address) != HOST_LOOPBACK;
}

/* A lookup may wait for a name server, so it is the last resort. */
static bool needs_lookup(const json_t *nodes, const char *host)
{
    bool has_candidate = false;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const char *address = json_text(json_array_get(nodes, i), "name");
        char own[ADDRESS_BYTES_MAX];
        topology_host(address, own);
        if (strcasecmp(own, host) == 0) {
            return false;
        }
        has_candidate = has_candidate || has_routable_ip(address);
    }
    return has_candidate;
}

static bool lists_ip(const struct addrinfo *list, const char *address)
{
    char host[ADDRESS_BYTES_MAX];
    char ip[NI_MAXHOST];
    topology_host(address, host);
    for (const struct addrinfo *at = list; at != NULL; at = at->ai_next) {
        if (getnameinfo(at->ai_addr, at->ai_addrlen, ip, sizeof(ip), NULL, 0, NI_NUMERICHOST) ==
                0 &&
            strcasecmp(ip, host) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns the number of nodes that `name` resolves to, and one of them in *out. */
static size_t find_nodes(const json_t *nodes, const char *name, const char **out)
{
    char parsed[ADDRESS_BYTES_MAX];
    char host[ADDRESS_BYTES_MAX];
    char own[ADDRESS_BYTES_MAX] = "";
    struct addrinfo *list = NULL;
    if (topology_parse_address(bytes_of_string(name), parsed) != 0) {
        return 0;
    }
    topology_host(parsed, host);
    if (!needs_lookup(nodes, host) ||
        getaddrinfo(host, NULL, &(struct addrinfo){.ai_socktype = SOCK_STREAM}, &list) != 0) {
        return 0;
    }
    /* Debian resolves a machine's own name to 127.0.1.1. */
    bool is_own = gethostname(own, sizeof(own) - 1) == 0 && strcasecmp(own, host) == 0;
    const char *port = strrchr(name, ':');
    size_t count = 0;
    for (size_t i = 0; i < json_array_size(nodes); i++) {
        const char *address = json_text(json_array_get(nodes, i), "name");
        if (has_routable_ip(address) &&
            (port == NULL || strcmp(port, strrchr(address, ':')) == 0) &&
            (lists_ip(list, address) || (is_own && host_scope_of(address) == HOST_LOCAL))) {
            *out = address;
            count++;
        }
    }
    freeaddrinfo(list);
    return count;
}

int node_names_resolve(struct ctl *ctl, json_t *names)
{
    json_t *report = NULL;
    int code = report_fetch(ctl, &report);
    for (size_t i = 0; i < json_array_size(names) && code == CTL_DONE; i++) {
        const char *name = json_string_value(json_array_get(names, i));
        const char *address = NULL;
        size_t count = find_nodes(json_object_get(report, "nodes"), name, &address);
        if (count > 1) {
            code = ctl_fail(
                ctl, CTL_NOT_DONE,
                "'%s' resolves to several nodes; use an address from 'shardctl node list'", name);
        } else if (count == 1) {
            fprintf(stderr, "note: %s is node %s\n", name, address);
            (void)json_array_set_new(names, i, json_string(address));
        }
    }
    json_decref(report);
    return code;
}
