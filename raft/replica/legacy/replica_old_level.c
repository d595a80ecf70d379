/* Raises a group whose stored level is below NODE_LEVEL_OLDEST_SERVED. Loop thread only.
 *
 * A leader of this version has no rules for such a level. So it appends a membership with a higher
 * level as its first change, and until then it accepts no command, confirms no read and does not
 * report itself as the leader. Every command that it proposes thus follows that membership in the log.
 *
 * The leader does not wait for members that are unreachable or run 0.4.0. It raises the level to
 * NODE_LEVEL_OLDEST_SERVED, which both versions read. A member that returns with an earlier version is
 * refused, as it would be at any level.
 *
 * The controllers finalize a cluster in which that has happened (shardctrler/legacy/finalizer.h). The log
 * cannot record the fact, because 0.4.0 must read it. Instead, each replica that knows it repeats it to its
 * peers. If all such replicas of the cluster stop at once, it waits for `shardctl upgrade finish` like any
 * other at its level. A replica never infers the fact from its own log, which may be outdated. */
#include "raft/replica/replica_internal.h"

#include "base/mutant.h"
#include "proto/node_level.h"

bool replica__has_old_level(const struct replica *replica)
{
    return replica->status.membership.level < NODE_LEVEL_OLDEST_SERVED &&
           !MUTANT(leader_serves_at_old_level);
}

bool replica_had_old_level(const struct replica *replica)
{
    return atomic_load(&replica->had_old_level);
}

void replica__old_level_poll(struct replica *replica)
{
    if (!replica__has_old_level(replica)) {
        return;
    }
    raft_core_status(replica->core, &replica->status);
    if (replica__has_old_level(replica) && replica__may_change_members(replica)) {
        atomic_store(&replica->had_old_level, true);
        (void)replica__identify_members(replica);
        raft_core_status(replica->core, &replica->status);
    }
}

void replica__old_level_tick(struct replica *replica)
{
    const struct raft_membership *membership = &replica->status.membership;
    if (membership->level >= NODE_LEVEL_NEWEST || !replica_had_old_level(replica)) {
        return;
    }
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct peer_seen *seen = replica__seen(replica, membership->members[i].id);
        if (seen != NULL && seen->reads >= NODE_LEVEL_V0_5 && !seen->empty) {
            const struct raft_message message = {
                .kind = RAFT_MSG_HAD_OLD_LEVEL, .to = seen->id, .term = replica->status.term};
            outbox_add(&replica->outbox, &message);
        }
    }
}

bool replica__old_level_receive(struct replica *replica, const struct raft_message *message)
{
    if (message->kind != RAFT_MSG_HAD_OLD_LEVEL) {
        return false;
    }
    if (raft_membership_find(&replica->status.membership, message->from) != NULL) {
        atomic_store(&replica->had_old_level, true);
    }
    return true;
}
