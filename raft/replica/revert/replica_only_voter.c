/* Recognizes the fork of a replica that was reverted to when it was its group's only voter.
 * replica_loss.c acts on it. Loop thread only.
 *
 * No entry is committed without the only voter, so a peer's committed entry must be in its log. After
 * a compaction, only memberships can be compared. Each replica therefore tracks its *span*: the latest
 * run of committed memberships that all have the same only voter. A removed member's last membership
 * precedes the span, whereas a membership with other voters within the span is from another log. */
#include "raft/replica/replica_internal.h"

#include "proto/messages/messages.h"
#include "raft/replica/storage/loss_marker.h"

static uint64_t only_voter_of(const struct raft_membership *membership)
{
    uint64_t id = 0;
    for (uint32_t i = 0; i < membership->count; i++) {
        id = membership->members[i].role == RAFT_VOTER ? membership->members[i].id : id;
    }
    return raft_membership_voter_count(membership) == 1 ? id : 0;
}

int replica__only_voter_recover(struct replica *replica)
{
    struct voter_span *span = &replica->span;
    struct raft_position stored;
    int error = loss_marker_load(replica->env.vfs, replica->dir, LOSS_MARKER_SPAN,
                                 &replica->identity, &stored);
    span->stored_first = stored.term;
    span->stored_last = stored.index;
    span->stored_instance_id = replica->identity.foundation;
    return error == ERR_NOT_FOUND ? 0 : error;
}

/* The stored span counts only if the log connects to it, because earlier versions do not update it. */
static uint64_t find_first_index(const struct replica *replica, struct raft_membership *members)
{
    const struct voter_span *span = &replica->span;
    uint64_t first = members->position.index;
    while (first != span->stored_last &&
           raft_core_membership_at(replica->core, first - 1, members) &&
           only_voter_of(members) == span->voter) {
        first = members->position.index;
    }
    return first == span->stored_last ? span->stored_first : first;
}

static void track_span(struct replica *replica)
{
    struct voter_span *span = &replica->span;
    const struct raft_status *status = &replica->status;
    struct raft_membership members;
    if (!raft_position_equal(span->last, status->membership.position) &&
        raft_core_membership_at(replica->core, status->commit, &members)) {
        span->last = members.position;
        span->voter = only_voter_of(&members);
        span->first = span->voter != 0 ? find_first_index(replica, &members) : span->last.index;
    }
    bool is_stored = span->last.index == span->stored_last &&
                     span->stored_instance_id == replica->identity.foundation;
    /* After a restart, the commit index may still be before the stored span. */
    if (!is_stored && span->voter == status->id && span->first < span->last.index &&
        span->stored_last <= span->last.index && !replica->stopping) {
        span->stored_first = span->first;
        span->stored_last = span->last.index;
        span->stored_instance_id = replica->identity.foundation;
        replica__store_marker(
            replica, LOSS_MARKER_SPAN,
            (struct raft_position){.index = span->last.index, .term = span->first});
    }
}

void replica__only_voter_stamp(struct replica *replica)
{
    const struct voter_span *span = &replica->span;
    track_span(replica);
    replica->sender.committed_members_index = span->last.index;
    replica->sender.only_voter = span->voter;
    replica->sender.only_voter_since = span->voter != 0 ? span->first : 0;
}

static bool contradicts_span(const struct replica *replica, const struct msg_frame *frame)
{
    const struct voter_span *span = &replica->span;
    return frame->only_voter != span->voter && span->first < frame->committed_members_index &&
           frame->committed_members_index <= span->last.index;
}

/* A follower's membership may be an old one, from the part of the log that it has received so far. */
bool replica__only_voter_lacks_commit(const struct replica *replica, const struct msg_frame *frame)
{
    const struct raft_position committed = {frame->committed_index, frame->committed_term};
    if (raft_membership_voter_count(&replica->status.membership) != 1 || committed.index == 0 ||
        replica->install_pending) {
        return false;
    }
    struct raft_status now;
    raft_core_status(replica->core, &now);
    if (raft_membership_voter_count(&now.membership) != 1 || !now.votes ||
        (now.leader != 0 && now.leader != now.id)) {
        return false;
    }
    if (replica__is_other_instance(replica, frame->foundation)) {
        return true;
    }
    if (frame->only_voter != 0 && frame->only_voter != now.id &&
        frame->only_voter_since < replica->span.first) {
        return false; /* this replica has succeeded that voter, so any fork is the sender's */
    }
    if (contradicts_span(replica, frame)) {
        return true;
    }
    uint64_t members_term = raft_core_term_at(replica->core, frame->members_index);
    if (frame->members_index < now.membership.position.index &&
        (members_term == 0 || members_term == frame->members_term)) {
        return false; /* the sender has an earlier membership of this log, so any fork is its own */
    }
    if (committed.index < now.log_start.index) {
        return frame->committed_members_index > now.membership.position.index;
    }
    return raft_core_term_at(replica->core, committed.index) != committed.term ||
           raft_core_forks_at(replica->core, committed, frame->committed_checksum);
}

bool replica__skipped_membership(const struct replica *replica, const struct msg_frame *frame)
{
    const struct voter_span *span = &replica->span;
    const struct raft_position committed = {frame->committed_index, frame->committed_term};
    bool spans_it = frame->only_voter != 0 && frame->only_voter != span->voter &&
                    frame->only_voter_since < span->last.index;
    return (frame->members_index < span->last.index || spans_it) &&
           !raft_position_before(committed, span->last);
}
