/* How a replica comes to belong to a group. Loop thread only.
 *
 * A group is founded once, and has a number drawn then: its foundation. A replica that has nothing - no
 * log, no membership - belongs to none. It votes for nobody, and greets whoever it knows of, saying that
 * it has nothing. What becomes of it:
 *
 *   has nothing --all first members have nothing, it has the lowest id--> [found] --> a member
 *        |
 *        '--a member of a group speaks to it, and means this very disk--> takes the foundation over,
 *                                            durably, then what was said counts --> a member
 *
 * 'All have nothing' is what each of them said after it had heard this very disk (msg_frame's
 * to_incarnation), so no word from before a disk was emptied counts. While one of them is silent, or
 * belongs to a group, nobody founds another: two of three replicas that come back with empty disks and
 * the flags of their first start wait for the third, which has the data. What the group's leader does for
 * one that has come back with nothing is in replica_heal.c.
 *
 * A member says in each frame which disk it takes the receiver for. Who hears another number than its own
 * is not meant: it has nothing and the group does not know it yet, or its disk was replaced by another. */
#include "raft/replica/replica_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/mutant.h"
#include "proto/messages/messages.h"

#include <inttypes.h>

bool replica__is_empty(const struct replica *replica)
{
    return replica->status.last.index == 0 && replica->status.membership.count == 0;
}

/* Damaged data that lies aside is data of a group, and perhaps the best that is left of it: others must not
 * found a new one with this replica, who would then be given that one's, and forget its own. */
bool replica__says_it_is_empty(const struct replica *replica)
{
    return replica__is_empty(replica) &&
           (!replica->data_aside || MUTANT(bootstrap_over_corrupt_data));
}

bool replica__is_other_instance(const struct replica *replica, uint64_t instance_id)
{
    uint64_t own = replica->identity.foundation;
    return instance_id != 0 && own != 0 && instance_id != own && !replica__is_empty(replica);
}

static void set_foundation(struct replica *replica, uint64_t foundation)
{
    replica->identity.foundation = foundation;
    raft_core_belongs(replica->core, foundation);
}

/* ---- who speaks to us ------------------------------------------------------------------------ */

static enum peer_verdict judge_as_newcomer(struct replica *replica, const struct msg_frame *frame)
{
    if (replica->founding || frame->message_count == 0) {
        return PEER_GREETS;
    }
    if (frame->to_incarnation != replica->identity.incarnation &&
        !MUTANT(message_for_old_disk_accepted)) {
        return PEER_GREETS;
    }
    if (frame->foundation != 0 && frame->foundation != replica->identity.foundation) {
        log_event(LOG_INFO, "replica.joins",
                  "group=%" PRIu64 " replica=%" PRIu64 " foundation=%016" PRIx64 " by=%" PRIu64,
                  replica->options.group_id, replica->options.replica_id, frame->foundation,
                  frame->from);
        set_foundation(replica, frame->foundation);
        replica__identity_changed(replica);
    }
    return replica->identity_writing || replica->identity_dirty ? PEER_PARK : PEER_KNOWN;
}

enum peer_verdict replica__judge_group(struct replica *replica, const struct msg_frame *frame,
                                       const char **reason, const char **advice)
{
    if (replica__is_empty(replica)) {
        return judge_as_newcomer(replica, frame);
    }
    uint64_t ours = replica->identity.foundation;
    if (replica__is_other_instance(replica, frame->foundation)) {
        replica->stranger = frame->from;
        *reason = "another_foundation";
        *advice = "it_belongs_to_another_group_of_this_name:see_recover_in_the_manual";
        return PEER_REFUSE;
    }
    if (ours != 0 && frame->reads < replica->status.membership.level) {
        *reason = "version";
        *advice = "this_group_has_entries_that_version_cannot_read:run_the_newer_one";
        return PEER_REFUSE;
    }
    if (frame->to_incarnation != 0 && frame->to_incarnation != replica->identity.incarnation) {
        replica->replaced_tick = replica->tick_count;
        *reason = "replaced";
        *advice = "the_group_took_another_disk_for_this_replica:remove_the_data_directory_of_one";
        return PEER_REFUSE;
    }
    if (replica->stranger == frame->from) {
        replica->stranger = 0;
    }
    return PEER_KNOWN;
}

/* ---- founding -------------------------------------------------------------------------------- */

/* The first member that keeps the group from being founded; 0: none. */
static uint64_t first_in_the_way(const struct replica *replica)
{
    const struct raft_membership *first = &replica->first_members;
    for (uint32_t i = 0; i < first->count; i++) {
        uint64_t id = first->members[i].id;
        const struct peer_seen *seen = replica__seen(replica, id);
        if (id != replica->options.replica_id &&
            !(replica__is_there(replica, seen) && seen->empty && seen->knows_us) &&
            !(MUTANT(bootstrap_without_all_members) &&
              (i != 1 || replica__is_there(replica, seen)))) {
            return id;
        }
    }
    return 0;
}

/* Somebody who has what this replica has not; 0: nobody was heard. */
static uint64_t member_of_a_group(const struct replica *replica)
{
    for (uint32_t i = 0; i < replica->seen_count; i++) {
        if (!replica->seen[i].empty) {
            return replica->seen[i].id;
        }
    }
    return 0;
}

