/* Detects that this replica has lost entries, as it does when its disk is reverted to a snapshot. Loop
 * thread only.
 *
 * A committed entry never leaves a log, except into a snapshot. Each replica therefore remembers the
 * newest committed entry that each peer has stored, from the peer's frames and acknowledgments, and
 * repeats it in every frame to that peer. A receiver whose log ends earlier has lost entries:
 *
 *   sound --a peer knows of more--> lost --has stored a commit of the current leader--> sound
 *
 * While it is lost, its frames carry a loss ID, so the leader forgets its acknowledgments and sends it
 * the entries or a snapshot again. It does not know what else it has promised, so it takes no part in
 * elections, with one exception: if it hears from all voters, it supports the most up-to-date log among
 * them, because no disk has a better one.
 *
 * A leader that is reverted with its memory continues in its term. It may append other entries at the
 * positions of the lost ones, so it compares the evidence with its commit index instead. A peer that
 * has more entries of that term than the leader is evidence too. Without evidence, the driver notices
 * that the connections are gone, and calls replica_abandon_term. If such entries survive all that, as
 * when the leader restarts first, their checksums show that the logs *fork* (raft_entry_checksum).
 *
 * Peers forget this evidence when they restart. So in addition, no replica supports a candidate that
 * lacks an entry which any peer reports as committed. With intact disks, no such candidate could win.
 * A restarted peer may not know that its last entries are committed. So until a replica has known a
 * leader, it waits for every voter's report, and lets the most up-to-date log win. Both waits are
 * bounded, because a voter may be down or unable to win. A replica that was isolated knows as little
 * as one that was down, so the waits start again when it hears a peer.
 *
 * If such a candidate has won nevertheless, a replica that has the missing entries ignores it, and
 * keeps them for the operator.
 *
 * A replica that is reverted to when it was the only voter may commit entries before it hears a peer.
 * Once a peer reports a commit that it lacks, it is *split*: it keeps its data for the operator, ignores
 * all messages, and reports an empty log. Only an empty disk or a forced recovery ends that.
 *
 * Further rules:
 *   - A lost replica ignores the commit index in heartbeats, because its log may have other
 *     entries there. The files of storage/loss_marker.h keep its state across a restart.
 *   - An entry's checksum covers its first 64 bytes, which include its time in microseconds, or
 *     a whole membership. Appends and snapshots carry one, and a difference is a conflict.
 *     Frames carry those of the last and the committed entry. A restarted replica discards a
 *     conflicting entry before it campaigns, if the peer's is committed or if it led that term
 *     itself.
 *   - Each wait lasts ten election timeouts; the second counts from that voter's first report. A
 *     refused connection shortens neither, because the voter may be starting. A replica counts
 *     as isolated after four election timeouts without a frame.
 *   - Peers ignore the positions of a sender that has committed past their committed membership
 *     without having it. */
#include "raft/replica/replica_internal.h"

#include "base/log.h"
#include "base/mutant.h"
#include "proto/messages/messages.h"
#include "raft/replica/storage/loss_marker.h"

#include <inttypes.h>
#include <stdlib.h>

/* In election timeouts. */
enum {
    WAIT_ELECTIONS = 10,    /* how long a started replica waits for a voter */
    ISOLATED_ELECTIONS = 4, /* a failover is never silent for this long */
};

/* The lost position of a split replica, also in its marker. No log reaches it. */
static const struct raft_position LOST_BY_SPLIT = {UINT64_MAX, UINT64_MAX};

static void advance(struct raft_position *position, struct raft_position to)
{
    if (raft_position_before(*position, to)) {
        *position = to;
    }
}

/* Zero if the entry is no longer in the log. */
static struct raft_position position_at(const struct replica *replica, uint64_t index)
{
    uint64_t term = raft_core_term_at(replica->core, index);
    return (struct raft_position){.index = term != 0 ? index : 0, .term = term};
}

static struct raft_position committed_up_to(const struct replica *replica, uint64_t index)
{
    return position_at(replica, index < replica->status.commit ? index : replica->status.commit);
}

/* The clock makes the IDs differ when a machine resumes twice from one snapshot of its memory. */
static uint64_t new_loss_id(struct replica *replica)
{
    return (rng_next(&replica->rng) + 2 * clock_now_ns(replica->env.clock)) | 1;
}

