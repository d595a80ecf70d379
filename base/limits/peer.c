/* See peer.h. */
#include "base/limits/peer.h"

#include "base/limits/budget.h"

#include <arpa/inet.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

static const uint8_t V4_PREFIX[12] = {[10] = 0xff, [11] = 0xff};

struct peer_address peer_of_socket(int socket)
{
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } address = {.v6 = {0}};
    socklen_t size = sizeof(address);
    struct peer_address peer = {0};
    (void)getpeername(socket, &address.any, &size);
    if (address.any.sa_family == AF_INET) {
        memcpy(peer.ip, V4_PREFIX, sizeof(V4_PREFIX));
        memcpy(peer.ip + sizeof(V4_PREFIX), &address.v4.sin_addr, sizeof(address.v4.sin_addr));
        peer.port = ntohs(address.v4.sin_port);
    } else if (address.any.sa_family == AF_INET6) {
        memcpy(peer.ip, &address.v6.sin6_addr, sizeof(peer.ip));
        peer.port = ntohs(address.v6.sin6_port);
    }
    return peer;
}

struct peer_address peer_of_uri(const char *uri)
{
    struct peer_address peer = {0};
    bool is_v4 = strncmp(uri, "ipv4:", strlen("ipv4:")) == 0;
    const char *scheme = is_v4 ? "ipv4:" : "ipv6:%5B";
    if (strncmp(uri, scheme, strlen(scheme)) != 0) {
        return peer;
    }
    char host[INET6_ADDRSTRLEN] = "";
    size_t size = strcspn(uri + strlen(scheme), is_v4 ? ":" : "%");
    memcpy(host, uri + strlen(scheme), size < sizeof(host) ? size : 0);
    memcpy(peer.ip, V4_PREFIX, sizeof(V4_PREFIX));
    peer.port = (uint16_t)strtoul(strrchr(uri, ':') + 1, NULL, 10);
    int parsed = is_v4 ? inet_pton(AF_INET, host, peer.ip + sizeof(V4_PREFIX))
                       : inet_pton(AF_INET6, host, peer.ip);
    return parsed == 1 ? peer : (struct peer_address){0};
}

uint64_t peer_account(struct peer_address peer)
{
    bool is_v4 = memcmp(peer.ip, V4_PREFIX, sizeof(V4_PREFIX)) == 0;
    return account_of_address(bytes_of(peer.ip, is_v4 ? sizeof(peer.ip) : sizeof(peer.ip) / 2));
}

uint64_t socket_cookie(int file)
{
    uint64_t cookie = 0;
    socklen_t size = sizeof(cookie);
    return getsockopt(file, SOL_SOCKET, SO_COOKIE, &cookie, &size) == 0 ? cookie : 0;
}

bool socket_disconnect(int file, uint64_t cookie)
{
    if (cookie == 0 || socket_cookie(file) != cookie) {
        return false;
    }
    /* The owner may close `file` at any time, but not the copy. */
    int copy = fcntl(file, F_DUPFD_CLOEXEC, 0);
    int socket = copy >= 0 ? copy : file;
    bool done = socket_cookie(socket) == cookie && shutdown(socket, SHUT_RDWR) == 0;
    if (copy >= 0) {
        (void)close(copy);
    }
    return done;
}
