/* Keeps a leader that was resumed from a memory snapshot from continuing its term. Such a leader may
 * append new entries at the positions of entries that it has forgotten, and Raft would take them for
 * the same. It cannot see that it was resumed, but its connections no longer work.
 *
 * So during a term that a replica leads or has led, a stream is **proven** only if an earlier proven
 * stream has outlived its first frame. The caller holds the frames of other streams, and does not echo
 * their tickets, so the peers withhold this replica's entries too (claims.h). There are three outcomes:
 *
 *   - A peer echoes a new enough ticket on a proven stream. This takes one round trip.
 *   - The replica stays the leader for three election timeouts, so the proven streams have a quorum.
 *   - It has stepped down, and has no proof after an election timeout. Continuity is **broken**.
 *
 * A group's only voter needs no proof, and has no stream that could prove its first peer's. That lasts
 * until it has committed the addition of a second voter, and that voter's incarnation.
 *
 * Streams are named by the serial number of their first frame (transport_origin.first_heard).
 * No I/O; one thread at a time. */
#ifndef RAFT_RUNTIME_CONTINUITY_H
#define RAFT_RUNTIME_CONTINUITY_H

#include <stdbool.h>
#include <stdint.h>

struct msg_frame;

struct continuity {
    uint64_t election_ns;
    uint64_t term;    /* that this replica leads or has led; 0: all streams are proven */
    uint64_t proven;  /* the newest proven stream */
    uint64_t awaited; /* frames are held until this one is proven; 0: none are held */
    uint64_t awaited_since_ns;
    uint64_t greeted_ns;
    bool is_alone; /* the only committed voter */
};

struct continuity_state {
    uint64_t term;
    bool is_leader;
    bool has_one_voter;
    bool is_changing_members; /* the newest membership is uncommitted or lacks an incarnation */
    uint64_t ticket;          /* this replica's current one */
    uint64_t now_ns;
};

enum continuity_action {
    CONTINUITY_NONE,
    CONTINUITY_GREET,   /* send the current ticket to all peers */
    CONTINUITY_RELEASE, /* offer the held frames again */
    CONTINUITY_BROKEN,  /* abandon the term, then offer the held frames again */
};

/* Whether the frame may be processed now. `ticket` is this replica's current one. */
bool continuity_admit(struct continuity *continuity, const struct msg_frame *frame, uint64_t stream,
                      uint64_t ticket, uint64_t now_ns);
/* Call it after the frames and ticks of every round. */
enum continuity_action continuity_poll(struct continuity *continuity,
                                       const struct continuity_state *state);

#endif
