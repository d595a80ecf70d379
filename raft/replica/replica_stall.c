/* Detects an apply worker that makes no progress, and moves leadership away from it. Heartbeats do not
 * depend on that worker, so no election would replace such a leader. Loop thread.
 *
 * The measure is the time since the worker last finished a batch or a job, not its backlog.
 *
 *   slow      The replica says so in its frames, and for a while after it recovers.
 *   stalled   It avoids elections. A leader hands over to a voter that is not slow.
 *
 * A replica is slow well before it is stalled. So when one entry delays all replicas, the leader
 * finds no better voter and stays.
 *
 * A replica that clients cannot reach *yields*: it gives up leadership as a stalled one does.
 *
 * A replica is slow after 3 election timeouts, and until 20 after it recovers. It is stalled
 * after 8. A stalled leader chooses the most up-to-date voter, and steps down if the transfer
 * fails. Waiting writes then get LEADER_LOST, and waiting reads NOT_LEADER. Requests that the
 * worker holds get no reply, and the client library retries them elsewhere after 1.5 to 6 s.
 *
 * A stalled replica still votes and stores entries. It refuses transfers, and skips three
 * election timeouts before it campaigns. It must campaign eventually, because it may have the
 * only complete log. It then replicates that log and hands over.
 *
 * Small batches run on an RPC thread, unless they were recently slow. If the only RPC thread
 * gets stuck there, the replica falls silent, and an ordinary election replaces it. */
#include "raft/replica/replica_internal.h"

#include "base/log.h"
#include "base/metrics.h"

#include <inttypes.h>

METRIC(raft_apply_stall_count, COUNTER, "times that the apply loop stopped making progress")

/* In election timeouts. */
enum { SLOW_AFTER = 3, STALLED_AFTER = 8, SLOW_REMEMBERED_FOR = 20 };

/* The reachable voter with the longest log among those that are not slow; 0: none. */
static uint64_t choose_successor(const struct replica *replica)
{
    struct raft_progress followers[RAFT_MEMBERS_MAX];
    size_t count = raft_core_progress(replica->core, followers);
    const struct raft_progress *best = NULL;
    for (size_t i = 0; i < count; i++) {
        const struct raft_progress *follower = &followers[i];
        const struct raft_member *member =
            raft_membership_find(&replica->status.membership, follower->id);
        const struct peer_seen *seen = replica__seen(replica, follower->id);
        bool eligible = follower->active && member != NULL && member->role == RAFT_VOTER &&
                        seen != NULL && !seen->apply_slow;
        if (eligible && (best == NULL || follower->match > best->match)) {
            best = follower;
        }
    }
    return best == NULL ? 0 : best->id;
}

static void hand_over(struct replica *replica)
{
    struct raft_status status;
    raft_core_status(replica->core, &status);
    uint64_t successor = choose_successor(replica);
    if (successor == 0 || status.transfer_pending) {
        return;
    }
    if (replica->stall.transfer_term == status.term) {
        /* The transfer failed. It may depend on the very thread that is stuck. */
        raft_core_step_down(replica->core);
    } else if (raft_core_transfer(replica->core, successor) == 0) {
        replica->stall.transfer_term = status.term;
        log_event(LOG_WARN, "apply.handover", "group=%" PRIu64 " replica=%" PRIu64 " to=%" PRIu64,
                  replica->options.group_id, replica->options.replica_id, successor);
    }
}

/* Lets clients retry at the new leader. Requests that the worker already holds are out of reach. */
static void release_clients(struct replica *replica)
{
    replica__waiters_fail(replica__waiters_take(replica, UINT64_MAX), ERR_LEADER_LOST);
    struct read_group *group = replica__reads_take(replica, UINT64_MAX);
    while (group != NULL) {
        struct read_group *next = group->next;
        replica__read_group_serve(group, ERR_NOT_LEADER);
        group = next;
    }
}

static void set_stalled(struct replica *replica, bool is_stalled)
{
    replica->stall.is_stalled = is_stalled;
    metric_add(&raft_apply_stall_count, is_stalled ? 1 : 0);
    log_event(is_stalled ? LOG_WARN : LOG_INFO, is_stalled ? "apply.stalled" : "apply.resumed",
              "group=%" PRIu64 " replica=%" PRIu64 " applied=%" PRIu64 " commit=%" PRIu64,
              replica->options.group_id, replica->options.replica_id, replica->status.applied,
              replica->commit);
}

void replica_yield_leadership(struct replica *replica, uint64_t ticks)
{
    replica->stall.yields_until_tick = replica->tick_count + ticks;
}

void replica__stall_tick(struct replica *replica)
{
    struct apply_stall *stall = &replica->stall;
    const uint64_t timeout_ticks = replica->options.election_ticks;
    uint64_t progress = atomic_load_explicit(&stall->progress, memory_order_relaxed);
    bool is_waiting = stall->job_count > 0 && progress == stall->progress_seen;
    stall->progress_seen = progress;
    stall->waited_ticks = is_waiting ? stall->waited_ticks + 1 : 0;

    if (stall->waited_ticks >= SLOW_AFTER * timeout_ticks) {
        stall->slow_until_tick = replica->tick_count + SLOW_REMEMBERED_FOR * timeout_ticks;
    }
    bool yields = replica->tick_count < stall->yields_until_tick;
    replica->sender.apply_slow = yields || replica->tick_count < stall->slow_until_tick;

    bool is_stalled = stall->waited_ticks >= STALLED_AFTER * timeout_ticks;
    if (is_stalled != stall->is_stalled) {
        set_stalled(replica, is_stalled);
    }
    raft_core_avoid_leadership(replica->core, is_stalled || yields);
    if (!is_stalled && !yields) {
        stall->transfer_term = 0;
    } else if (raft_core_leads(replica->core)) {
        hand_over(replica);
    } else if (is_stalled) {
        release_clients(replica);
    }
}
