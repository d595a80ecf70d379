/* Lets one heartbeat confirm the reads of all groups that one process leads, and another follows.
 *
 * A read needs to know that a quorum was still in the leader's term after the read arrived. Each
 * process has an **epoch**, which advances before any of its replicas acts in a new term or closes.
 * A reply carries its sender's term and epoch. Suppose that group A's follower has reported term T
 * with epoch E. If any later reply of that process has epoch E, that follower is still in term T.
 *
 * So one leader sends its heartbeat as a **probe**, and the others **wait** for it instead of sending
 * theirs. A leader may wait only for a probe that began after its reads had arrived. A counter orders
 * those events, so no clock is involved.
 *
 * Any thread. The caller owns each probe and waiter, and must end it before freeing it. */
#ifndef RAFT_REPLICA_CONFIRM_CONFIRM_BOARD_H
#define RAFT_REPLICA_CONFIRM_CONFIRM_BOARD_H

#include <stdatomic.h>
#include <stdint.h>

struct confirm_board;

/* A state of a peer's process. The machine tells a cloned process from its original. */
struct confirm_peer {
    uint64_t epoch; /* 0: unknown */
    uint32_t machine;
};

enum confirm_state { CONFIRM_IDLE, CONFIRM_WAITING, CONFIRM_CONFIRMED, CONFIRM_FAILED };

struct confirm_waiter {
    /* Called when the probe ends, with the board's lock held. */
    void (*wake)(void *context);
    void *context;
    _Atomic enum confirm_state state;
    /* The board's. */
    struct confirm_probe *probe;
    struct confirm_waiter *next;
};

struct confirm_probe {
    struct confirm_peer peer;
    uint64_t begun_ns;
    /* The board's. */
    uint64_t number;
    struct confirm_waiter *waiters;
    struct confirm_probe *next;
};

struct confirm_board *confirm_board_create(uint64_t seed); /* gives; `seed` must be random */
void confirm_board_destroy(struct confirm_board *board);   /* takes; NULL is fine */

uint64_t confirm_board_epoch(const struct confirm_board *board); /* never 0 */
void confirm_board_advance(struct confirm_board *board);

/* The number of the next probe, which is never 0. A read that arrives now needs at least that one. */
uint64_t confirm_board_next_number(const struct confirm_board *board);

/* Call it before the probe's heartbeat leaves, with `peer` and `begun_ns` set. */
void confirm_board_begin(struct confirm_board *board, struct confirm_probe *probe);
/* `epoch` is that of the reply, or 0 if none is expected any more. */
void confirm_board_end(struct confirm_board *board, struct confirm_probe *probe, uint64_t epoch);

/* Makes an idle waiter wait for a probe to `peer` that has at least `number`, and gives the time at
 * which that began. Returns false if there is none. */
bool confirm_board_wait(struct confirm_board *board, struct confirm_waiter *waiter,
                        struct confirm_peer peer, uint64_t number, uint64_t *begun_ns);
/* Makes the waiter idle, in any state. */
void confirm_board_leave(struct confirm_board *board, struct confirm_waiter *waiter);

#endif