int replica__loss_recover(struct replica *replica)
{
    int error = loss_marker_load(replica->env.vfs, replica->dir, LOSS_MARKER_LOST,
                                 &replica->identity, &replica->loss.lost);
    if (error == 0 && !MUTANT(loss_forgotten_at_restart)) {
        replica->loss.id = new_loss_id(replica);
        replica->persist.has_loss_marker = true;
        replica->loss.is_split = raft_position_equal(replica->loss.lost, LOST_BY_SPLIT);
    }
    if (error == 0 || error == ERR_NOT_FOUND) {
        struct raft_position led;
        error = loss_marker_load(replica->env.vfs, replica->dir, LOSS_MARKER_LED,
                                 &replica->identity, &led);
        replica->loss.led_before_start = led.term;
    }
    return error == 0 || error == ERR_NOT_FOUND ? replica__only_voter_recover(replica) : error;
}

struct marker_job {
    struct replica_job base;
    const char *name;
    struct identity identity;
    struct raft_position position;
};

/* The vfs logs a failure. It must not stop a leader whose disk is full. */
static void marker_run(struct replica_job *base)
{
    const struct marker_job *job = (const struct marker_job *)base;
    const struct replica *replica = base->replica;
    int error =
        loss_marker_store(replica->env.vfs, replica->dir, job->name, &job->identity, job->position);
    (void)error;
}

static void marker_done(struct replica_job *job)
{
    (void)job;
}

static void marker_release(struct replica_job *job)
{
    free(job);
}

void replica__store_marker(struct replica *replica, const char *name, struct raft_position position)
{
    static const struct replica_job_ops ops = {
        .run = marker_run, .done = marker_done, .release = marker_release};
    struct marker_job *job = mem_alloc(sizeof(*job));
    replica__job_init(&job->base, replica, REPLICA_BACKGROUND, name, &ops);
    job->name = name;
    job->identity = replica->identity;
    job->position = position;
    replica__submit(replica, &job->base);
}

void replica__loss_note_role(struct replica *replica)
{
    struct entry_loss *loss = &replica->loss;
    const struct raft_status *status = &replica->status;
    if (status->leader != 0) {
        loss->has_known_leader = true;
        loss->has_ever_known_leader = true;
    }
    if (status->state == RAFT_LEADER && loss->led_term != status->term) {
        loss->led_term = status->term;
        replica__store_marker(replica, LOSS_MARKER_LED, status->last);
    }
}

/* ---- evidence ---- */

/* `acknowledged` is known only to a leader, and only for the disk that the membership names. */
static void note_acknowledged(struct replica *replica, struct peer_seen *seen,
                              uint64_t acknowledged)
{
    const struct raft_member *member = raft_membership_find(&replica->status.membership, seen->id);
    if (member != NULL && member->incarnation == seen->incarnation) {
        advance(&seen->stored, committed_up_to(replica, acknowledged));
    }
}

void replica__loss_stamp(struct replica *replica)
{
    struct outbox_sender *sender = &replica->sender;
    struct raft_progress progress[RAFT_MEMBERS_MAX];
    size_t progress_count = raft_core_progress(replica->core, progress);
    sender->committed = committed_up_to(replica, replica->status.durable);
    sender->committed_checksum = raft_core_checksum_at(replica->core, sender->committed.index);
    replica__only_voter_stamp(replica);
    sender->last = replica->status.last;
    /* An append may have replaced that entry since the last poll. */
    bool has_last = raft_core_term_at(replica->core, sender->last.index) == sender->last.term;
    sender->last_checksum = has_last ? raft_core_checksum_at(replica->core, sender->last.index) : 0;
    sender->loss_id = replica->loss.id;
    if (replica->loss.is_split) {
        sender->committed = sender->last = (struct raft_position){0};
        sender->committed_checksum = sender->last_checksum = 0;
        sender->peer_count = 0; /* its evidence about peers is from its fork too */
    }
    for (uint32_t i = 0; i < replica->seen_count; i++) {
        struct peer_seen *seen = &replica->seen[i];
        for (size_t k = 0; k < progress_count; k++) {
            if (progress[k].id == seen->id) {
                note_acknowledged(replica, seen, progress[k].match);
            }
        }
        for (uint32_t k = 0; k < sender->peer_count; k++) {
            struct outbox_peer *peer = &sender->peers[k];
            if (peer->id == seen->id && peer->incarnation == seen->incarnation) {
                peer->stored = seen->stored;
            }
        }
    }
}

