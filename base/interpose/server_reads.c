/* See server_reads.h.
 *
 * gRPC's core reads a connection for as long as there is something to read, and only then returns
 * to what it has read. Somebody who begins calls and gives them up at once, a hundred bytes each,
 * so fills the memory with calls that nobody has looked at: 80 MB of them took 2.8 GB. And the thread
 * that reads him is the one that hears the peers, so that a leader lost its office meanwhile. The
 * core has no bound for this in the release that this house is built on.
 *
 * So the core's recvmsg is answered here (as its accept4 is in server_accept.c): at the end of a
 * turn it is told that there is no more, and the kernel is asked to ring again for what is left,
 * behind everything else that is ready. For that we remember how the core asked for the bell:
 * epoll_ctl. The test abuse.Resets fails without this. */
#include "base/interpose/server_reads.h"

#include "base/limits/peer.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

enum {
    /* More than there may be connections (server_accept.c); a file above it has no turns. */
    FILES_MAX = 65536,
    PARTS_MAX = 64, /* of one read; as many as the core ever has */
};

static bool takes_turns;
static void (*read_observer)(int socket, size_t bytes);

/* Written before gRPC first reads the file. The fields are atomic, because only the kernel orders the
 * two threads. */
static struct bell {
    _Atomic int epoll; /* 0: never asked for */
    _Atomic uint32_t events;
    _Atomic uint64_t data;
} bells[FILES_MAX];

static struct allowance {
    _Atomic uint64_t cookie; /* 0: unlimited */
    _Atomic int64_t bytes;
} allowances[FILES_MAX];

void server_reads_limit(int socket, uint32_t bytes_max)
{
    if (socket < FILES_MAX) {
        allowances[socket].bytes = bytes_max;
        allowances[socket].cookie = socket_cookie(socket);
    }
}

static bool exceeds_allowance(int file, ssize_t bytes)
{
    struct allowance *allowance = &allowances[file];
    if (allowance->cookie != 0 && allowance->cookie != socket_cookie(file)) {
        allowance->cookie = 0;
    }
    return allowance->cookie != 0 && atomic_fetch_sub(&allowance->bytes, bytes) < bytes;
}

void server_reads_take_turns(void)
{
    takes_turns = true;
}

void server_reads_observe(void (*observer)(int socket, size_t bytes))
{
    read_observer = observer;
}

__attribute__((visibility("default"))) int epoll_ctl(int epoll, int operation, int file,
                                                     struct epoll_event *event)
{
    if (operation == EPOLL_CTL_ADD && file >= 0 && file < FILES_MAX && event != NULL) {
        bells[file].events = event->events;
        bells[file].data = event->data.u64;
        bells[file].epoll = epoll;
    }
    return (int)syscall(SYS_epoll_ctl, epoll, operation, file, event);
}

static bool ring_again(int file)
{
    struct epoll_event event = {.events = bells[file].events, .data.u64 = bells[file].data};
    return syscall(SYS_epoll_ctl, (int)bells[file].epoll, EPOLL_CTL_MOD, file, &event) == 0;
}

/* Where the kernel has put how many bytes are left to read, or NULL. */
static void *bytes_left(struct msghdr *message)
{
    for (struct cmsghdr *part = CMSG_FIRSTHDR(message); part != NULL;
         part = CMSG_NXTHDR(message, part)) {
        if (part->cmsg_level == SOL_TCP && part->cmsg_type == TCP_CM_INQ) {
            return CMSG_DATA(part);
        }
    }
    return NULL;
}

/* `message` with room for at most `bytes`, in `parts`. The caller's own parts stay as they are: he
 * goes by them when he puts the bytes together. */
static struct msghdr shortened(const struct msghdr *message, struct iovec parts[PARTS_MAX],
                               size_t bytes)
{
    struct msghdr shorter = *message;
    shorter.msg_iov = parts;
    shorter.msg_iovlen = 0;
    while (bytes > 0 && shorter.msg_iovlen < message->msg_iovlen) {
        struct iovec part = message->msg_iov[shorter.msg_iovlen];
        part.iov_len = part.iov_len < bytes ? part.iov_len : bytes;
        bytes -= part.iov_len;
        parts[shorter.msg_iovlen++] = part;
    }
    return shorter;
}

__attribute__((visibility("default"))) ssize_t recvmsg(int file, struct msghdr *message, int flags)
{
    static _Thread_local size_t taken; /* of this turn, which ends when a connection has no more */
    if (!takes_turns || file < 0 || file >= FILES_MAX || bells[file].epoll == 0 ||
        message->msg_iovlen > PARTS_MAX) {
        return syscall(SYS_recvmsg, file, message, flags);
    }
    struct iovec parts[PARTS_MAX];
    struct msghdr shorter = shortened(message, parts, SERVER_READ_TURN_BYTES - taken);
    ssize_t got = syscall(SYS_recvmsg, file, &shorter, flags);
    if (got > 0 && exceeds_allowance(file, got)) {
        errno = ECONNRESET;
        got = -1;
    }
    if (got <= 0) {
        taken = 0;
        return got;
    }
    if (read_observer != NULL) {
        read_observer(file, (size_t)got);
    }
    message->msg_namelen = shorter.msg_namelen;
    message->msg_controllen = shorter.msg_controllen;
    message->msg_flags = shorter.msg_flags;
    taken += (size_t)got;
    void *left = bytes_left(message);
    int count = 0;
    if (left != NULL) {
        memcpy(&count, left, sizeof(count));
    }
    if (count > 0 && taken >= SERVER_READ_TURN_BYTES && ring_again(file)) {
        count = 0;
        memcpy(left, &count, sizeof(count));
    }
    if (count == 0 || taken >= SERVER_READ_TURN_BYTES) {
        taken = 0;
    }
    return got;
}
