/* See sockets.h.
 *
 * gRPC's accepting thread must not wait for a first byte. A socket that is not known to use TLS is
 * therefore diverted to this module's thread:
 *
 *   waiting --TLS record--> returning --reclaim--> gRPC's listener
 *           --other byte--> rpc_plaintext_serve
 *           --end of file or timeout--> closed
 *
 * gRPC closes its sockets without notice, and the kernel reuses their numbers. The socket cookie,
 * which is never reused, shows whether a record still describes its file descriptor. */
#include "server/tls/sockets.h"

#include "base/clock.h"
#include "base/containers/array.h"
#include "base/interpose/server_accept.h"
#include "base/limits/peer.h"
#include "base/threads/thread.h"

#include <poll.h>
#include <sys/eventfd.h>
#include <sys/socket.h>
#include <unistd.h>

enum {
    TLS_RECORD_HANDSHAKE = 22, /* RFC 8446, 5.1; HTTP/2 starts with 'P' */
    FIRST_BYTE_TIMEOUT_S = 10,
    POLL_MS = 250,
};

struct diverted {
    int socket;
    int listener;
    uint16_t port;
    uint64_t deadline_ns;
};

struct record {
    uint64_t cookie;
    enum rpc_protocol protocol;
    uint16_t port;
};

static struct {
    /* Held while a server is added, removed or given a socket. Take it before `lock`. */
    pthread_mutex_t servers_lock;
    bool has_thread; /* which lasts as long as the process */
    int wake;        /* an eventfd */

    pthread_mutex_t lock;
    ARRAY(struct rpc_server *) servers;
    ARRAY(struct diverted) arrived; /* not yet taken by the thread */
    ARRAY(struct diverted) returning;
    ARRAY(struct record) records; /* by file descriptor */
} sockets = {.servers_lock = PTHREAD_MUTEX_INITIALIZER, .lock = PTHREAD_MUTEX_INITIALIZER};

/* ---- records ---- */

static void record_locked(int socket, enum rpc_protocol protocol, uint16_t port)
{
    if ((size_t)socket >= sockets.records.count) {
        ARRAY_RESIZE(&sockets.records, (size_t)socket + 1);
    }
    sockets.records.items[socket] = (struct record){socket_cookie(socket), protocol, port};
}

size_t tls_sockets_disconnect(enum rpc_protocol protocol, uint16_t port)
{
    size_t count = 0;
    pthread_mutex_lock(&sockets.lock);
    for (size_t file = 0; file < sockets.records.count; file++) {
        struct record *record = &sockets.records.items[file];
        if (record->protocol == protocol && (port == 0 || record->port == port)) {
            count += socket_disconnect((int)file, record->cookie) ? 1 : 0;
            *record = (struct record){0};
        }
    }
    pthread_mutex_unlock(&sockets.lock);
    return count;
}

/* ---- on the threads that accept ---- */

static enum rpc_protocol peek_protocol(int socket)
{
    uint8_t byte = 0;
    /* NOLINTNEXTLINE(clang-analyzer-unix.BlockInCriticalSection): MSG_DONTWAIT */
    if (recv(socket, &byte, 1, MSG_PEEK | MSG_DONTWAIT) != 1) {
        return RPC_PROTOCOL_UNKNOWN;
    }
    return byte == TLS_RECORD_HANDSHAKE ? RPC_PROTOCOL_TLS : RPC_PROTOCOL_PLAINTEXT;
}

/* NULL: none listens there. */
static struct rpc_server *server_at_locked(uint16_t port)
{
    for (size_t i = 0; i < sockets.servers.count && port != 0; i++) {
        if (rpc_server_port(sockets.servers.items[i]) == port) {
            return sockets.servers.items[i];
        }
    }
    return NULL;
}

static bool divert(int listener, int socket)
{
    uint16_t port = server_accept_rpc_port(listener);
    pthread_mutex_lock(&sockets.lock);
    const struct rpc_server *server = server_at_locked(port);
    bool is_rpc = server != NULL;
    bool taken =
        is_rpc && rpc_server_accepts_plaintext(server) && peek_protocol(socket) != RPC_PROTOCOL_TLS;
    if (taken) {
        uint64_t deadline_ns = clock_now_ns(clock_system()) + FIRST_BYTE_TIMEOUT_S * NS_PER_S;
        ARRAY_PUSH(&sockets.arrived, (struct diverted){socket, listener, port, deadline_ns});
        (void)eventfd_write(sockets.wake, 1);
    } else if (is_rpc) {
        record_locked(socket, RPC_PROTOCOL_TLS, port);
    }
    pthread_mutex_unlock(&sockets.lock);
    return taken;
}

static int reclaim(int listener)
{
    int socket = -1;
    pthread_mutex_lock(&sockets.lock);
    for (size_t i = 0; i < sockets.returning.count && socket < 0; i++) {
        if (sockets.returning.items[i].listener == listener) {
            socket = sockets.returning.items[i].socket;
            record_locked(socket, RPC_PROTOCOL_TLS, sockets.returning.items[i].port);
            sockets.returning.items[i] = sockets.returning.items[--sockets.returning.count];
        }
    }
    pthread_mutex_unlock(&sockets.lock);
    return socket;
}