static struct raft_position stored_here(const struct replica *replica,
                                        const struct msg_frame *frame)
{
    bool is_meant = frame->to_incarnation == replica->identity.incarnation;
    return is_meant ? (struct raft_position){frame->to_stored_index, frame->to_stored_term}
                    : (struct raft_position){0};
}

static bool lacks(const struct replica *replica, struct raft_position position)
{
    /* The leader may learn of an installed snapshot before the loop does. */
    if (!raft_position_before(replica->status.last, position) || replica->install_pending) {
        return false;
    }
    struct raft_status now; /* replica->status is that of the last poll */
    raft_core_status(replica->core, &now);
    return raft_position_before(now.last, position);
}

/* Until its term ends, a leader is the first to know which entries of that term are committed. */
static bool forgot_own_commit(const struct replica *replica, struct raft_position stored)
{
    uint64_t term = replica->loss.led_term;
    if (term == 0 || stored.term < term || stored.index <= replica->status.commit) {
        return false;
    }
    struct raft_status now;
    raft_core_status(replica->core, &now);
    return now.term == term && stored.index > now.commit;
}

/* Until its term ends, a leader has every entry of that term, whether committed or not, unless it
 * has discarded it. */
static bool forgot_own_entry(const struct replica *replica, struct raft_position peer_last)
{
    uint64_t term = replica->loss.led_term;
    if (term == 0 || peer_last.term != term ||
        !raft_position_before(replica->loss.abandoned, peer_last) || !lacks(replica, peer_last)) {
        return false;
    }
    struct raft_status now;
    raft_core_status(replica->core, &now);
    return now.term == term;
}

static void note_discarded(struct replica *replica)
{
    raft_core_status(replica->core, &replica->status);
    /* By the next poll, the lost entries may be back at the positions that the proposals await. */
    replica__waiters_fail_lost(replica);
}

static void discard_uncommitted(struct replica *replica)
{
    raft_core_discard_uncommitted(replica->core);
    note_discarded(replica);
}

/* A forked log that was read from disk must not win an election; later, appends find a fork. It yields
 * to a committed entry. The former leader of a term yields to any entry of that term, because it has
 * sent that entry before it was reverted. Returns the entry that this replica lacks, or zero. */
static struct raft_position discard_fork(struct replica *replica, const struct msg_frame *frame)
{
    const struct raft_position committed = {frame->committed_index, frame->committed_term};
    const struct raft_position last = {frame->last_index, frame->last_term};
    if (replica->loss.has_ever_known_leader) {
        return (struct raft_position){0};
    }
    bool has_led = last.term == replica->loss.led_before_start &&
                   last.term == replica->status.term && !MUTANT(former_leader_keeps_its_fork);
    bool at_last = has_led && raft_core_discard_fork(replica->core, last, frame->last_checksum);
    bool at_commit = raft_core_discard_fork(replica->core, committed, frame->committed_checksum);
    if (at_last || at_commit) {
        note_discarded(replica);
    }
    return at_last ? last : at_commit ? committed : (struct raft_position){0};
}

static void note_loss(struct replica *replica, struct raft_position lost, uint64_t peer)
{
    struct entry_loss *loss = &replica->loss;
    if (loss->id == 0) {
        log_event(LOG_WARN, "replica.lost_entries",
                  "group=%" PRIu64 " replica=%" PRIu64 " last=%" PRIu64 " had=%" PRIu64
                  " reported_by=%" PRIu64,
                  replica->options.group_id, replica->options.replica_id,
                  replica->status.last.index, lost.index, peer);
        raft_core_step_down(replica->core);
    }
    if (loss->id == 0 || raft_position_before(loss->lost, lost)) {
        loss->id = new_loss_id(replica);
        loss->lost = lost;
        replica__identity_changed(replica);
    }
}

static void restart_waits(struct replica *replica)
{
    replica->loss.joined_tick = replica->tick_count;
    replica->loss.has_known_leader = false;
}

