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
 * Deferring starts above 100 commits and read rounds per second, at the default tick. A batch is sent
 * once it exceeds 128 entries or 256 KiB, and every six ticks of the heartbeat interval, so that the
 * batches of all groups of a process share a bundle. A standby that lacks committed entries cannot win
 * an election, so failover waits for another follower's timer. */
#include "raft/core/core_internal.h"

enum { BATCH_TICKS = 6 };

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

static uint64_t *due_tick_of(struct core_progress *progress, enum raft_quorum_kind kind)
{
    return kind == RAFT_QUORUM_APPEND ? &progress->appends_due_tick : &progress->rounds_due_tick;
}

/* `number` is the index or the round that a quorum has answered. */
static void note_quorum(struct raft_core *core, enum raft_quorum_kind kind, uint64_t number)
{
    bool is_append = kind == RAFT_QUORUM_APPEND;
    bool has_asked_all = true;
    uint32_t late = 0;
    for (size_t i = 0; i < core->progress_count; i++) {
        struct core_progress *progress = &core->progress[i];
        bool has_answered = (is_append ? progress->match : progress->acked_round) >= number;
        *due_tick_of(progress, kind) = due_tick(core, has_answered);
        if (!has_answered && progress->voter && progress->id != core->options.id) {
            has_asked_all &= (is_append ? progress->next - 1 : progress->sent_round) >= number;
            late |= 1U << i;
        }
    }
    core->quorum_count++;
    core->chosen_standbys[kind] = has_asked_all ? late : core->chosen_standbys[kind];
}

void core__standby_committed(struct raft_core *core, uint64_t index)
{
    note_quorum(core, RAFT_QUORUM_APPEND, index);
}

void core__standby_confirmed(struct raft_core *core, uint64_t round)
{
    note_quorum(core, RAFT_QUORUM_ROUND, round);
}

uint32_t raft_core_take_standbys(struct raft_core *core, enum raft_quorum_kind kind)
{
    uint32_t chosen = core->chosen_standbys[kind];
    core->chosen_standbys[kind] = 0;
    return chosen;
}

bool raft_core_awaits_quorum(const struct raft_core *core, enum raft_quorum_kind kind)
{
    return kind == RAFT_QUORUM_APPEND ? core->commit < core->log.last.index
                                      : core->reads.confirmed < core->reads.round;
}

void raft_core_suggest_standbys(struct raft_core *core, enum raft_quorum_kind kind,
                                uint32_t standbys)
{
    uint32_t needed = 0;
    for (size_t i = 0; i < core->progress_count; i++) {
        const struct core_progress *progress = &core->progress[i];
        needed += progress->voter && (standbys >> i & 1) == 0 &&
                  (progress->id == core->options.id || progress->mode == RAFT_REPLICATE);
    }
    if (standbys == 0 || needed <= raft_membership_voter_count(core__members(core)) / 2) {
        return;
    }
    for (size_t i = 0; i < core->progress_count; i++) {
        *due_tick_of(&core->progress[i], kind) = due_tick(core, (standbys >> i & 1) == 0);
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
        core->tick < progress->reads_until_tick ||
        (core->heartbeat_elapsed % BATCH_TICKS == 0 && progress->appended_tick != core->tick)) {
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
