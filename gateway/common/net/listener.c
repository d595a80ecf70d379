/* See listener.h. */
#include "gateway/common/net/listener.h"

#include "base/containers/array.h"
#include "base/host.h"
#include "gateway/common/net/socket.h"
#include "gateway/common/process/log.h"
#include "gateway/common/runtime/loop.h"

#include <errno.h>
#include <event2/listener.h>
#include <netdb.h>
#include <stdio.h>

enum { ACCEPTS_PER_TURN = 64 };

static ARRAY(struct evconnlistener *) listeners;
static gateway_accept_fn accept_client;
static _Atomic uint16_t port;

static void resume(void *context)
{
    (void)context;
    gateway_listener_tick();
}

static void on_accept(struct evconnlistener *listener, evutil_socket_t fd, struct sockaddr *peer,
                      int peer_size, void *context)
{
    static struct loop_task resumption = {.run = resume};
    static unsigned count;
    (void)peer;
    (void)peer_size;
    (void)context;
    accept_client(fd);
    /* libevent accepts until the backlog is empty, which a flood prevents. */
    if (++count % ACCEPTS_PER_TURN == 0) {
        evconnlistener_disable(listener);
        loop_defer(&resumption);
    }
}

/* Without a free descriptor the socket stays readable, and retrying at once would spin. */
static void on_error(struct evconnlistener *listener, void *context)
{
    (void)context;
    LOG_WARN_LIMITED(gateway_event("accept_failed"), "why=\"%s\"", strerror(errno));
    evconnlistener_disable(listener);
}

/* Returns 0 or an errno value. */
static int listen_on(const struct addrinfo *address)
{
    const unsigned flags = LEV_OPT_CLOSE_ON_FREE | LEV_OPT_CLOSE_ON_EXEC | LEV_OPT_REUSEABLE;
    struct evconnlistener *listener = evconnlistener_new_bind(
        loop_base(), on_accept, NULL, flags, SOMAXCONN, address->ai_addr, (int)address->ai_addrlen);
    if (listener == NULL) {
        return errno;
    }
    evconnlistener_set_error_cb(listener, on_error);
    ARRAY_PUSH(&listeners, listener);
    char text[SOCKET_ADDRESS_BYTES];
    port = socket_local_address(evconnlistener_get_fd(listener), text);
    log_event(LOG_INFO, gateway_event("listening"), "address=%s version=%s", text, SHARDKV_VERSION);
    return 0;
}

static bool is_repeated(const struct addrinfo *list, const struct addrinfo *address)
{
    for (; list != address; list = list->ai_next) {
        if (bytes_equal(bytes_of(list->ai_addr, list->ai_addrlen),
                        bytes_of(address->ai_addr, address->ai_addrlen))) {
            return true;
        }
    }
    return false;
}

bool gateway_listener_open(const char *address, gateway_accept_fn on_client, char *why,
                           size_t why_size)
{
    accept_client = on_client;
    const char *colon = strrchr(address, ':');
    int bracket = address[0] == '[';
    char host[NI_MAXHOST];
    snprintf(host, sizeof(host), "%.*s", (int)(colon - address) - 2 * bracket, address + bracket);
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    struct addrinfo *list = NULL;
    int error = getaddrinfo(host, colon + 1, &hints, &list);
    if (error != 0) {
        snprintf(why, why_size, "cannot resolve --listen=%s: %s", address, gai_strerror(error));
        return false;
    }
    host_warn_of_loopback_name(address);
    for (const struct addrinfo *at = list; at != NULL && error != EADDRINUSE; at = at->ai_next) {
        error = is_repeated(list, at) ? error : listen_on(at);
    }
    freeaddrinfo(list);
    if (listeners.count == 0 || error == EADDRINUSE) {
        snprintf(why, why_size, "cannot listen on %s: %s; check --listen", address,
                 strerror(error));
        gateway_listener_close();
        return false;
    }
    return true;
}

void gateway_listener_close(void)
{
    for (size_t i = 0; i < listeners.count; i++) {
        evconnlistener_free(listeners.items[i]);
    }
    ARRAY_DEINIT(&listeners);
}

void gateway_listener_tick(void)
{
    for (size_t i = 0; i < listeners.count; i++) {
        evconnlistener_enable(listeners.items[i]);
    }
}

uint16_t gateway_listener_port(void)
{
    return port;
}
