/* A replica's use of the confirm board (confirm_board.h). Private to raft/replica. Loop thread only.
 *
 * The core sends each heartbeat as usual. A leader holds one back if it only confirms reads and can
 * wait for another group's probe. If that probe fails, the heartbeat leaves late, which Raft allows.
 * If the probe is lost, the next regular heartbeat confirms the reads.
 *
 * Without options.confirm_board, these functions do nothing. */
#ifndef RAFT_REPLICA_CONFIRM_REPLICA_CONFIRM_H
#define RAFT_REPLICA_CONFIRM_REPLICA_CONFIRM_H

#include "raft/core/types.h"
#include "raft/replica/confirm/confirm_board.h"

struct msg_frame;
struct replica;

/* What a leader knows of a follower in this term. */
struct confirm_follower {
    uint64_t id;
    struct confirm_peer peer; /* from its last reply */
    uint64_t newest_round;    /* of any message to it */
    uint64_t probe_round;     /* 0: `probe` is not in progress */
    struct confirm_probe probe;
    struct confirm_waiter waiter;
    uint64_t held_round; /* these two: of the heartbeat that `waiter` holds back */
    uint64_t held_commit;
};

struct replica_confirm {
    uint64_t needed_number; /* of a probe that covers all reads so far */
    uint64_t next_arrival;  /* see replica_set_read_arrival; 0: now */
    uint32_t follower_count;
    struct confirm_follower followers[RAFT_MEMBERS_MAX];
};

/* A read has arrived. */
void replica__confirm_note_read(struct replica *replica);
/* At the start of a poll, before any frame is encoded. */
void replica__confirm_poll(struct replica *replica);
/* For each message of the core. True: the caller must not send it. */
bool replica__confirm_holds(struct replica *replica, const struct raft_message *message);
/* For each message that the core has taken. */
void replica__confirm_receive(struct replica *replica, const struct msg_frame *frame,
                              const struct raft_message *message);
/* Forgets the epoch of one follower or of all, and sends the heartbeats that it held back. */
void replica__confirm_forget(struct replica *replica, uint64_t id);
void replica__confirm_reset(struct replica *replica);
void replica__confirm_deinit(struct replica *replica);

#endif
