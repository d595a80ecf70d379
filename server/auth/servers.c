/* See servers.h. */
#include "server/auth/servers.h"

#include "base/rpc/tls/user_certificate.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum { HOST_BYTES_MAX = 256 };

void servers_deinit(struct servers *servers)
{
    for (size_t i = 0; i < servers->count; i++) {
        free(servers->hosts[i]);
    }
    free(servers->hosts);
    *servers = (struct servers){0};
}

/* One way of writing each host. False: too long for one. */
static bool normalize(const char *text, size_t size, char out[HOST_BYTES_MAX])
{
    if (size >= 2 && text[0] == '[' && text[size - 1] == ']') {
        text++;
        size -= 2;
    }
    if (size == 0 || size >= HOST_BYTES_MAX) {
        return false;
    }
    for (size_t i = 0; i < size; i++) {
        out[i] = (char)tolower((unsigned char)text[i]);
    }
    out[size] = '\0';
    struct in6_addr v6;
    if (inet_pton(AF_INET6, out, &v6) == 1) {
        return inet_ntop(AF_INET6, &v6, out, HOST_BYTES_MAX) != NULL;
    }
    if (out[size - 1] == '.') {
        out[size - 1] = '\0'; /* a name that ends so is the same name */
    }
    return true;
}

static int compare(const void *a, const void *b)
{
    return strcmp(*(char *const *)a, *(char *const *)b);
}

bool servers_have(const struct servers *servers, const char *host)
{
    char wanted[HOST_BYTES_MAX];
    const char *key = wanted;
    return servers->count > 0 && normalize(host, strlen(host), wanted) &&
           bsearch(&key, servers->hosts, servers->count, sizeof(char *), compare) != NULL;
}

static void add(struct servers *servers, const char *text, size_t size)
{
    char host[HOST_BYTES_MAX];
    if (!normalize(text, size, host) || servers_have(servers, host)) {
        return;
    }
    servers->hosts = mem_realloc(servers->hosts, (servers->count + 1) * sizeof(char *));
    servers->hosts[servers->count++] = mem_strdup(host);
    qsort(servers->hosts, servers->count, sizeof(char *), compare);
}

void servers_add(struct servers *servers, const char *address)
{
    const char *colon = strrchr(address, ':');
    add(servers, address, colon != NULL ? (size_t)(colon - address) : strlen(address));
}

void servers_add_host(struct servers *servers, const char *host)
{
    add(servers, host, strlen(host));
}

void servers_merge(struct servers *servers, const struct servers *from,
                   const struct servers *except)
{
    for (size_t i = 0; i < from->count; i++) {
        if (except == NULL || !servers_have(except, from->hosts[i])) {
            servers_add_host(servers, from->hosts[i]);
        }
    }
}

bool servers_equal(const struct servers *a, const struct servers *b)
{
    bool equal = a->count == b->count;
    for (size_t i = 0; i < a->count && equal; i++) {
        equal = strcmp(a->hosts[i], b->hosts[i]) == 0;
    }
    return equal;
}

static bool covers(const struct servers *servers, const char *name)
{
    char wanted[HOST_BYTES_MAX];
    if (!normalize(name, strlen(name), wanted)) {
        return false;
    }
    if (strncmp(wanted, "*.", 2) != 0) {
        const char *key = wanted;
        return bsearch(&key, servers->hosts, servers->count, sizeof(char *), compare) != NULL;
    }
    for (size_t i = 0; i < servers->count; i++) {
        const char *dot = strchr(servers->hosts[i], '.'); /* the star is one part of the name */
        if (dot != NULL && dot != servers->hosts[i] && strcmp(dot, wanted + 1) == 0) {
            return true;
        }
    }
    return false;
}

bool servers_exclude(const struct rpc_caller *caller)
{
    /* The first test spares the nodes' own calls the parsing. */
    return strncmp(caller->common_name, "node ", 5) != 0 &&
           tls_is_user_certificate(caller->certificate);
}

bool servers_know(const struct servers *servers, const struct rpc_caller *caller)
{
    if (!caller->is_certified || servers->count == 0) {
        return false;
    }
    for (size_t i = 0; i < caller->name_count; i++) {
        if (covers(servers, caller->names[i])) {
            return !servers_exclude(caller);
        }
    }
    return caller->name_count == 0 && covers(servers, caller->common_name) &&
           !servers_exclude(caller);
}
