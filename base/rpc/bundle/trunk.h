/* A trunk (bundle.h) and its wire format. Internal to base/rpc/. Any thread, unless noted.
 *
 * A bundle is a sequence of records. A record is two varints, `lane << 3 | kind` and a value. A
 * **lane** is an attached stream (lane.h). The client numbers lanes consecutively from 1, and
 * records for a lane that has closed are ignored.
 *
 *   kind      from    value
 *   HELLO     server  The ID of its process. It is the first record, and has lane 0.
 *   ATTACH    client  The size of the stream's key, which follows.
 *   ATTACHED  server  0. From now on, a direct message waits for a marker.
 *   REFUSED   server  0. The stream stays direct.
 *   MESSAGE   both    The size of the message, which follows.
 *   DIRECT    both    A **marker**: how many direct messages precede the lane's next record,
 *                     counted from the start of the stream.
 *   CREDIT    both    The cost of messages that were consumed since the last CREDIT.
 *   END       both    The last marker. The sender finishes the stream.
 *
 * The client answers ATTACHED with its first marker, and the server answers that with its own. Each
 * end sends MESSAGE only after its first marker, so the other end already waits for markers.
 *
 * Locks, outermost first: the dialer's or listener's, a lane's stream's, the trunk's, and that of
 * the trunk's own stream. */
#ifndef RPC_BUNDLE_TRUNK_H
#define RPC_BUNDLE_TRUNK_H

#include "base/rpc/rpc_internal.h"

#define RPC__TRUNK_METHOD "/shardkv.Trunk/Carry"

enum rpc__record_kind {
    RPC__RECORD_HELLO,
    RPC__RECORD_ATTACH,
    RPC__RECORD_ATTACHED,
    RPC__RECORD_REFUSED,
    RPC__RECORD_MESSAGE,
    RPC__RECORD_DIRECT,
    RPC__RECORD_CREDIT,
    RPC__RECORD_END,
};

enum {
    RPC__RECORD_KIND_BITS = 3,
    RPC__BUNDLED_BYTES_MAX = 32 * 1024, /* larger messages would delay the other lanes */
    RPC__BUNDLE_BYTES_MAX = 512 * 1024,
    RPC__LANE_CREDIT_BYTES = 128 * 1024,
    RPC__LANE_OVERHEAD_BYTES = 128, /* a message costs its size and this much credit */
    RPC__TRUNK_LANES_MAX = 1024,
};

struct rpc__record {
    enum rpc__record_kind kind;
    uint64_t lane_id;
    uint64_t value;
    struct bytes bytes; /* of MESSAGE and ATTACH */
};

/* What a trunk knows of a lane. Under the trunk's lock. */
struct rpc__trunk_entry {
    struct rpc_stream *stream;
    uint64_t id;
    uint64_t send_credit;
    uint64_t receive_credit; /* that the peer may still use */
    uint64_t owed_credit;
    uint64_t owed_marker;   /* 0: none */
    struct rpc__link owing; /* linked while either may be owed */
    bool is_awake;          /* written under the stream's lock as well */
};

struct rpc__trunk {
    _Atomic uint32_t refs;
    struct rpc_stream *stream; /* a reference */
    /* Handles HELLO and ATTACH, on the trunk's queue thread. False cancels the trunk. */
    bool (*handshake)(struct rpc__trunk *trunk, const struct rpc__record *record);
    void (*closed)(struct rpc__trunk *trunk); /* or NULL */
    void *owner;
    uint64_t idle_ns;

    pthread_mutex_t lock;
    bool is_broken;
    struct hash_table entries; /* by ID */
    uint64_t last_id;
    struct rpc_timer *idle_timer; /* NULL once closed */
    struct buf pending;           /* the next bundle */
    uint32_t pending_message_count;
    struct charge memory; /* of `pending`; no budget on a client */
    struct rpc__link owing;
    bool is_due;          /* something must leave without waiting for other records */
    bool is_sending;      /* gRPC has not taken the last bundle yet */
    const void *section;  /* that will flush it, or NULL */
    uint32_t awake_count; /* of the entries */
    bool is_receiving;    /* a bundle is being delivered */
    bool may_be_resting;
};

/* --- trunk.c --- */

/* gives one reference, which its stream's `closed` releases. The caller sets `stream`, the hooks and
 * `owner`, and calls rpc__trunk_start. It is cancelled after `idle_ns` without lanes. */
struct rpc__trunk *rpc__trunk_create(struct rpc *rpc, uint64_t idle_ns);
void rpc__trunk_start(struct rpc__trunk *trunk);
struct rpc__trunk *rpc__trunk_ref(struct rpc__trunk *trunk);
void rpc__trunk_unref(struct rpc__trunk *trunk);
void rpc__trunk_cancel(struct rpc__trunk *trunk);

/* A client's entry has the ID 0, and gets the next one. False: the trunk is full or broken. */
bool rpc__trunk_add(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry);
void rpc__trunk_remove(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry);
struct rpc__trunk_entry *rpc__trunk_find_locked(struct rpc__trunk *trunk, uint64_t id);

/* Appends any record but MESSAGE and CREDIT. */
void rpc__trunk_put(struct rpc__trunk *trunk, const struct rpc__record *record);
/* Appends `*message` if it is not NULL, and there is credit and space. Otherwise it returns false,
 * and announces direct message number `direct_number`. Either way, the entry is awake afterwards. */
bool rpc__trunk_put_message(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry,
                            const struct buf *message, uint64_t direct_number);
void rpc__trunk_put_end(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry,
                        uint64_t direct_count);
void rpc__trunk_return_credit(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry,
                              uint64_t bytes);
/* The trunk rests (rpc_stream_rest) while none of its entries is awake. */
void rpc__trunk_set_awake(struct rpc__trunk *trunk, struct rpc__trunk_entry *entry, bool is_awake);
void rpc__trunk_set_receiving(struct rpc__trunk *trunk, bool is_receiving);
/* gRPC has taken the last bundle. */
void rpc__trunk_note_sent(struct rpc__trunk *trunk);
/* Sends what is due, unless a send is in progress. */
void rpc__trunk_flush(struct rpc__trunk *trunk);

/* --- section.c --- */

/* True: this thread's section will flush the trunk. False: the caller must. */
bool rpc__section_add_locked(struct rpc__trunk *trunk);

/* --- receive.c --- */

/* The events of a trunk's stream. Its context, or on a server its user pointer, is the trunk. */
extern const struct rpc_stream_events rpc__trunk_events;

#endif