/* ---- the thread ---- */

/* takes the socket, which is readable or has timed out. */
static void dispatch(struct diverted diverted)
{
    pthread_mutex_lock(&sockets.servers_lock);
    /* One critical section checks and records, so tls_sockets_disconnect misses no socket. */
    pthread_mutex_lock(&sockets.lock);
    struct rpc_server *server = server_at_locked(diverted.port);
    enum rpc_protocol protocol =
        server != NULL ? peek_protocol(diverted.socket) : RPC_PROTOCOL_UNKNOWN;
    bool serves = protocol == RPC_PROTOCOL_PLAINTEXT && rpc_server_accepts_plaintext(server);
    if (serves) {
        record_locked(diverted.socket, protocol, diverted.port);
    } else if (protocol == RPC_PROTOCOL_TLS) {
        ARRAY_PUSH(&sockets.returning, diverted);
    }
    pthread_mutex_unlock(&sockets.lock);
    if (serves) {
        rpc_plaintext_serve(server, diverted.socket);
    } else if (protocol == RPC_PROTOCOL_TLS) {
        /* If this fails, the next connection has the same effect. */
        (void)server_accept_rearm(diverted.listener);
    } else {
        (void)close(diverted.socket);
    }
    pthread_mutex_unlock(&sockets.servers_lock);
}

struct waiting {
    ARRAY(struct diverted) list;
    ARRAY(struct pollfd) polls;
};

static void take_arrivals(struct waiting *waiting)
{
    eventfd_t wake_count = 0;
    (void)eventfd_read(sockets.wake, &wake_count);
    pthread_mutex_lock(&sockets.lock);
    for (size_t i = 0; i < sockets.arrived.count; i++) {
        ARRAY_PUSH(&waiting->list, sockets.arrived.items[i]);
    }
    sockets.arrived.count = 0;
    pthread_mutex_unlock(&sockets.lock);
}

static void poll_and_dispatch(struct waiting *waiting)
{
    size_t count = waiting->list.count;
    ARRAY_RESIZE(&waiting->polls, count + 1);
    struct pollfd *polls = waiting->polls.items;
    for (size_t i = 0; i < count; i++) {
        polls[i] = (struct pollfd){.fd = waiting->list.items[i].socket, .events = POLLIN};
    }
    polls[count] = (struct pollfd){.fd = sockets.wake, .events = POLLIN};
    (void)poll(polls, count + 1, count > 0 ? POLL_MS : -1);
    uint64_t now_ns = clock_now_ns(clock_system());
    waiting->list.count = 0;
    for (size_t i = 0; i < count; i++) {
        struct diverted diverted = waiting->list.items[i];
        if (polls[i].revents != 0 || now_ns >= diverted.deadline_ns) {
            dispatch(diverted);
        } else {
            waiting->list.items[waiting->list.count++] = diverted;
        }
    }
}

static void *thread_main(void *context)
{
    (void)context;
    static struct waiting waiting;
    for (;;) {
        take_arrivals(&waiting);
        poll_and_dispatch(&waiting);
    }
    return NULL;
}

/* ---- starting and stopping ---- */

static int start_thread(void)
{
    static const struct server_accept_hooks hooks = {.divert = divert, .reclaim = reclaim};
    sockets.wake = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (sockets.wake < 0) {
        return ERR_IO;
    }
    pthread_t thread;
    int error = thread_start_shared(&thread, "tls-sockets", thread_main, NULL);
    if (error != 0) {
        (void)close(sockets.wake);
        return error;
    }
    (void)pthread_detach(thread);
    sockets.has_thread = true;
    server_accept_set_hooks(&hooks);
    return 0;
}

int tls_sockets_start(struct rpc_server *server)
{
    pthread_mutex_lock(&sockets.servers_lock);
    int error = sockets.has_thread ? 0 : start_thread();
    if (error == 0) {
        pthread_mutex_lock(&sockets.lock);
        ARRAY_PUSH(&sockets.servers, server);
        pthread_mutex_unlock(&sockets.lock);
    }
    pthread_mutex_unlock(&sockets.servers_lock);
    return error;
}

void tls_sockets_stop(struct rpc_server *server)
{
    pthread_mutex_lock(&sockets.servers_lock);
    pthread_mutex_lock(&sockets.lock);
    for (size_t i = sockets.servers.count; i-- > 0;) {
        if (sockets.servers.items[i] == server) {
            ARRAY_REMOVE(&sockets.servers, i);
        }
    }
    for (size_t i = sockets.returning.count; i-- > 0;) {
        if (sockets.returning.items[i].port == rpc_server_port(server)) {
            (void)close(sockets.returning.items[i].socket);
            ARRAY_REMOVE(&sockets.returning, i);
        }
    }
    pthread_mutex_unlock(&sockets.lock);
    pthread_mutex_unlock(&sockets.servers_lock);
}
