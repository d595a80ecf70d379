/* Whether clients wait longer for this group than usual, so that a migration, a backup or a Raft snapshot
 * can slow down. It compares recent commands with earlier ones, because a slow disk alone is no sign
 * of overload. One owner at a time. */
#ifndef RAFT_REPLICA_STRAIN_H
#define RAFT_REPLICA_STRAIN_H

#include "base/clock.h"
#include "raft/replica/replica_types.h"

#define STRAIN_SPAN_NS (100 * NS_PER_MS) /* what is compared, at least */
#define STRAIN_REST_NS                                                                             \
    (3 * NS_PER_S) /* nobody has looked for so long: until then it was as usual */

/* All zero: nothing is known yet. */
struct strain {
    uint64_t looked_ns; /* 0: never */
    struct node_waits seen;
    uint64_t usual_ns; /* for a command; 0: not known */
    bool strained;     /* they wait half as long again as usual */
    bool slowed;       /* a quarter: a backup comes every day, and gives way sooner than a move */
};

/* With what node_waits says now. The answer stays the same for STRAIN_SPAN_NS, and for who read the clock before
 * the last one who looked. */
bool strain_look(struct strain *strain, struct node_waits waits, uint64_t now_ns);

#endif
