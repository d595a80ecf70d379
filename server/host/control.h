/* The messages between a node and its replica host (host.h), over a SOCK_SEQPACKET socket that is the
 * host's standard input. The host may be a newer program than its node, so the format must stay.
 *
 * A message is a list of words, each followed by a NUL: a verb, the replica's group and ID in decimal,
 * and arguments.
 *
 *   to the host    start GROUP ID WORD...   the command line of `shardkv --group`
 *                  stop GROUP ID
 *   to the node    metrics GROUP ID PORT
 *                  exited GROUP ID CODE     the replica has released its directory and its port
 *
 * The host sends SIGCHLD to the node after each message. Any thread. */
#ifndef SERVER_HOST_CONTROL_H
#define SERVER_HOST_CONTROL_H

#include "base/bytes.h"
#include "base/containers/array.h"
#include "base/error.h"

/* In the node's data directory. The host holds the lock for as long as it uses the shared log. */
#define HOST_SHARED_LOG_NAME "shared-log"
#define HOST_LOCK_NAME       "host.lock"

struct host_message {
    const char *verb;
    uint64_t group_id;
    uint64_t id;
    ARRAY(char *) arguments; /* followed by a NULL, which is not counted */
    struct buf text;         /* that the words point into */
};

/* `arguments` ends with a NULL. It does not block. ERR_UNAVAILABLE: the socket is full or closed. */
int host_message_send(int socket, const char *verb, uint64_t group_id, uint64_t id,
                      char *const *arguments) MUST_USE;
/* gives *out. It does not block. ERR_NOT_FOUND: none waits. ERR_PROTOCOL: one was malformed, and is
 * dropped. ERR_UNAVAILABLE: the other end has closed the socket, or has sent an empty message,
 * which the kernel reports in the same way. */
int host_message_receive(int socket, struct host_message *out) MUST_USE;
void host_message_deinit(struct host_message *message);

#endif
