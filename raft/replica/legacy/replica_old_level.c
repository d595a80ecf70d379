/* Finalizes a group whose stored level is below NODE_LEVEL_OLDEST_SERVED. Loop thread only.
 *
 * A leader of this version has no rules for such a level. So it appends a membership with a higher
 * level as its first change, and until then it accepts no command, confirms no read and does not
 * report itself as the leader. Every command that it proposes thus follows that membership in the log.
 *
 * The leader does not wait for members that are unreachable or run 0.4.0. It raises the level to
 * NODE_LEVEL_OLDEST_SERVED, which both versions read. A member that returns with an earlier version is
 * refused, as it would be at any level.
 *
 * The group then finalizes as soon as all members run this version. The log cannot record that
 * intent, because 0.4.0 must read it. Instead, each replica that has the intent repeats it to its peers.
 * If all these replicas stop at once, the group waits for `shardctl upgrade finish` like any other at its
 * level. A replica never infers the intent from an old level in its own log, which may be outdated. */
#include "raft/replica/replica_internal.h"

#include "base/mutant.h"
#include "proto/node_level.h"

bool replica__has_old_level(const struct replica *replica)
{
    return replica->status.membership.level < NODE_LEVEL_OLDEST_SERVED &&
           !MUTANT(leader_serves_at_old_level);
}

void replica__old_level_poll(struct replica *replica)
{
    if (!replica__has_old_level(replica)) {
        return;
    }
    raft_core_status(replica->core, &replica->status);
    if (replica__has_old_level(replica) && replica__may_change_members(replica)) {
        replica_finish_upgrade(replica);
        (void)replica__identify_members(replica);
        raft_core_status(replica->core, &replica->status);
    }
}

void replica__old_level_tick(struct replica *replica)
{
    const struct raft_membership *membership = &replica->status.membership;
    if (membership->level >= NODE_LEVEL_NEWEST || !atomic_load(&replica->finishes_upgrade)) {
        return;
    }
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct peer_seen *seen = replica__seen(replica, membership->members[i].id);
        if (seen != NULL && seen->reads >= NODE_LEVEL_V0_5 && !seen->empty) {
            const struct raft_message message = {
                .kind = RAFT_MSG_FINISH_UPGRADE, .to = seen->id, .term = replica->status.term};
            outbox_add(&replica->outbox, &message);
        }
    }
}

bool replica__old_level_receive(struct replica *replica, const struct raft_message *message)
{
    if (message->kind != RAFT_MSG_FINISH_UPGRADE) {
        return false;
    }
    if (raft_membership_find(&replica->status.membership, message->from) != NULL) {
        replica_finish_upgrade(replica);
    }
    return true;
}
