/* Decides how long a user's similar turns are held, so that they start together.
 *
 * A message to a group, a Raft round and a two-phase commit cost much more than the keys in them.
 * Clients that get their replies together usually send more at once. If the first of them started
 * alone, the others would miss its round. So it waits for them, for a quarter of a round at most.
 *
 * Bulk turns, which share transactions, also wait for the bulk turns that are running.
 *
 * This file has no clock and does no I/O; held_turns.c drives it. */
#ifndef REDIS_DISPATCH_GATHERING_H
#define REDIS_DISPATCH_GATHERING_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/queue.h>

enum {
    GATHERING_OTHERS_MIN = 3, /* a turn never waits for fewer other clients */
    GATHERING_WAIT_NS_MAX = 5 * 1000 * 1000,
    /* Replaces that for bulk turns. An older one may be waiting for a group that is down. */
    GATHERING_BULK_WAIT_NS_MAX = 100 * 1000 * 1000,
};

struct gathered_turn {
    TAILQ_ENTRY(gathered_turn) link;
    uint64_t groups; /* placement.h */
    uint64_t started_ns;
};

struct gathering {
    bool is_bulk;
    uint64_t release_ns; /* when the caller must release the held turns; 0: there are none */
    TAILQ_HEAD(gathered_turns, gathered_turn) running; /* oldest first */
    size_t running_count;
    size_t expected_count; /* turns that have ended, and that no new turn has followed */
    uint64_t round_ns;     /* the duration of the shortest of those */
    uint64_t ended_ns;     /* of the last of those */
};

void gathering_init(struct gathering *gathering, bool is_bulk);
/* Notes a new turn, and returns whether the caller must hold it. May change release_ns. */
bool gathering_arrive(struct gathering *gathering, uint64_t groups, uint64_t now_ns);
void gathering_release(struct gathering *gathering);
/* Borrows `turn` until gathering_end. */
void gathering_begin(struct gathering *gathering, struct gathered_turn *turn);
/* May change release_ns. */
void gathering_end(struct gathering *gathering, struct gathered_turn *turn, uint64_t now_ns);

#endif
