/* A **lane** is the state of a stream that may attach to a trunk (trunk.h). It merges the messages
 * from the trunk with the **direct** ones, which travel on the stream itself. Internal to base/rpc/.
 *
 *   DIRECT --client sends ATTACH--> ASKING --ATTACHED--------------------> BUNDLING
 *     '----server sends ATTACHED--> ORDERED --the client's first marker-->
 *
 * From ORDERED on, the lane delivers all messages and events of its stream except `closed`, and it
 * reads the stream itself only when a direct message is next. One thread at a time delivers: that of
 * the trunk's queue, or that of the stream's.
 *
 * Functions named _locked need the stream's lock, and the stream must have a lane. */
#ifndef RPC_BUNDLE_LANE_H
#define RPC_BUNDLE_LANE_H

#include "base/rpc/bundle/trunk.h"

/* A server's initial metadata. The value has the trunk's port minus the stream's (u16, modulo 2^16),
 * the ID of the process (u64), and the stream's key. */
#define RPC__ANNOUNCEMENT_KEY "shardkv-trunk-bin"
enum { RPC__LANE_KEY_BYTES = 16 };

enum rpc__lane_state { RPC__LANE_DIRECT, RPC__LANE_ASKING, RPC__LANE_ORDERED, RPC__LANE_BUNDLING };

struct rpc__arrival {
    struct blob *message;
    uint64_t direct_count; /* that precede it */
};

struct rpc__lane {
    uint8_t key[RPC__LANE_KEY_BYTES];
    grpc_metadata announcement; /* server side */
    struct rpc__trunk_entry entry;
    struct rpc__tag wake;

    /* Under the lock of the listener or dialer. */
    bool has_unused_key;      /* server side */
    struct rpc__link waiting; /* client side: linked while it waits for a trunk */

    /* Under the stream's lock. */
    enum rpc__lane_state state;
    struct rpc__trunk *trunk; /* a reference, or NULL */
    bool has_lost_trunk;      /* while it was ordered */
    bool has_marker;
    bool has_end;
    uint64_t marker;
    ARRAY(struct rpc__arrival) inbox; /* from the trunk; bounded by the credit */
    size_t inbox_head;
    struct blob *direct;     /* read, and not delivered yet */
    uint64_t held_bytes;     /* the cost of both */
    struct charge memory;    /* of those; no budget on a client */
    uint64_t consumed_bytes; /* credit that the trunk does not know of yet */
    bool is_delivering;
    bool was_resumed; /* during the present `message` */
    bool is_writable_due;
    bool is_finish_due;
    bool is_waking; /* `wake` is out */
};

/* --- lane.c --- */

struct rpc__lane *rpc__lane_create(struct rpc_stream *stream); /* gives */
/* takes; NULL is fine. When its stream is freed. */
void rpc__lane_destroy(struct rpc__lane *lane);
/* Queue thread, just before `closed`. Returns whether messages of the peer may have been lost. */
bool rpc__lane_close(struct rpc_stream *stream);

/* Joins the trunk, and sends ATTACH or ATTACHED. `id` is 0 on a client. False: it cannot join. */
bool rpc__lane_attach(struct rpc_stream *stream, struct rpc__trunk *trunk, uint64_t id);
/* The trunk's queue thread. False: the record breaks the protocol. */
bool rpc__lane_handle_record(struct rpc_stream *stream, const struct rpc__record *record);
void rpc__lane_lose_trunk(struct rpc_stream *stream);

static inline bool rpc__lane_is_ordered_locked(const struct rpc_stream *stream)
{
    return stream->lane != NULL && stream->lane->state >= RPC__LANE_ORDERED;
}

/* True: it has taken the message. False: the caller must queue it on the stream itself. */
bool rpc__lane_send_locked(struct rpc_stream *stream, struct buf *message);
/* The stream is about to send its half-close or status. */
void rpc__lane_finish_locked(struct rpc_stream *stream);

/* --- delivery.c --- */

/* take `message`. Call rpc__lane_deliver_locked afterwards. */
void rpc__lane_add_direct_locked(struct rpc_stream *stream, struct blob *message);
void rpc__lane_add_bundled_locked(struct rpc_stream *stream, struct blob *message);
/* Runs the callbacks that are due, unless another thread is doing so. It releases the lock during
 * each. Only on a queue's thread, outside any callback of the stream's user. */
void rpc__lane_deliver_locked(struct rpc_stream *stream);
/* Has the stream's queue thread deliver, and close the stream if it is over. */
void rpc__lane_wake_locked(struct rpc_stream *stream);
/* After `resting` or `is_paused` has changed. */
void rpc__lane_update_locked(struct rpc_stream *stream);
bool rpc__lane_may_read_locked(const struct rpc_stream *stream);
/* The stream has ended, and no read is in progress. Whether `closed` must still wait. */
bool rpc__lane_delays_close_locked(const struct rpc_stream *stream);
/* The peer has finished, and all of its messages were delivered. */
bool rpc__lane_is_complete_locked(const struct rpc_stream *stream);
void rpc__lane_discard_locked(struct rpc_stream *stream);

/* --- listener.c --- */

/* Queue thread, before the stream starts. Gives it a lane and returns the announcement, or NULL. */
grpc_metadata *rpc__listener_announce(struct rpc_stream *stream);
void rpc__listener_forget(struct rpc_stream *stream);
void rpc__listener_destroy(struct rpc__listener *listener); /* takes; NULL is fine */

/* --- dialer.c --- */

struct rpc__dialer *rpc__dialer_create(struct rpc *rpc); /* gives */
/* Cancels its trunks, and opens no more. */
void rpc__dialer_stop(struct rpc__dialer *dialer);
void rpc__dialer_destroy(struct rpc__dialer *dialer); /* takes; after all streams have closed */
/* Queue thread, after each direct message of a stream that has `wants_bundles`. */
void rpc__dialer_consider(struct rpc_stream *stream);
void rpc__dialer_forget(struct rpc_stream *stream);

#endif