bool replica_abandon_term(struct replica *replica)
{
    uint64_t last = replica->status.last.index;
    if (replica->loss.led_term != replica->status.term) {
        return false;
    }
    replica->loss.abandoned = replica->status.last;
    discard_uncommitted(replica);
    restart_waits(replica);
    log_event(LOG_INFO, "replica.term_abandoned",
              "group=%" PRIu64 " replica=%" PRIu64 " term=%" PRIu64 " discarded=%" PRIu64,
              replica->options.group_id, replica->options.replica_id, replica->status.term,
              last - replica->status.last.index);
    return replica->status.last.index < last;
}

static void note_contact(struct replica *replica, struct peer_seen *seen)
{
    struct entry_loss *loss = &replica->loss;
    uint64_t silent_ticks = replica->tick_count - loss->heard_tick;
    if (silent_ticks >= ISOLATED_ELECTIONS * (uint64_t)replica->options.election_ticks) {
        restart_waits(replica);
    }
    loss->heard_tick = replica->tick_count;
    if (seen->first_tick < loss->joined_tick) {
        seen->first_tick = replica->tick_count;
    }
}

/* Whether the sender's group has had this disk as a member. Their instance IDs may differ: a disk of 0.1.0
 * has none, or draws its own after the revert. Only a forced recovery leaves a group on purpose. */
static bool is_own_group(const struct replica *replica, const struct msg_frame *frame)
{
    return frame->foundation == replica->identity.foundation ||
           (frame->to_incarnation == replica->identity.incarnation &&
            replica->status.membership.former == 0 && !replica__is_empty(replica));
}

void replica__loss_check_split(struct replica *replica, const struct msg_frame *frame)
{
    if (replica->loss.is_split || !is_own_group(replica, frame) ||
        !replica__only_voter_lacks_commit(replica, frame)) {
        return;
    }
    log_event(LOG_ERROR, "replica.split",
              "group=%" PRIu64 " replica=%" PRIu64 " commit=%" PRIu64 " lacks=%" PRIu64
              " reported_by=%" PRIu64,
              replica->options.group_id, replica->options.replica_id, replica->status.commit,
              frame->committed_index, frame->from);
    raft_core_retire(replica->core);
    replica->loss.is_split = true;
    replica->loss.id = new_loss_id(replica);
    replica->loss.lost = LOST_BY_SPLIT;
    replica__identity_changed(replica);
}

/* Withdraws what a split peer has reported before it noticed. */
static void forget_split_peer(struct replica *replica, struct peer_seen *seen)
{
    struct entry_loss *loss = &replica->loss;
    seen->stored = loss->committed = (struct raft_position){0};
    for (uint32_t i = 0; i < replica->seen_count; i++) {
        advance(&loss->committed, replica->seen[i].stored);
    }
    if (loss->diverged_leader == seen->id) {
        loss->diverged_term = loss->diverged_leader = 0;
    }
}

static void note_peer_loss(struct replica *replica, const struct msg_frame *frame,
                           struct peer_seen *seen)
{
    bool is_new_loss =
        frame->loss_id != 0 && frame->loss_id != seen->loss_id && !MUTANT(match_survives_disk_loss);
    if (is_new_loss && !MUTANT(match_survives_revert)) {
        raft_core_peer_lost_entries(replica->core, frame->from);
    }
    seen->loss_id = frame->loss_id;
}

void replica__loss_receive(struct replica *replica, const struct msg_frame *frame,
                           struct peer_seen *seen)
{
    struct entry_loss *loss = &replica->loss;
    const struct raft_position committed = {frame->committed_index, frame->committed_term};
    if (frame->foundation == 0 && replica->identity.foundation != 0) {
        note_peer_loss(replica, frame, seen);
        return; /* nothing shows that its positions are of this log */
    }
    if (!is_own_group(replica, frame) || loss->is_split) {
        return;
    }
    note_contact(replica, seen);
    if (replica__skipped_membership(replica, frame)) {
        return; /* its positions are not of this log */
    }
    if (frame->loss_id != 0 && frame->last_index == 0 && frame->members_index != 0) {
        forget_split_peer(replica, seen);
    }
    seen->last = (struct raft_position){frame->last_index, frame->last_term};
    advance(&seen->stored, committed);
    advance(&loss->committed, committed);
    note_peer_loss(replica, frame, seen);
    struct raft_position stored = stored_here(replica, frame);
    if (forgot_own_entry(replica, seen->last)) {
        advance(&stored, seen->last);
    }
    if (forgot_own_commit(replica, stored)) {
        discard_uncommitted(replica);
    }
    advance(&stored, discard_fork(replica, frame));
    if (lacks(replica, stored)) {
        note_loss(replica, stored, frame->from);
    }
    /* A leader's log has all committed entries. One of its own term marks where they end. */
    if (loss->id != 0 && frame->from == replica->status.leader &&
        committed.term == replica->status.term && loss->goal.term < committed.term) {
        loss->goal = committed;
    }
}

