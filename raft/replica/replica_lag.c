/* Notices that a voter lags behind its group. Loop thread only.
 *
 * The replica takes the group's commit index as its goal, and takes the next goal when it has applied
 * that one. It is behind from the moment that a goal is overdue until it reaches one in time. So the
 * measure is time, which does not depend on the write rate, and a replica that stays slow does not
 * alternate between the two states. */
#include "raft/replica/replica_internal.h"

#define LAG_NS (5 * NS_PER_S)
/* A replica that has just started must not look healthy for long while it catches up. */
#define FIRST_LAG_NS NS_PER_S

uint64_t replica__group_commit(const struct replica *replica)
{
    uint64_t heard = replica->loss.committed.index;
    return heard > replica->status.commit ? heard : replica->status.commit;
}

void replica__lag_tick(struct replica *replica)
{
    const struct raft_status *status = &replica->status;
    struct apply_lag *lag = &replica->lag;
    uint64_t now_ns = clock_now_ns(replica->env.clock);
    if (status->leader == 0 || status->leader == status->id || !status->votes) {
        lag->is_behind = false;
        lag->due_ns = now_ns + LAG_NS;
        return;
    }
    bool is_overdue = now_ns > lag->due_ns;
    if (status->applied < lag->goal) {
        lag->is_behind = lag->is_behind || is_overdue;
        return;
    }
    lag->is_behind = is_overdue && lag->goal != 0; /* also if the loop itself has stalled */
    lag->due_ns = now_ns + (lag->goal == 0 ? FIRST_LAG_NS : LAG_NS);
    lag->goal = replica__group_commit(replica);
}
