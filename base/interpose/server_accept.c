/* See server_accept.h.
 *
 * Limit. The kernel assigns the lowest free descriptor, so a descriptor at the limit means that so
 * many are open. Such a connection is closed at once. The limit is read on every call, because an
 * operator may change it while the server runs.
 *
 * Batches. gRPC accepts until it gets EAGAIN, and then waits for an edge-triggered epoll event.
 * After a batch, this accept4 returns EAGAIN, although the backlog is not empty. It first connects
 * to the listener and resets that connection, which queues a new event after those of the other
 * sockets. The event cannot be lost: if the backlog is full, another client has taken the slot that
 * was just freed, and has triggered an event itself.
 *
 * Errors. gRPC would stop listening after a temporary error such as EMFILE, so these are hidden.
 *
 * Alternatives. gRPC has no public way to create a socket factory or mutator. A custom listener
 * would need grpc_server_add_channel_from_fd, which supports neither TLS nor resource quotas.
 *
 * Hooks. gRPC serves one protocol per port and cannot close a chosen connection.
 * server/tls/sockets.c uses the hooks to serve plaintext during a TLS transition, and to close
 * connections afterward or when a CA is removed. */
#include "base/interpose/server_accept.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/interpose/server_reads.h"
#include "base/limits/port_gate.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/min_max.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdatomic.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

METRIC(server_connections_refused_count, COUNTER,
       "connections over the open file limit or, without TLS, the memory budget")

enum {
    FILES_MAX = 60000,
    /* The resident memory of a connection that has made small calls. */
    CONNECTION_BYTES = 22 * 1024,
    TLS_CONNECTION_BYTES = 104 * 1024,
    LOG_INTERVAL_S = 10,
    CLUSTER_FILES_MAX = 512,
    HANDSHAKES_PER_ADDRESS_MAX = 1024,
    HANDSHAKE_OVER_S = 15, /* gRPC closes a connection whose handshake takes 10 s */
    ENROLLMENTS_PER_ADDRESS_MAX = 512,
};

static _Atomic(const struct server_accept_hooks *) installed_hooks;
static _Atomic bool main_port_uses_tls;
/* A quarter of RLIMIT_NOFILE is reserved for files, but no more than this. */
static _Atomic uint64_t files_kept_max = 1024;
static struct {
    _Atomic uint16_t port; /* set last; 0: none */
    struct port_gate *gate;
    uint32_t bytes_max;
} enrollment;

void server_accept_link(void)
{
}

void server_accept_reserve_files(uint64_t count)
{
    files_kept_max = count;
}

void server_accept_set_hooks(const struct server_accept_hooks *hooks)
{
    atomic_store(&installed_hooks, hooks);
}

void server_accept_limit_main_port(bool uses_tls)
{
    const struct port_gate_options options = {.name = "grpc",
                                              .pending_per_address_max = HANDSHAKES_PER_ADDRESS_MAX,
                                              .connection_bytes = uses_tls ? TLS_CONNECTION_BYTES
                                                                           : CONNECTION_BYTES,
                                              .deadline_ns = HANDSHAKE_OVER_S * NS_PER_S,
                                              .owner_enforces_deadline = true};
    struct port_gate *gate = port_gate_of_rpc();
    int error = gate != NULL ? 0 : port_gate_create(&options, &gate);
    ASSERT_CMP(error, ==, 0); /* it starts no thread */
    main_port_uses_tls = uses_tls;
    port_gate_set_rpc(gate);
}

int server_accept_limit_enrollment_port(uint16_t port, uint32_t bytes_max)
{
    const struct port_gate_options options = {.name = "enrollment",
                                              .pending_per_address_max =
                                                  ENROLLMENTS_PER_ADDRESS_MAX,
                                              .connection_bytes = CONNECTION_BYTES};
    int error = enrollment.gate != NULL ? 0 : port_gate_create(&options, &enrollment.gate);
    if (error == 0) {
        enrollment.bytes_max = bytes_max;
        enrollment.port = port;
    }
    return error;
}

/* The metrics listener may have the same port on another address. Only gRPC sets TCP_NODELAY. */
uint16_t server_accept_rpc_port(int listener)
{
    union {
        struct sockaddr any;
        struct sockaddr_in v4;
        struct sockaddr_in6 v6;
    } address = {.v6 = {0}};
    socklen_t address_size = sizeof(address);
    int no_delay = 0;
    socklen_t option_size = sizeof(no_delay);
    if (getsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &no_delay, &option_size) != 0 ||
        no_delay == 0 || getsockname(listener, &address.any, &address_size) != 0) {
        return 0;
    }
    return ntohs(address.any.sa_family == AF_INET ? address.v4.sin_port : address.v6.sin6_port);
}