void replica__loss_tick(struct replica *replica)
{
    struct entry_loss *loss = &replica->loss;
    const struct raft_status *status = &replica->status;
    if (loss->id == 0) {
        return;
    }
    struct raft_position durable = position_at(replica, status->durable);
    bool has_goal = status->leader == status->id
                        ? replica->sender.committed.term == status->term
                        : loss->goal.term != 0 && !raft_position_before(durable, loss->goal);
    if (has_goal && !raft_position_before(durable, loss->lost)) {
        log_event(LOG_INFO, "replica.entries_restored",
                  "group=%" PRIu64 " replica=%" PRIu64 " last=%" PRIu64, replica->options.group_id,
                  replica->options.replica_id, status->last.index);
        loss->id = 0;
        loss->goal = (struct raft_position){0};
        replica__identity_changed(replica);
    }
}

/* ---- elections ---- */

static bool is_other_voter(const struct replica *replica, const struct raft_member *member)
{
    return member->role == RAFT_VOTER && member->id != replica->options.replica_id;
}

static bool is_best_log(const struct replica *replica, struct raft_position last)
{
    const struct raft_membership *membership = &replica->status.membership;
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct peer_seen *seen = replica__seen(replica, membership->members[i].id);
        if (is_other_voter(replica, &membership->members[i]) &&
            (!replica__is_there(replica, seen) || raft_position_before(last, seen->last))) {
            return false;
        }
    }
    return !raft_position_before(last, replica->loss.lost);
}

/* Whether this replica may help to elect a log that ends at `last`. */
static bool may_support(const struct replica *replica, struct raft_position last)
{
    return (!raft_position_before(last, replica->loss.committed) || MUTANT(vote_behind_a_commit)) &&
           (replica->loss.id == 0 || is_best_log(replica, last) || MUTANT(reverted_replica_votes));
}

/* Whether `voter` has, or may still report, a log that is more up to date than `last`. A failed
 * connection does not shorten the wait: a voter that is still starting refuses connections too. */
static bool awaits_voter(const struct replica *replica, uint64_t voter, struct raft_position last)
{
    const struct peer_seen *seen = replica__seen(replica, voter);
    uint64_t wait_ticks = WAIT_ELECTIONS * (uint64_t)replica->options.election_ticks;
    if (seen == NULL || seen->first_tick < replica->loss.joined_tick) {
        return replica->tick_count - replica->loss.joined_tick < wait_ticks;
    }
    return raft_position_before(last, seen->last) &&
           replica->tick_count - seen->first_tick < wait_ticks;
}

/* Whether it is too early after the start or an isolation to elect a log that ends at `last` together
 * with the sender of `frame`. A sender that reports no log is of a new group. */
static bool awaits_better_log(const struct replica *replica, const struct msg_frame *frame,
                              struct raft_position last)
{
    const struct raft_membership *membership = &replica->status.membership;
    if (replica->loss.has_known_leader || frame->last_index == 0) {
        return false;
    }
    for (uint32_t i = 0; i < membership->count; i++) {
        if (is_other_voter(replica, &membership->members[i]) &&
            awaits_voter(replica, membership->members[i].id, last)) {
            return true;
        }
    }
    return false;
}

static bool may_answer_candidate(const struct replica *replica, const struct msg_frame *frame,
                                 const struct raft_message *request)
{
    if (raft_position_before(request->position, replica->status.last)) {
        return true; /* the core refuses it */
    }
    return may_support(replica, request->position) &&
           (request->leader_transfer || !awaits_better_log(replica, frame, request->position));
}

/* ---- replication ---- */

/* Whether a leader of `term` has an entry that must not replace this replica's: because that one is
 * committed, or because the same leader has sent it before it was reverted. */
