/* Raft messages on their way out, gathered per peer and packed into peer frames (proto/peer.proto).
 * One owner. */
#ifndef RAFT_NODE_OUTBOX_H
#define RAFT_NODE_OUTBOX_H

#include "proto/limits.h"
#include "raft/core/types.h"

enum frame_kind {
    FRAME_ORDERED,
    FRAME_REPLIES, /* nothing but replies to what the peer has sent */
    FRAME_URGENT,  /* nothing but urgent messages: it may overtake other frames, or arrive twice */
};

struct outbox_peer {
    uint64_t id;
    uint64_t incarnation;
    struct raft_position stored; /* the newest committed entry that this disk is known to have */
};

/* What every frame of a replica says about its sender, and whom it takes the receiver for. */
struct outbox_sender {
    uint64_t cluster_id;
    uint64_t group_id;
    uint64_t replica_id;
    uint64_t incarnation;
    uint64_t foundation;          /* 0: none */
    bool empty;                   /* it has no log and no membership */
    bool keeps_level;             /* see node_options */
    bool little_room;             /* see replica_room.c */
    bool disk_exhausted;          /* the same */
    bool apply_slow;              /* see replica_stall.c */
    struct raft_position members; /* where its newest membership stands */
    uint64_t leader_term;         /* 0: the frames carry no log time */
    uint64_t log_time_ms;
    uint64_t term; /* these two: see confirm_board.h; 0: it has no board */
    uint64_t epoch;
    uint16_t listen_port;
    char address[RAFT_ADDRESS_BYTES_MAX]; /* in its newest membership */
    struct raft_position committed;       /* see replica_loss.c, as for the next four */
    uint32_t committed_checksum;
    uint64_t committed_members_index;
    uint64_t only_voter;
    uint64_t only_voter_since;
    struct raft_position last;
    uint32_t last_checksum;
    uint64_t loss_id;
    uint32_t peer_count;
    struct outbox_peer peers[2 * RAFT_MEMBERS_MAX];
};

struct outbox_frame {
    uint64_t peer;
    struct buf bytes; /* encoded, but for what is said of the sender */
    uint32_t count;   /* of messages */
    enum frame_kind kind;
};

struct outbox {
    /* in order of their first message; several for one peer when one is full */
    struct outbox_frame *frames;
    uint32_t count;
    uint32_t capacity;
};

void outbox_init(struct outbox *outbox);
void outbox_deinit(struct outbox *outbox);
/* Encodes at once: borrows for the call. */
void outbox_add(struct outbox *outbox, const struct raft_message *message);

/* A frame without messages to `peer`, unless one with messages leaves anyway: says who we are. */
void outbox_greet(struct outbox *outbox, uint64_t peer);

/* takes `frame`'s memory. */
typedef void (*outbox_send_fn)(void *context, uint64_t peer, struct buf *frame,
                               enum frame_kind kind);
/* Hands out every frame and is empty then. */
void outbox_flush(struct outbox *outbox, const struct outbox_sender *sender, outbox_send_fn send,
                  void *context);

#endif
