/* See socket.h. */
#include "gateway/common/net/socket.h"

#include "base/clock.h"
#include "base/limits/attempts.h"
#include "base/limits/peer.h"
#include "gateway/common/net/tls.h"
#include "gateway/common/process/log.h"
#include "gateway/common/runtime/loop.h"

#include <errno.h>
#include <linux/sockios.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <unistd.h>

enum {
    KEEPALIVE_PROBES = 3,
    TLS_STATE_BYTES = 16 * 1024,
    TLS_BUFFER_BYTES = 17 * 1024,
    TLS_CORK_BYTES_MIN = 32 * 1024,
    TLS_HANDSHAKE_BYTES = 64 * 1024,
    TLS_TURN_BYTES_MAX = 1024 * 1024, /* encrypted before the other clients get a turn */
};

static uint16_t describe_address(int fd, bool peer, char text[SOCKET_ADDRESS_BYTES])
{
    struct sockaddr_storage storage = {0};
    struct sockaddr *address = (struct sockaddr *)&storage;
    socklen_t size = sizeof(storage);
    char host[64] = "?";
    char port[8] = "0";
    if ((peer ? getpeername(fd, address, &size) : getsockname(fd, address, &size)) == 0) {
        getnameinfo(address, size, host, sizeof(host), port, sizeof(port),
                    NI_NUMERICHOST | NI_NUMERICSERV);
    }
    snprintf(text, SOCKET_ADDRESS_BYTES, storage.ss_family == AF_INET6 ? "[%s]:%s" : "%s:%s", host,
             port);
    return (uint16_t)strtoul(port, NULL, 10);
}

uint16_t socket_local_address(int fd, char text[SOCKET_ADDRESS_BYTES])
{
    return describe_address(fd, false, text);
}

/* The connection also works without these options. */
static void set_option(int fd, int level, int name, int value)
{
    (void)setsockopt(fd, level, name, &value, sizeof(value));
}

/* OpenSSL calls this after it has read the ClientHello, and before the costly part of a handshake. */
static int limit_handshake(SSL *tls, int *alert, void *unused)
{
    (void)unused;
    struct client_socket *socket = SSL_get_app_data(tls);
    /* A waiting client sends nothing, so a readable socket has been closed. */
    if (socket->is_delayed &&
        poll(&(struct pollfd){.fd = socket->fd, .events = POLLIN}, 1, 0) > 0) {
        *alert = SSL_AD_UNEXPECTED_MESSAGE;
        return SSL_CLIENT_HELLO_ERROR;
    }
    if (socket->resume_ms == 0) {
        uint64_t wait_ns = attempts_begin_handshake(peer_account(peer_of_socket(socket->fd)),
                                                    clock_now_ns(clock_system()));
        socket->resume_ms = loop_monotonic_ms() + wait_ns / NS_PER_MS;
    }
    socket->is_delayed = loop_monotonic_ms() < socket->resume_ms;
    return socket->is_delayed ? SSL_CLIENT_HELLO_RETRY : SSL_CLIENT_HELLO_SUCCESS;
}

void client_socket_open(struct client_socket *socket, int fd, bool use_tls)
{
    *socket = (struct client_socket){.fd = fd, .tls = use_tls ? listen_tls_accept(fd) : NULL};
    socket->failed = use_tls && socket->tls == NULL;
    if (socket->tls != NULL) {
        socket->failed = SSL_set_app_data(socket->tls, socket) != 1;
        SSL_CTX_set_client_hello_cb(SSL_get_SSL_CTX(socket->tls), limit_handshake, NULL);
    }
    describe_address(fd, true, socket->peer);
    describe_address(fd, false, socket->local);
    set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
    set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
    set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, SOCKET_KEEPALIVE_S);
    set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, SOCKET_KEEPALIVE_S / KEEPALIVE_PROBES);
    set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, KEEPALIVE_PROBES);
}

void client_socket_close(struct client_socket *socket)
{
    SSL_free(socket->tls);
    close(socket->fd);
}

bool client_socket_is_handshaking(const struct client_socket *socket)
{
    return socket->tls != NULL && !SSL_is_init_finished(socket->tls);
}

size_t client_socket_memory_bytes(const struct client_socket *socket)
{
    if (socket->tls == NULL) {
        return 0;
    }
    size_t buffer_count = (size_t)socket->full + (socket->has_buffered || socket->awaits_record);
    return client_socket_is_handshaking(socket) ? TLS_HANDSHAKE_BYTES
                                                : TLS_STATE_BYTES + buffer_count * TLS_BUFFER_BYTES;
}

