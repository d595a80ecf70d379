/* What a server process tells systemd: that it serves, what it does, that it lives, that it stops. Each is one datagram
 * of lines NAME=VALUE to the socket that the environment names (sd_notify(3)); where none is named, nothing is sent.
 * Called by server_main.c and server_data.c, on the main thread. */
#ifndef RAFT_NODE_SERVER_NOTIFY_H
#define RAFT_NODE_SERVER_NOTIFY_H

#include "raft/runtime/node.h"

enum { SERVER_NOTIFY_BYTES_MAX = 512 };

struct server_notify {
    uint64_t watchdog_ns; /* silence after which the process is taken for dead; 0: nobody watches */
    uint64_t rounds;      /* node_rounds when last looked at */
    char status[SERVER_NOTIFY_BYTES_MAX]; /* told last */
};

/* Does somebody listen? */
bool server_notify_is_asked(void);
void server_notify_status(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* It listens and its node runs. That is what a start waits for, and not a leader: the first replica of a group has
 * none before the second is started. */
void server_notify_ready(struct server_notify *notify, struct node *node);
/* At least three times in watchdog_ns: a new status if there is one, and a sign of life if the node's loop has run
 * since the last time. Neither the disk's pace nor a lost majority holds that up: a restart would mend neither. */
void server_notify_tend(struct server_notify *notify, struct node *node);
void server_notify_stopping(void);

#endif