static void found(struct replica *replica)
{
    struct raft_membership membership = replica->first_members;
    do {
        membership.foundation = rng_next(&replica->rng);
    } while (membership.foundation == 0);
    membership.level = NODE_LEVEL_NEWEST;
    for (uint32_t i = 0; i < membership.count; i++) {
        struct raft_member *member = &membership.members[i];
        const struct peer_seen *seen = replica__seen(replica, member->id);
        if (MUTANT(bootstrap_without_all_members) && seen == NULL &&
            member->id != replica->options.replica_id) {
            continue;
        }
        member->incarnation = member->id == replica->options.replica_id
                                  ? replica->identity.incarnation
                                  : seen->incarnation;
        /* During a rolling upgrade. The group would refuse a member that cannot read its level. */
        if (member->id != replica->options.replica_id && seen->reads < membership.level) {
            membership.level = seen->reads;
        }
    }
    replica->founding = true;
    replica__found_submit(replica, &membership);
}

void replica__founding_tick(struct replica *replica)
{
    const struct raft_membership *first = &replica->first_members;
    if (replica->founding || replica->data_aside || first->count == 0 ||
        !replica__is_empty(replica) || first->members[0].id != replica->options.replica_id ||
        replica->identity_writing || replica->identity_dirty || first_in_the_way(replica) != 0 ||
        member_of_a_group(replica) != 0) {
        return;
    }
    int may = 0;
    if (replica->options.may_found != NULL) {
        may = replica->options.may_found(replica->options.may_found_context);
    }
    /* While the next answer is under way, the last one is what there is to tell. */
    replica->may_found = may == ERR_BUSY && replica->may_found != 0 ? replica->may_found : may;
    if (may == 0) {
        found(replica);
    }
}

void replica__founded(struct replica *replica, const struct raft_membership *membership)
{
    replica->founding = false;
    set_foundation(replica, membership->foundation);
    replica->sender_stale = true;
    replica->status_news = true;
    raft_core_found(replica->core, membership);
    raft_core_status(replica->core, &replica->status);
    log_event(LOG_INFO, "replica.founded",
              "group=%" PRIu64 " replica=%" PRIu64 " members=%u foundation=%016" PRIx64,
              replica->options.group_id, replica->options.replica_id, membership->count,
              membership->foundation);
}

void replica__foundation_committed(struct replica *replica)
{
    uint64_t foundation = replica->status.membership.foundation;
    /* Who has one already knows better than the older part of a log that it is being given. */
    if (foundation != 0 &&
        (replica->identity.foundation == 0 ||
         (MUTANT(old_log_changes_group_identity) && replica->identity.foundation != foundation))) {
        set_foundation(replica, foundation);
        replica__identity_changed(replica);
    }
}

/* ---- telling --------------------------------------------------------------------------------- */

static enum node_attention attention_of_newcomer(const struct replica *replica, uint64_t *peer)
{
    *peer = member_of_a_group(replica);
    if (*peer != 0) {
        return NODE_HAS_NOTHING;
    }
    if (replica->data_aside) {
        return NODE_LIES_ASIDE;
    }
    if (replica->first_members.count == 0) {
        return NODE_WAITS_TO_BE_ADDED;
    }
    *peer = first_in_the_way(replica);
    if (*peer == 0 && replica->may_found == ERR_EXISTS) {
        return NODE_KNOWN_ELSEWHERE;
    }
    if (*peer == 0 && replica->may_found == ERR_GROUP_EXISTS) {
        return NODE_PERHAPS_KNOWN;
    }
    return *peer == 0 && replica->may_found != 0 ? NODE_ASKS_WHO_KNOWS : NODE_SEEKS_FIRST_MEMBER;
}

enum node_attention replica__attention(const struct replica *replica, uint64_t *peer)
{
    *peer = 0;
    if (replica__is_empty(replica)) {
        return attention_of_newcomer(replica, peer);
    }
    if (replica->loss.is_split) {
        return NODE_SPLIT;
    }
    uint64_t lately = 2 * (uint64_t)replica->options.election_ticks;
    if (replica->status.leader == 0 && replica->replaced_tick != 0 &&
        replica->tick_count - replica->replaced_tick <= lately) {
        return NODE_REPLACED;
    }
    if (replica->stranger != 0 && replica->status.leader == 0) {
        *peer = replica->stranger;
        return NODE_STRANGER;
    }
    const struct raft_member *self =
        raft_membership_find(&replica->status.membership, replica->options.replica_id);
    /* The part of the log that it has may still tell of its former disk. */
    bool returns =
        self != NULL && (self->returns || (self->role == RAFT_VOTER && !replica->status.votes));
    if (replica->loss.diverged_term != 0 && replica->loss.diverged_term >= replica->status.term) {
        *peer = replica->loss.diverged_leader;
        return NODE_DIVERGED;
    }
    return returns                     ? NODE_CATCHES_UP
           : replica->loss.id != 0     ? NODE_LOST_ENTRIES
           : replica->stall.is_stalled ? NODE_APPLY_STALLED
           : replica->lag.is_behind    ? NODE_BEHIND
                                       : NODE_SOUND;
}
