/* See server_writes.h. gRPC does not expose a call's socket, so this overrides sendmsg.
 *
 * It adds MSG_MORE while the KeyValue service answers a burst of calls. gRPC's own buffer hint
 * does not apply to a status. It does the same for a window update that may wait. */
#include "base/interpose/server_writes.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { SOCKETS_MAX = 32 }; /* writes to further sockets are not held back */

static _Thread_local struct {
    bool on;
    size_t count;
    int sockets[SOCKETS_MAX];
    bool held[SOCKETS_MAX];
} burst;

enum { WINDOW_UPDATE_BYTES = 13, WINDOW_UPDATE_TYPE = 8, TLS_RECORD_OVERHEAD_BYTES = 22 };
enum { FRAME_TYPE_OFFSET = 3 };

static bool (*update_may_wait)(void);

void server_writes_delay_updates(bool (*may_wait)(void))
{
    update_may_wait = may_wait;
}

static bool is_idle_update(const struct msghdr *message)
{
    if (update_may_wait == NULL || !update_may_wait()) {
        return false;
    }
    size_t size = 0;
    for (size_t i = 0; i < message->msg_iovlen; i++) {
        size += message->msg_iov[i].iov_len;
    }
    if (size == 0 || message->msg_iov[0].iov_len <= FRAME_TYPE_OFFSET) {
        return false;
    }
    /* A short HTTP/2 frame begins with a zero byte. A TLS record does not, and shows only its size. */
    const uint8_t *head = message->msg_iov[0].iov_base;
    if (head[0] != 0) {
        size -= TLS_RECORD_OVERHEAD_BYTES;
    } else if (head[FRAME_TYPE_OFFSET] != WINDOW_UPDATE_TYPE) {
        return false;
    }
    /* For the stream, and perhaps for the connection. */
    return size == WINDOW_UPDATE_BYTES || size == 2 * WINDOW_UPDATE_BYTES;
}

void server_writes_coalesce(bool on)
{
    burst.on = on;
}

void server_writes_flush(void)
{
    for (size_t i = 0; i < burst.count; i++) {
        if (burst.held[i]) {
            /* Sends what is pending. Harmless if the descriptor was closed or reused meanwhile. */
            const int off = 0;
            (void)syscall(SYS_setsockopt, burst.sockets[i], IPPROTO_TCP, TCP_CORK, &off,
                          sizeof(off));
            burst.held[i] = false;
        }
    }
    burst.count = 0;
}

static bool hold_back(int fd)
{
    for (size_t i = 0; i < burst.count; i++) {
        if (burst.sockets[i] == fd) {
            burst.held[i] = true;
            return true;
        }
    }
    if (burst.count < SOCKETS_MAX) {
        burst.sockets[burst.count++] = fd;
    }
    return false;
}

__attribute__((visibility("default"))) ssize_t sendmsg(int fd, const struct msghdr *message,
                                                       int flags)
{
    bool waits = is_idle_update(message) || (burst.on && hold_back(fd));
    return syscall(SYS_sendmsg, fd, message, waits ? flags | MSG_MORE : flags);
}
