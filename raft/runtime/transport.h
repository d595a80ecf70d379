/* Frames to the other members of a group, over one outgoing rpc stream each. Replies go back on the
 * stream that the peer opened to us, and its replies come on ours: so each stream is a dialogue, in
 * which the news of a window rides along with the next message and needs no packet and no wake-up
 * of its own (rpc_stream_rest).
 *
 *   no stream --a send, after the back-off--> open --closed, by anybody--> no stream, back-off
 *
 * A send never waits: what does not fit the stream's bounded queue, or finds no stream, is dropped
 * and the peer is noted as unreachable (the core then probes it). So a dead or slow peer costs the
 * others nothing. A stream that is still connecting takes frames into its queue; Raft does not mind
 * late ones.
 *
 * Somebody whose address is not known - the leader, for a replica that waits to be added and has no
 * membership yet - is answered on the stream it opened to us. So is a confirmed process (claims.h)
 * that no longer answers at its address: everything for it leaves on the stream it opened as well.
 *
 * Urgent frames take a second connection, the control stream, so that they do not wait behind data.
 * It uses the same method, so peers of every version accept it. A peer replies on the stream of the
 * newest frame; that direction carries no data on either stream.
 *
 * The transport adds echoes to every frame, and the ticket to those on its data streams (tickets.h).
 *
 * Threads: transport_send any; the other calls one at a time (the node's loop).
 * Callbacks `received` and `wake` run on rpc's threads and must not block. */
#ifndef RAFT_NODE_TRANSPORT_H
#define RAFT_NODE_TRANSPORT_H

#include "base/clock.h"
#include "raft/core/types.h"
#include "raft/runtime/claims.h"
#include "raft/runtime/tickets.h"
#include "raft/replica/outbox.h"
#include "base/rpc/rpc.h"

struct transport;

enum {
    /* to send, per peer: the core's window and a large entry */
    TRANSPORT_QUEUE_BYTES_MAX = 32 * 1024 * 1024,
    TRANSPORT_PEERS_MAX = 2 * RAFT_MEMBERS_MAX, /* members, and peers without a known address */
};

/* Where a frame has come from. */
struct transport_origin {
    struct rpc_stream *stream; /* that the sender opened; NULL: it came on one of ours */
    uint64_t peer;             /* to whom we opened it */
    enum claim_route route;
    uint64_t serial; /* of the stream, whichever side opened it */
    /* A serial number from the time when the stream first worked. Ours may take long to connect. */
    uint64_t first_heard;
};

struct transport_options {
    struct rpc *rpc;
    const struct clock *clock;
    struct tickets *tickets; /* must outlive the transport */
    uint64_t self;
    uint64_t seed;
    void *context;
    /* A frame on a stream of ours. Borrowed; reference `owner` to keep the bytes. */
    void (*received)(void *context, struct transport_origin origin, struct bytes frame,
                     struct blob *owner);
    /* Some stream has opened or ended: ask transport_losses() soon. */
    void (*wake)(void *context);
    /* As in struct node_frame_hooks. It must not call the transport. */
    void (*opening)(void *context, uint64_t peer, struct buf *vouchers);
};

struct transport *transport_create(const struct transport_options *options);
/* Cancels every outgoing stream and waits until each has ended. Nothing is sent or received on them
 * afterwards. Never from a callback. */
void transport_stop(struct transport *transport);
void transport_destroy(struct transport *transport); /* takes; stopped before */

/* Where `id` may be as well. It is tried by turns with the member's address, while nobody answers there
 * and either the group has no leader or transport_greet looks for the member: so a group that has moved
 * as a whole finds itself. Before the first transport_set_members. */
void transport_set_second(struct transport *transport, uint64_t id, const char *address);
void transport_seek(struct transport *transport, bool has_no_leader);
/* Replaces the second address with one that an operator or a newer membership gives, until the
 * member's address changes. `id` need not be a member. */
void transport_suggest(struct transport *transport, uint64_t id, const char *address);
/* Sends on the stream to the peer's address, and connects without back-off. takes `frame`'s memory. */
void transport_greet(struct transport *transport, uint64_t id, struct buf *frame);
/* Sends on a stream that `id` opened, whether or not it counts. takes `frame`'s memory. */
void transport_answer(struct transport *transport, uint64_t id, struct rpc_stream *stream,
                      struct buf *frame);
/* A process has answered at the second address, on this stream. If it is the right one, the stream
 * carries tickets from now on. Otherwise the stream is closed. */
void transport_settle(struct transport *transport, const struct transport_origin *origin,
                      bool is_right);
/* Closes the data stream to `id`. */
void transport_hang_up(struct transport *transport, uint64_t id);

/* Who is to be reached where. Streams to members that are gone, or elsewhere, are cancelled. */
void transport_set_members(struct transport *transport, const struct raft_membership *membership);
/* takes `frame`'s memory, sent or not. */
void transport_send(struct transport *transport, uint64_t peer, struct buf *frame,
                    enum frame_kind kind);
/* `peer` owes us no reply: our stream to it is read on when we send again. */
void transport_rest(struct transport *transport, uint64_t peer);
struct transport_loss {
    uint64_t peer;
    bool unreachable; /* something for it was dropped, or the stream to it has ended */
    bool closed;      /* the stream it spoke on has ended, as when its process does */
    bool control_opened; /* the control stream to it is new, and has carried nothing yet */
};
/* What was noted since the last call, by peer; gives how many. */
size_t transport_losses(struct transport *transport,
                        struct transport_loss out[TRANSPORT_PEERS_MAX]);

/* The server's side: `from` speaks on this stream, which another replica opened. */
void transport_learn(struct transport *transport, uint64_t from, struct rpc_stream *stream);
/* That stream has ended. Any thread. */
void transport_forget(struct transport *transport, struct rpc_stream *stream);

#endif