/* Leaves files for pending connections, the cluster's own, and the budget's reserve of an eighth. */
static uint64_t slot_count(uint64_t files_max)
{
    uint64_t pending = min_of(files_max / 6, (uint64_t)2 * HANDSHAKES_PER_ADDRESS_MAX);
    uint64_t own = min_of(files_max / 8, (uint64_t)CLUSTER_FILES_MAX);
    return (files_max - pending - own) * 8 / 9;
}

/* False: the connection has neither TLS nor a slot. It is pending, because it may be a server's. */
static bool enter_gate(uint16_t port, int connection, int files_max)
{
    struct port_gate *gate = port_gate_of_rpc();
    if (port != 0 && port == enrollment.port) {
        server_reads_limit(connection, enrollment.bytes_max);
        port_gate_add(enrollment.gate, connection);
    } else if (port != 0 && gate != NULL) {
        port_gate_set_slots(gate, slot_count((uint64_t)files_max));
        if (main_port_uses_tls) {
            server_reads_expect_handshake(connection);
            port_gate_add(gate, connection);
        } else if (!port_gate_admit(gate, connection, peer_account(peer_of_socket(connection)))) {
            port_gate_add(gate, connection);
            return false;
        }
    }
    return true;
}

static int files_limit(void)
{
    struct rlimit files;
    if (getrlimit(RLIMIT_NOFILE, &files) != 0) {
        return FILES_MAX;
    }
    uint64_t kept = files.rlim_cur / 4;
    uint64_t limit = files.rlim_cur - min_of(kept, files_kept_max);
    return limit < FILES_MAX ? (int)limit : (int)FILES_MAX;
}

static void report_limit(int limit)
{
    static _Atomic uint64_t logged_ns;
    metric_add(&server_connections_refused_count, 1);
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t last_ns = atomic_load(&logged_ns);
    if ((last_ns == 0 || now_ns - last_ns > LOG_INTERVAL_S * NS_PER_S) &&
        atomic_compare_exchange_strong(&logged_ns, &last_ns, now_ns)) {
        log_event(LOG_WARN, "server.too_many_connections", "open_files_max=%d", limit);
    }
}

/* The error concerns one connection, so the next accept may succeed. */
static bool is_connection_error(int error)
{
    return error == ECONNABORTED || error == EPROTO || error == EPERM || error == EINTR;
}

/* gRPC would stop listening after such an error. The next connection causes a retry instead. */
static bool is_resource_shortage(int error)
{
    return error == EMFILE || error == ENFILE || error == ENOBUFS || error == ENOMEM;
}

/* True for the connection of server_accept_rearm, and for a client that has timed out. */
static bool peer_has_closed(int connection)
{
    struct pollfd look = {.fd = connection, .events = POLLRDHUP};
    return poll(&look, 1, 0) == 1;
}

bool server_accept_rearm(int listener)
{
    struct sockaddr_storage address = {0};
    socklen_t size = sizeof(address);
    if (getsockname(listener, (struct sockaddr *)&address, &size) != 0) {
        return false;
    }
    int probe = socket(address.ss_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (probe < 0) {
        return false;
    }
    bool connected =
        connect(probe, (const struct sockaddr *)&address, size) == 0 || errno == EINPROGRESS;
    const struct linger reset = {.l_onoff = 1};
    (void)setsockopt(probe, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
    (void)close(probe);
    return connected;
}

__attribute__((visibility("default"))) int accept4(int listener, struct sockaddr *restrict address,
                                                   socklen_t *restrict address_size, int flags)
{
    static _Thread_local int turn_count; /* returned or refused since the last EAGAIN */
    socklen_t address_capacity = address_size != NULL ? *address_size : 0;
    const struct server_accept_hooks *hooks = atomic_load(&installed_hooks);
    for (;;) {
        if (turn_count >= SERVER_ACCEPTS_A_TURN && server_accept_rearm(listener)) {
            turn_count = 0;
            errno = EAGAIN;
            return -1;
        }
        if (address_size != NULL) {
            *address_size = address_capacity;
        }
        int got = hooks != NULL ? hooks->reclaim(listener) : -1;
        if (got >= 0 && address != NULL && getpeername(got, address, address_size) != 0) {
            (void)close(got);
            continue;
        }
        if (got >= 0) {
            turn_count++;
            return got;
        }
        got = (int)syscall(SYS_accept4, listener, address, address_size, flags);
        if (got < 0 && is_connection_error(errno)) {
            continue;
        }
        if (got < 0) {
            turn_count = 0;
            errno = is_resource_shortage(errno) ? EAGAIN : errno;
            return got;
        }
        int limit = files_limit();
        if (peer_has_closed(got)) {
            (void)close(got);
            continue;
        }
        if (got >= limit || !enter_gate(server_accept_rpc_port(listener), got, limit)) {
            report_limit(limit);
        }
        if (got >= limit) {
            (void)close(got);
            turn_count++;
        } else if (hooks == NULL || !hooks->divert(listener, got)) {
            turn_count++;
            return got;
        }
    }
}
