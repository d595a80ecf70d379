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
 * epoll_ctl. The test abuse.Resets fails without this.
 *
 * Resource quotas, grpc.max_concurrent_streams and the read chunk size do not help. To delay an
 * upload or a TLS handshake, recvmsg returns EAGAIN, and a thread re-arms the event later. */
#include "base/interpose/server_reads.h"

#include "base/clock.h"
#include "base/containers/array.h"
#include "base/limits/attempts.h"
#include "base/limits/port_gate.h"
#include "base/threads/thread.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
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
    PAUSE_TICK_MS = 4,
    /* After such a read, gRPC keeps larger buffers for the connection, also while it is idle. */
    LARGE_READ_BYTES = 6 * 1024,
    LARGE_BUFFERS_BYTES = 80 * 1024,
};

static bool takes_turns;
static uint64_t (*read_observer)(int socket, size_t bytes);
static uint64_t (*read_gate)(int socket);

/* Written before gRPC first reads the file. The fields are atomic, because only the kernel orders the
 * two threads. */
static struct bell {
    _Atomic int epoll; /* 0: never asked for */
    _Atomic uint32_t events;
    _Atomic uint64_t data;
    _Atomic uint64_t resume_ns;        /* 0: not paused */
    _Atomic uint64_t handshake_cookie; /* of a TLS connection that has sent nothing yet; or 0 */
    _Atomic bool has_large_buffers;
    bool is_listed; /* in `paused`, under its mutex */
} bells[FILES_MAX];

/* A thread runs while the list is not empty. The mutex also keeps that thread from re-arming a
 * reused file number with the event of the previous socket. */
static struct {
    pthread_mutex_t mutex;
    ARRAY(int) files;
} paused = {.mutex = PTHREAD_MUTEX_INITIALIZER};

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

void server_reads_observe(uint64_t (*observer)(int socket, size_t bytes))
{
    read_observer = observer;
}

void server_reads_gate(uint64_t (*gate)(int socket))
{
    read_gate = gate;
}

__attribute__((visibility("default"))) int epoll_ctl(int epoll, int operation, int file,
                                                     struct epoll_event *event)
{
    if (operation == EPOLL_CTL_ADD && file >= 0 && file < FILES_MAX && event != NULL) {
        pthread_mutex_lock(&paused.mutex);
        bells[file].resume_ns = 0;
        pthread_mutex_unlock(&paused.mutex);
        bells[file].has_large_buffers = false;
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

/* ---- pauses ---- */

static void *resume_files(void *unused)
{
    for (size_t kept = 1; kept > 0;) {
        thread_sleep_ns(PAUSE_TICK_MS * NS_PER_MS);
        uint64_t now_ns = clock_now_ns(clock_system());
        pthread_mutex_lock(&paused.mutex);
        kept = 0;
        for (size_t i = 0; i < paused.files.count; i++) {
            int file = paused.files.items[i];
            uint64_t resume_ns = bells[file].resume_ns;
            bells[file].is_listed = resume_ns > now_ns;
            if (resume_ns > now_ns) {
                paused.files.items[kept++] = file;
            } else if (resume_ns != 0) {
                (void)ring_again(file);
            }
        }
        paused.files.count = kept;
        pthread_mutex_unlock(&paused.mutex);
    }
    return unused;
}

static void pause_file(int file, uint64_t pause_ns)
{
    if (pause_ns == 0) {
        return;
    }
    pthread_t thread;
    pthread_mutex_lock(&paused.mutex);
    if (paused.files.count > 0 ||
        (thread_start_shared(&thread, "read-pauses", resume_files, NULL) == 0 &&
         pthread_detach(thread) == 0)) {
        bells[file].resume_ns = clock_now_ns(clock_system()) + pause_ns;
        if (!bells[file].is_listed) {
            bells[file].is_listed = true;
            ARRAY_PUSH(&paused.files, file);
        }
    }
    pthread_mutex_unlock(&paused.mutex);
}

static void report_read(int file, size_t bytes)
{
    pause_file(file, read_observer != NULL ? read_observer(file, bytes) : 0);
}

void server_reads_expect_handshake(int socket)
{
    if (socket < FILES_MAX) {
        bells[socket].handshake_cookie = socket_cookie(socket);
    }
}

/* Returns 0 if the file may be read now, or an errno. */
static int check_pause(int file)
{
    struct bell *bell = &bells[file];
    if (bell->handshake_cookie == 0 && bell->resume_ns == 0) {
        return 0;
    }
    struct pollfd state = {.fd = file, .events = POLLIN | POLLRDHUP};
    if (poll(&state, 1, 0) == 0) {
        return EAGAIN;
    }
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t cookie = atomic_exchange(&bell->handshake_cookie, 0);
    if (cookie != 0 && cookie != socket_cookie(file)) {
        return 0;
    }
    if ((state.revents & ~POLLIN) != 0) {
        return ECONNRESET; /* no work for a client that has left */
    }
    if (cookie != 0) {
        pause_file(file, attempts_begin_handshake(peer_account(peer_of_socket(file)), now_ns));
    } else if (bell->resume_ns <= now_ns) {
        bell->resume_ns = 0;
        report_read(file, 0);
    }
    return bell->resume_ns != 0 ? EAGAIN : 0;
}

static int check_gate(int file)
{
    uint64_t pause_ns = read_gate != NULL ? read_gate(file) : 0;
    pause_file(file, pause_ns);
    return pause_ns != 0 && bells[file].resume_ns != 0 ? EAGAIN : 0; /* the pause may have failed */
}

/* ---- turns ---- */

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
    int error = check_pause(file);
    error = error != 0 ? error : check_gate(file);
    if (error != 0) {
        taken = 0;
        errno = error;
        return -1;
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
    report_read(file, (size_t)got);
    message->msg_namelen = shorter.msg_namelen;
    message->msg_controllen = shorter.msg_controllen;
    message->msg_flags = shorter.msg_flags;
    taken += (size_t)got;
    if (taken >= LARGE_READ_BYTES && !bells[file].has_large_buffers && port_gate_of_rpc() != NULL) {
        bells[file].has_large_buffers = true;
        port_gate_grow(port_gate_of_rpc(), file, LARGE_BUFFERS_BYTES);
    }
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
