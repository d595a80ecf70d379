/* See host.h. */
#include "base/host.h"

#include "base/log.h"

#include <netdb.h>
#include <netinet/in.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static bool is_loopback(const struct addrinfo *info)
{
    if (info->ai_family == AF_INET) {
        const struct sockaddr_in *v4 = (const struct sockaddr_in *)info->ai_addr;
        return ntohl(v4->sin_addr.s_addr) >> IN_CLASSA_NSHIFT == IN_LOOPBACKNET;
    }
    const struct in6_addr *v6 = &((const struct sockaddr_in6 *)info->ai_addr)->sin6_addr;
    return IN6_IS_ADDR_LOOPBACK(v6) ||
           (IN6_IS_ADDR_V4MAPPED(v6) && v6->s6_addr[12] == IN_LOOPBACKNET);
}

static bool can_bind(const struct addrinfo *info)
{
    int fd = socket(info->ai_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return false;
    }
    bool bound = bind(fd, info->ai_addr, info->ai_addrlen) == 0;
    (void)close(fd);
    return bound;
}

/* Covers localhost.localdomain, ip6-localhost, ip6-loopback and the .localhost domain. */
static bool means_loopback(const char *name)
{
    return strcasestr(name, "localhost") != NULL || strcasestr(name, "loopback") != NULL;
}

enum host_scope host_scope_of(const char *address)
{
    char host[NI_MAXHOST];
    bool bracketed = address[0] == '[';
    const char *start = address + bracketed;
    (void)snprintf(host, sizeof(host), "%.*s", (int)strcspn(start, bracketed ? "]" : ":"), start);

    struct addrinfo hints = {.ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_DGRAM};
    struct addrinfo *found = NULL;
    bool numeric = getaddrinfo(host, NULL, &hints, &found) == 0;
    hints.ai_flags = 0;
    if (!numeric && getaddrinfo(host, NULL, &hints, &found) != 0) {
        return HOST_REMOTE;
    }
    bool loopback = true;
    bool local = false;
    for (const struct addrinfo *info = found; info != NULL; info = info->ai_next) {
        loopback = loopback && is_loopback(info);
        local = local || can_bind(info);
    }
    freeaddrinfo(found);
    if (loopback) {
        return numeric || means_loopback(host) ? HOST_LOOPBACK : HOST_LOOPBACK_NAME;
    }
    return local ? HOST_LOCAL : HOST_REMOTE;
}

bool host_is_wildcard(const char *address)
{
    return strncmp(address, "0.0.0.0:", 8) == 0 || strncmp(address, "[::]:", 5) == 0;
}

void host_warn_of_loopback_name(const char *address)
{
    if (host_scope_of(address) == HOST_LOOPBACK_NAME) {
        log_event(LOG_WARN, "server.loopback_only",
                  "listen=%s hint=\"the name resolves to a loopback address, so other machines "
                  "cannot connect; listen on an IP address, or correct /etc/hosts\"",
                  address);
    }
}
