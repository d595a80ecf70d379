/* Standby followers: under load, the leader sends at once only to the followers that its last quorum
 * needed. Thread: the core's.
 *
 * A voter that had not answered when an entry was committed is a standby for appends, and gets them
 * in batches. One that had not answered when a read round was confirmed is a standby for rounds, and
 * skips them. The leader defers nothing:
 *   - after a whole tick without such a quorum, so a stalled follower costs at most two ticks;
 *   - in the first tick of each heartbeat interval, so the fastest followers form the next quorum.
 *
 * Only the time of sending changes. To the rest of Raft, a standby is a follower on a slower link.
 *
 * It also sends everything when a connection breaks, the members change or a transfer starts. A
 * follower that requests a read index gets its entries at once for an election timeout.
 *
 * Deferring starts above 100 commits and read rounds per second, at the default tick. A batch is
 * sent once it exceeds 128 entries or 256 KiB. A standby that lacks committed entries cannot win
 * an election, so failover waits for another follower's timer. */
#include "raft/core/core_internal.h"

void core__standby_recall(struct raft_core *core)
{
    for (size_t i = 0; i < core->progress_count; i++) {
        core->progress[i].appends_due_tick = 0;
        core->progress[i].rounds_due_tick = 0;
    }
}

void core__standby_measure_load(struct raft_core *core)
{
    /* With at most one quorum per tick, most messages would still be sent. */
    core->uses_standbys =
        core->options.standby_bytes_max > 0 && core->quorum_count > core->options.heartbeat_ticks;
    core->quorum_count = 0;
}

static uint64_t due_tick(const struct raft_core *core, bool has_answered)
{
    return has_answered ? 0 : core->tick + 2; /* the next tick may follow immediately */
}

void core__standby_committed(struct raft_core *core, uint64_t index)
{
    core->quorum_count++;
    for (size_t i = 0; i < core->progress_count; i++) {
        core->progress[i].appends_due_tick = due_tick(core, core->progress[i].match >= index);
    }
}

void core__standby_confirmed(struct raft_core *core, uint64_t round)
{
    core->quorum_count++;
    for (size_t i = 0; i < core->progress_count; i++) {
        core->progress[i].rounds_due_tick = due_tick(core, core->progress[i].acked_round >= round);
    }
}

/* A transfer waits for its target's log, and a promotion for the learner's. */
static bool may_defer(const struct raft_core *core, const struct core_progress *progress)
{
    return core->uses_standbys && core->heartbeat_elapsed > 0 && core->transfer_target == 0 &&
           progress->voter;
}

bool core__standby_skips_round(const struct raft_core *core, const struct core_progress *progress)
{
    return may_defer(core, progress) && core->tick < progress->rounds_due_tick;
}

bool core__standby_defers_append(const struct raft_core *core, const struct core_progress *progress)
{
    if (!may_defer(core, progress) || core->tick >= progress->appends_due_tick ||
        core->tick < progress->reads_until_tick) {
        return false;
    }
    const uint64_t bytes_max = core->options.standby_bytes_max;
    const struct raft_entry *entries;
    size_t count =
        core__log_slice(&core->log, progress->next, bytes_max, CORE_STANDBY_ENTRIES_MAX, &entries);
    return count > 0 && progress->next + count > core->log.last.index &&
           raft_entry_bytes(&entries[0]) <= bytes_max;
}

void raft_core_peer_reads(struct raft_core *core, uint64_t peer)
{
    struct core_progress *progress = core__progress_find(core, peer);
    if (progress != NULL) {
        progress->reads_until_tick = core->tick + core->options.election_ticks;
    }
}

bool raft_core_uses_standbys(const struct raft_core *core)
{
    return core->state == RAFT_LEADER && core->uses_standbys;
}
