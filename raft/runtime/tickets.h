/* Tickets let a replica tell which streams belong to the process at a peer's address (claims.h).
 *
 * A replica gives each stream, incoming or outgoing, a **serial number** that is greater than all
 * earlier ones. Its **ticket** is the newest serial number. It sends the ticket only on streams that
 * it has opened to a peer's address, and the peer **echoes** it in every frame. An echo that is at
 * least the serial number of its stream proves that the sender was reached at the address after that
 * stream had been opened. A clone may hold an old ticket, but it has to open new streams.
 *
 * Any thread. */
#ifndef RAFT_NODE_TICKETS_H
#define RAFT_NODE_TICKETS_H

#include "base/clock.h"
#include "raft/core/types.h"

#include <pthread.h>

enum { TICKETS_PEERS_MAX = 4 * RAFT_MEMBERS_MAX };

/* The last tickets from a peer. Two new processes must echo each other's tickets before either one
 * counts. Those are kept apart, so that a clone's ticket cannot displace the original's. */
struct echoes {
    uint64_t admitted; /* from a frame that counted; 0: none */
    uint64_t refused;  /* from one that did not */
};

struct tickets {
    const struct clock *clock;
    uint64_t offset;         /* of serial numbers from the clock */
    _Atomic uint64_t newest; /* changes under lock */
    pthread_mutex_t lock;
    /* under lock */
    struct peer_echoes {
        uint64_t id; /* 0: free */
        uint64_t noted_ns;
        struct echoes echoes;
    } peers[TICKETS_PEERS_MAX];
};

/* `seed` must be random, so that the tickets of other processes are not valid for this one. */
void tickets_init(struct tickets *tickets, const struct clock *clock, uint64_t seed);
void tickets_deinit(struct tickets *tickets);
/* The serial number for a new stream. Never 0. */
uint64_t tickets_next_serial(struct tickets *tickets);
uint64_t tickets_current(struct tickets *tickets);
/* Stores a ticket from `peer`. Returns whether it has not been echoed so far. */
bool tickets_note(struct tickets *tickets, uint64_t peer, uint64_t ticket, bool is_admitted);
struct echoes tickets_echoes(struct tickets *tickets, uint64_t peer);

#endif