static void check_tls_error(struct client_socket *socket, int error)
{
    socket->failed |= error != SSL_ERROR_WANT_READ && error != SSL_ERROR_WANT_WRITE &&
                      error != SSL_ERROR_WANT_CLIENT_HELLO_CB;
    if (error == SSL_ERROR_SSL) {
        LOG_WARN_LIMITED(gateway_event("tls_failed"), "peer=%s why=\"%s\"", socket->peer,
                         listen_tls_take_error());
    }
}

static void count_tls_output(struct client_socket *socket)
{
    socket->wire_bytes = BIO_number_written(SSL_get_wbio(socket->tls));
}

static size_t read_tls(struct client_socket *socket, uint8_t *data, size_t size)
{
    size_t total = 0;
    socket->read_needs_write = false;
    do {
        size_t count = 0;
        ERR_clear_error();
        if (SSL_read_ex(socket->tls, data + total, size - total, &count) != 1) {
            int error = SSL_get_error(socket->tls, 0);
            socket->has_buffered = false;
            socket->read_needs_write = error == SSL_ERROR_WANT_WRITE;
            socket->ended = error == SSL_ERROR_ZERO_RETURN;
            if (!socket->ended) {
                check_tls_error(socket, error);
            }
            break;
        }
        total += count;
        socket->has_buffered = SSL_has_pending(socket->tls) == 1;
    } while (socket->has_buffered && total < size);
    if (socket->needs_no_login && !client_socket_is_handshaking(socket)) {
        socket->needs_no_login = false;
        attempts_refund_handshake(peer_account(peer_of_socket(socket->fd)));
    }
    socket->awaits_record = SSL_want_read(socket->tls);
    count_tls_output(socket); /* a handshake writes */
    return total;
}

static size_t write_tls(struct client_socket *socket, struct bytes bytes)
{
    size_t total = 0;
    socket->full = false;
    /* OpenSSL writes each record separately, and each would become a segment that wakes the peer. */
    bool corks = bytes.size > TLS_CORK_BYTES_MIN;
    if (corks) {
        set_option(socket->fd, IPPROTO_TCP, TCP_CORK, 1);
    }
    while (total < bytes.size && !socket->full) {
        size_t count = 0;
        ERR_clear_error();
        if (SSL_write_ex(socket->tls, bytes.data + total, bytes.size - total, &count) != 1) {
            int error = SSL_get_error(socket->tls, 0);
            socket->full = error == SSL_ERROR_WANT_WRITE;
            check_tls_error(socket, error);
            break;
        }
        total += count;
        socket->full = total >= TLS_TURN_BYTES_MAX && total < bytes.size;
    }
    if (corks) {
        set_option(socket->fd, IPPROTO_TCP, TCP_CORK, 0);
    }
    count_tls_output(socket);
    return total;
}

static size_t check_transfer(struct client_socket *socket, ssize_t result)
{
    socket->failed |= result < 0 && errno != EAGAIN && errno != EINTR;
    return result > 0 ? (size_t)result : 0;
}

size_t client_socket_read(struct client_socket *socket, uint8_t *data, size_t size)
{
    if (socket->failed || socket->ended) {
        return 0;
    }
    if (socket->tls != NULL) {
        return read_tls(socket, data, size);
    }
    ssize_t result = recv(socket->fd, data, size, 0);
    socket->ended = result == 0;
    return check_transfer(socket, result);
}

size_t client_socket_write(struct client_socket *socket, struct bytes bytes)
{
    if (socket->failed) {
        return 0;
    }
    if (socket->tls != NULL) {
        return write_tls(socket, bytes);
    }
    size_t count = check_transfer(socket, send(socket->fd, bytes.data, bytes.size, 0));
    socket->full = count < bytes.size;
    socket->wire_bytes += count;
    return count;
}

void client_socket_shutdown(struct client_socket *socket)
{
    if (socket->tls != NULL && !socket->failed) {
        SSL_shutdown(socket->tls);
        count_tls_output(socket);
        SSL_free(socket->tls);
        socket->tls = NULL;
        socket->is_delayed = false;
        socket->has_buffered = false;
        socket->read_needs_write = false;
    }
    shutdown(socket->fd, SHUT_WR);
}

uint64_t client_socket_acknowledged_bytes(const struct client_socket *socket)
{
    int queued = 0;
    if (ioctl(socket->fd, SIOCOUTQ, &queued) != 0 || queued < 0) {
        return socket->wire_bytes;
    }
    return (uint64_t)queued < socket->wire_bytes ? socket->wire_bytes - (uint64_t)queued : 0;
}

bool client_socket_is_dead(const struct client_socket *socket)
{
    struct tcp_info info;
    socklen_t size = sizeof(info);
    return getsockopt(socket->fd, IPPROTO_TCP, TCP_INFO, &info, &size) == 0 &&
           info.tcpi_state == TCP_CLOSE;
}
