/* Finds out whether a client has received the replies of its blocking pops.
 *
 * A client that has closed its socket looks like one that has only finished sending, until its machine
 * answers a reply with a reset. Elements are put back only if they certainly did not arrive: the reply
 * was not written completely, or the client closed its side and then reset the connection without
 * acknowledging it. In any other case the client may have read them, and would get them twice. */
#ifndef REDIS_SERVER_RECEIPTS_H
#define REDIS_SERVER_RECEIPTS_H

#include "base/containers/array.h"
#include "gateway/common/net/socket.h"
#include "gateway/redis/commands/popped.h"

struct receipt {
    struct popped *popped;
    uint64_t end; /* of the reply, in the connection's output */
    bool is_written;
    uint64_t wire_offset; /* where the write that completed it began, in the TCP stream */
};

/* Zero it first. */
struct receipts {
    ARRAY(struct receipt) open; /* oldest first */
    uint64_t written_bytes;     /* of the output */
};

/* Takes `popped`, whose reply is the last of the `unsent_bytes` that are queued. */
void receipts_add(struct receipts *receipts, struct popped *popped, size_t unsent_bytes);
/* After a write of `size` bytes, before which the socket's `wire_bytes` was `wire_offset`. */
void receipts_note_write(struct receipts *receipts, size_t size, uint64_t wire_offset);
/* Forgets the acknowledged replies. Returns whether the outcome of any other is still open. */
bool receipts_poll(struct receipts *receipts, const struct client_socket *socket);
/* Before the socket is closed. Puts back what did not arrive. */
void receipts_close(struct receipts *receipts, const struct client_socket *socket);

#endif
