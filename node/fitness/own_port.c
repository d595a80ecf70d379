/* See own_port.h. */
#include "node/fitness/own_port.h"

#include "base/clock.h"
#include "node/settings.h"
#include "proto/methods.h"

#include <errno.h>
#include <netdb.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#define CALL_NS (400 * NS_PER_MS)
enum { CONNECT_US = 50000 };

/* With SO_REUSEADDR, only a listener conflicts, and a replica that starts meanwhile is not hindered. */
static bool has_listener(const struct addrinfo *address)
{
    const int on = 1;
    int fd = socket(address->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0) {
        return false;
    }
    bool is_used = setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) == 0 &&
                   bind(fd, address->ai_addr, address->ai_addrlen) != 0 && errno == EADDRINUSE;
    (void)close(fd);
    return is_used;
}

/* Without a firewall, the kernel accepts a local connection to a listener at once. */
static bool is_blocked(const char *address)
{
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICHOST};
    const struct timeval timeout = {.tv_usec = CONNECT_US};
    struct addrinfo *found = NULL;
    char host[ADDRESS_BYTES_MAX];
    topology_host(address, host);
    if (getaddrinfo(host, strrchr(address, ':') + 1, &hints, &found) != 0) {
        return false;
    }
    bool has_failed = false;
    int fd = socket(found->ai_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd >= 0) {
        has_failed = has_listener(found) &&
                     setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof(timeout)) == 0 &&
                     connect(fd, found->ai_addr, found->ai_addrlen) != 0;
        (void)close(fd);
    }
    freeaddrinfo(found);
    return has_failed;
}

static int call(struct rpc *rpc, const char *address)
{
    struct rpc_channel *channel = NULL;
    struct buf request = {0};
    struct buf reply = {0};
    char text[RPC_ERROR_TEXT_BYTES_MAX];
    if (rpc_channel_create(rpc, address, &channel) != 0) {
        return ERR_INVALID;
    }
    int error = rpc_call_wait(channel, METHOD_HEALTH_CHECK, &request,
                              clock_now_ns(clock_system()) + CALL_NS, &reply, text, sizeof(text));
    buf_deinit(&reply);
    rpc_channel_destroy(channel);
    return error;
}

bool own_port_should_answer(struct rpc *rpc, const char *address, uint32_t port_offset)
{
    char bound[ADDRESS_BYTES_MAX];
    char named[ADDRESS_BYTES_MAX];
    agent_listen_address(address, port_offset, bound);
    topology_address(address, port_offset, named);
    return is_blocked(bound) || call(rpc, named) == 0;
}

bool own_port_is_overloaded(struct rpc *rpc, const char *address)
{
    char bound[ADDRESS_BYTES_MAX];
    agent_listen_address(address, 0, bound);
    return !is_blocked(bound) && call(rpc, bound) == ERR_TIMEOUT;
}
