/* Handing leadership over (dissertation 3.10). Thread: the core's.
 *
 * The leader takes no new entries, brings the target up to date, and tells it to campaign at once;
 * voters let such a candidacy pass although they hear the leader. If nothing came of it within an
 * election timeout the leader goes on. TIMEOUT_NOW is sent again with each heartbeat meanwhile,
 * since it may be lost; a late one is harmless to safety, but may elect its receiver at any time,
 * so the lease stays given up for the term.
 *
 * A leader whose own disk has not answered for two election timeouts asks this of itself; and one whose
 * disk answers, but has kept everybody waiting for a good part of the last seconds.
 *
 * That part is half of the time, or a quarter if syncs take 50 ms or more. A slow disk causes at
 * most one transfer a minute, because the other disks may be no faster. */
#include "raft/core/core_internal.h"

#include "base/mutant.h"

/* The slow disk. What is committed is answered only once it is durable here, so a leader with the slowest disk
 * of the group makes all writes as slow. Each tick at which the others had committed what our disk was still
 * busy with adds 1 to a score, and GAIN if that write is long; each other one takes 1 off. So it rises while long
 * writes keep the group waiting for a quarter of the time, or short ones for half of it, which equal disks do not come
 * to by chance. */
enum {
    SLOW_GAIN = 3,
    SLOW_WRITE_PART = 6,        /* of an election timeout: a write that takes so long is long */
    SLOW_ELECTIONS = 10,        /* what the score must come to, in election timeouts */
    SLOW_AGAIN_ELECTIONS = 200, /* not before: perhaps no disk is better */
};

void core__transfer_clear(struct raft_core *core)
{
    core->transfer_target = 0;
    core->transfer_elapsed = 0;
    core->transfer_sent = false;
}

/* The voter that has the most of the log among those heard from. */
static const struct core_progress *best_voter(const struct raft_core *core)
{
    const struct core_progress *best = NULL;
    for (size_t i = 0; i < core->progress_count; i++) {
        const struct core_progress *progress = &core->progress[i];
        bool fit = progress->voter && progress->id != core->options.id && progress->heard &&
                   progress->silence_ticks < core->options.election_ticks;
        if (fit && (best == NULL || progress->match > best->match)) {
            best = progress;
        }
    }
    return best;
}

static void timeout_now_send(struct raft_core *core, uint64_t target)
{
    core->lease_forfeited = !MUTANT(lease_kept_on_transfer);
    core->transfer_sent = true;
    core__send(core, RAFT_MSG_TIMEOUT_NOW, target);
    TRACE(core, "transfer.timeout_now target=%llu", (unsigned long long)target);
}

int raft_core_transfer(struct raft_core *core, uint64_t target)
{
    if (core->state != RAFT_LEADER) {
        return ERR_NOT_LEADER;
    }
    if (target == 0) {
        const struct core_progress *best = best_voter(core);
        target = best == NULL ? 0 : best->id;
    }
    if (target == 0 || target == core->options.id || !core__is_voter(core, target)) {
        return ERR_TRANSFER_FAILED;
    }
    if (core->transfer_target == target) {
        return 0;
    }
    core->transfer_target = target;
    core->transfer_elapsed = 0;
    core->transfer_sent = false;
    TRACE(core, "transfer target=%llu", (unsigned long long)target);
    core__transfer_advance(core);
    return 0;
}

void core__transfer_advance(struct raft_core *core)
{
    if (core->transfer_target == 0 || core->transfer_sent) {
        return; /* again with the heartbeats, not with every answer */
    }
    const struct core_progress *target = core__progress_find(core, core->transfer_target);
    if (target != NULL && target->match == core->log.last.index) {
        timeout_now_send(core, target->id);
    }
}

/* A leader whose disk does not answer can commit only through the others, and soon not even that;
 * better one of them leads. Asked again only after a while: proposals are refused meanwhile. */
static void hand_over_when_stalled(struct raft_core *core)
{
    const struct core_writes *writes = &core->writes;
    uint64_t patience = 2 * (uint64_t)core->options.election_ticks;
    bool stalled = writes->count > 0 && core->tick - writes->items[writes->head].tick >= patience;
    bool asked_lately = core->stall_tick != 0 && core->tick - core->stall_tick < 2 * patience;
    if (!stalled || asked_lately || core->transfer_target != 0) {
        return;
    }
    core->stall_tick = core->tick;
    core->disk_handovers++;
    int error = raft_core_transfer(core, 0);
    TRACE(core, "disk.stalled seq=%llu to=%llu",
          (unsigned long long)writes->items[writes->head].seq,
          error == 0 ? (unsigned long long)core->transfer_target : 0ULL);
}

/* What this tick adds to the score; 0: nobody waits for our disk. */
static uint32_t slow_gain(const struct raft_core *core)
{
    const struct core_writes *writes = &core->writes;
    if (writes->count == 0 || core->commit <= core->log.durable) {
        return 0;
    }
    uint64_t ticks = core->tick - writes->items[writes->head].tick;
    return ticks >= core->options.election_ticks / SLOW_WRITE_PART ? SLOW_GAIN : 1;
}

static void hand_over_when_slow(struct raft_core *core)
{
    const uint64_t timeout = core->options.election_ticks;
    if (core->slow_term != core->term) {
        core->slow_term = core->term;
        core->slow_score = 0;
    }
    uint32_t gain = slow_gain(core);
    if (gain > 0) {
        core->slow_score += gain;
    } else if (core->slow_score > 0) {
        core->slow_score--;
    }
    bool asked_lately =
        core->slow_tick != 0 && core->tick - core->slow_tick < SLOW_AGAIN_ELECTIONS * timeout;
    if (core->slow_score < SLOW_ELECTIONS * timeout || asked_lately || core->transfer_target != 0) {
        return;
    }
    core->slow_score = 0;
    core->slow_tick = core->tick;
    core->disk_handovers++;
    int error = raft_core_transfer(core, 0);
    TRACE(core, "disk.slow to=%llu", error == 0 ? (unsigned long long)core->transfer_target : 0ULL);
}

void core__transfer_tick(struct raft_core *core)
{
    hand_over_when_stalled(core);
    hand_over_when_slow(core);
    if (core->transfer_target == 0) {
        return;
    }
    const struct core_progress *target = core__progress_find(core, core->transfer_target);
    core->transfer_elapsed++;
    if (target == NULL || !target->voter ||
        core->transfer_elapsed >= core->options.election_ticks) {
        TRACE(core, "transfer.abandoned target=%llu", (unsigned long long)core->transfer_target);
        core__transfer_clear(core);
        return;
    }
    bool due = core->heartbeat_elapsed + 1 >= core->options.heartbeat_ticks;
    if (due && target->match == core->log.last.index) {
        timeout_now_send(core, target->id);
    }
}

/* A leader that is no member any more: the best follower need not wait for a timeout. */
void core__hand_off(struct raft_core *core)
{
    const struct core_progress *best = best_voter(core);
    TRACE(core, "removed.steps_down to=%llu", best == NULL ? 0ULL : (unsigned long long)best->id);
    if (best != NULL) {
        timeout_now_send(core, best->id);
    }
    core__become_follower(core, core->term, 0);
}

void core__on_timeout_now(struct raft_core *core, const struct raft_message *message)
{
    TRACE(core, "timeout_now from=%llu", (unsigned long long)message->from);
    core__campaign(core, true);
}
