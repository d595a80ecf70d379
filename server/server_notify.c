/* See server_notify.h. By hand, as the protocol is one datagram, and a library for it would be one more that
 * every server needs. */
#include "server/server_notify.h"

#include "base/flags/flags.h"
#include "base/log.h"

#include <errno.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

/* Whoever listens and does not read must not keep the main thread from hearing SIGTERM. */
static const struct timeval send_timeout = {.tv_sec = 1};

static const char *socket_name(void)
{
    const char *name = getenv("NOTIFY_SOCKET");
    return name != NULL && (name[0] == '/' || name[0] == '@') && name[1] != '\0' ? name : NULL;
}

bool server_notify_is_asked(void)
{
    return socket_name() != NULL;
}

static void tell(const char *lines)
{
    const char *name = socket_name();
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    if (name == NULL) {
        return;
    }
    size_t size = strlen(name);
    if (size >= sizeof(address.sun_path)) {
        log_event(LOG_WARN, "notify.failed", "error=the socket's name is too long");
        return;
    }
    memcpy(address.sun_path, name, size);
    if (name[0] == '@') { /* a name of the kernel's, not of a file */
        address.sun_path[0] = '\0';
    }
    int sender = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
    bool sent =
        sender >= 0 &&
        setsockopt(sender, SOL_SOCKET, SO_SNDTIMEO, &send_timeout, sizeof(send_timeout)) == 0 &&
        sendto(sender, lines, strlen(lines), MSG_NOSIGNAL, (const struct sockaddr *)&address,
               (socklen_t)(offsetof(struct sockaddr_un, sun_path) + size)) >= 0;
    if (!sent) {
        log_event(LOG_WARN, "notify.failed", "error=\"%s\"", strerror(errno));
    }
    if (sender >= 0) {
        (void)close(sender);
    }
}

void server_notify_status(const char *format, ...)
{
    char text[SERVER_NOTIFY_BYTES_MAX] = "STATUS=";
    size_t used = strlen(text);
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text + used, sizeof(text) - used, format, arguments);
    va_end(arguments);
    tell(text);
}

static void status_text(struct node *node, char *out, size_t size)
{
    struct node_status status;
    node_status(node, &status);
    node_attention_text(&status, out, size);
    if (out[0] != '\0') {
        return;
    }
    if (status.role == NODE_LEADER) {
        snprintf(out, size, "leads its group");
    } else if (status.raft.leader != 0) {
        snprintf(out, size, "follows replica %" PRIu64 " at %s", status.raft.leader,
                 status.leader_address);
    } else {
        snprintf(out, size, "has no leader: waiting for a quorum");
    }
}

/* The variable is meant for one process, and a child may inherit it. */
static uint64_t watchdog_ns(void)
{
    const char *text = getenv("WATCHDOG_USEC");
    const char *whose = getenv("WATCHDOG_PID");
    uint64_t us = 0;
    uint64_t pid = 0;
    if (text == NULL || parse_uint(text, &us) != 0 || us > UINT64_MAX / NS_PER_US) {
        return 0;
    }
    bool ours = whose == NULL || (parse_uint(whose, &pid) == 0 && pid == (uint64_t)getpid());
    return ours ? us * NS_PER_US : 0;
}

void server_notify_ready(struct server_notify *notify, struct node *node)
{
    *notify = (struct server_notify){0};
    if (!server_notify_is_asked()) {
        return;
    }
    notify->watchdog_ns = watchdog_ns();
    notify->rounds = node_rounds(node);
    status_text(node, notify->status, sizeof(notify->status));
    tell("READY=1");
    server_notify_status("%s", notify->status);
}

void server_notify_tend(struct server_notify *notify, struct node *node)
{
    if (!server_notify_is_asked()) {
        return;
    }
    char status[SERVER_NOTIFY_BYTES_MAX];
    status_text(node, status, sizeof(status));
    if (strcmp(status, notify->status) != 0) {
        memcpy(notify->status, status, sizeof(status));
        server_notify_status("%s", status);
    }
    uint64_t rounds = node_rounds(node);
    if (notify->watchdog_ns != 0 && rounds != notify->rounds) {
        tell("WATCHDOG=1");
    }
    notify->rounds = rounds;
}

void server_notify_stopping(void)
{
    tell("STOPPING=1\n"
         "STATUS=shutting down");
}
