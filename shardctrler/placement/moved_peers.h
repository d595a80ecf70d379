/* Lets the controllers elect a leader after their machines' addresses have changed. Their membership
 * still has the old addresses, so each one tries those that its node has found (node/discovery.h).
 * An empty controller learns the same way which hosts may send it the log. */
#ifndef SHARDCTRLER_PLACEMENT_MOVED_PEERS_H
#define SHARDCTRLER_PLACEMENT_MOVED_PEERS_H

#include "base/threads/routine.h"
#include "shardctrler/placement/placement.h"

/* A group's voters, compared with the membership of one of its replicas. */
struct move_tally {
    uint32_t voters;
    uint32_t stayed; /* answer at their registered address */
    uint32_t moved;  /* answer only at another one */
    bool self_moved;
};

/* Whether that replica may count peers at addresses that its group has not registered.
 *
 * Such a peer may be a clone. If it formed a quorum with a replica that stayed, an absent voter could
 * later form another one with the original. So either no voter is absent, or the whole quorum has
 * moved. A quorum that stayed needs no help. */
bool moved_peers_may_count(struct move_tally tally);

/* gives *out, which stays as it is unless a node runs this controller. `options` must outlive it. */
int moved_peers_start(struct placement_options *options, struct routine **out) MUST_USE;

#endif
