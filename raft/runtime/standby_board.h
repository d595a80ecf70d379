/* Lets the groups that a process leads agree on their standbys (raft/core/standby.c).
 *
 * Their frames share bundles, so a follower's machine is spared a message only if it is the standby
 * of all of them. Each group posts the result of a quorum for which it asked all followers. The others
 * adopt that result, unless their followers are on other machines. A wrong choice costs only time,
 * until the next such quorum. */
#ifndef RAFT_RUNTIME_STANDBY_BOARD_H
#define RAFT_RUNTIME_STANDBY_BOARD_H

#include "raft/core/core.h"

/* One group's view of the process's board. Zeroed at first. */
struct standby_reader {
    uint64_t seen[RAFT_QUORUM_KIND_COUNT]; /* the number of the last post that it has handled */
};

/* Posts the group's newest choices, or adopts those of others. `members` are the core's. Any thread
 * that may use `core`. */
void standby_board_exchange(struct standby_reader *reader, struct raft_core *core,
                            const struct raft_membership *members);

#endif