static bool contradicts_entry(const struct replica *replica, uint64_t term,
                              struct raft_position theirs, uint32_t checksum)
{
    bool is_committed = theirs.index <= replica->status.commit;
    uint64_t own_term = raft_core_term_at(replica->core, theirs.index);
    if (own_term != theirs.term) {
        return own_term != 0 && is_committed;
    }
    return (is_committed || theirs.term == term) &&
           raft_core_forks_at(replica->core, theirs, checksum);
}

/* The core skips the part of an append that is committed here without comparing it. */
static bool contradicts_log(const struct replica *replica, const struct raft_message *append)
{
    if (append->term < replica->status.term) {
        return false;
    }
    bool contradicts = contradicts_entry(replica, append->term, append->position, append->checksum);
    for (size_t i = 0; i < append->entry_count && !contradicts &&
                       append->entries[i].position.index <= replica->status.last.index;
         i++) {
        contradicts = contradicts_entry(replica, append->term, append->entries[i].position,
                                        raft_entry_checksum(&append->entries[i]));
    }
    return contradicts;
}

/* A follower answers an append below its commit index with its last committed entry. */
static bool accepts_another_log(const struct replica *replica, const struct raft_message *reply)
{
    const struct raft_status *status = &replica->status;
    if (reply->reject || reply->term != status->term || reply->position.term == status->term) {
        return false;
    }
    uint64_t term = raft_core_term_at(replica->core, reply->position.index);
    return term != 0 ? term != reply->position.term : reply->position.index > status->last.index;
}

static void note_divergence(struct replica *replica, const struct raft_message *append)
{
    replica->loss.diverged_term = append->term;
    replica->loss.diverged_leader = append->from;
    log_event(LOG_ERROR, "replica.diverged",
              "group=%" PRIu64 " replica=%" PRIu64 " commit=%" PRIu64 " leader=%" PRIu64
              " term=%" PRIu64,
              replica->options.group_id, replica->options.replica_id, replica->status.commit,
              append->from, append->term);
}

bool replica__loss_admits(struct replica *replica, const struct msg_frame *frame,
                          struct raft_message *message)
{
    const struct entry_loss *loss = &replica->loss;
    if (MUTANT(wiped_replica_campaigns)) {
        return true; /* these checks would hide that mutant */
    }
    if (loss->is_split || replica__skipped_membership(replica, frame) ||
        (message->term == loss->diverged_term && message->from == loss->diverged_leader)) {
        return false;
    }
    switch (message->kind) {
    case RAFT_MSG_PREVOTE:
    case RAFT_MSG_VOTE:
        return may_answer_candidate(replica, frame, message);
    case RAFT_MSG_PREVOTE_REPLY:
    case RAFT_MSG_VOTE_REPLY:
        return message->reject || (may_support(replica, replica->status.last) &&
                                   !awaits_better_log(replica, frame, replica->status.last));
    case RAFT_MSG_TIMEOUT_NOW:
        return loss->id == 0;
    case RAFT_MSG_APPEND:
        if (contradicts_log(replica, message) && !MUTANT(diverged_replica_follows)) {
            note_divergence(replica, message);
            return false;
        }
        return true;
    case RAFT_MSG_HEARTBEAT:
        /* The index refers to the acknowledged log. A reverted one may have other entries there. */
        if (loss->id != 0 ||
            (message->commit == frame->to_stored_index &&
             raft_core_term_at(replica->core, message->commit) != frame->to_stored_term)) {
            message->commit = MUTANT(reverted_log_committed) ? message->commit : 0;
        }
        return true;
    case RAFT_MSG_APPEND_REPLY:
        /* A probe from the end of the log lets the follower find the contradiction. */
        if (frame->last_index != 0 && accepts_another_log(replica, message)) {
            raft_core_peer_lost_entries(replica->core, message->from);
        }
        return true;
    case RAFT_MSG_HEARTBEAT_REPLY:
    case RAFT_MSG_SNAPSHOT:
    case RAFT_MSG_SNAPSHOT_REPLY:
    case RAFT_MSG_READ_INDEX:
    case RAFT_MSG_READ_INDEX_REPLY:
    case RAFT_MSG_HAD_OLD_LEVEL:
        break;
    }
    return true;
}
