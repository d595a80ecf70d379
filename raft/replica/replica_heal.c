/* What a leader does for its members without being asked. Loop thread only.
 *
 *   knows a member's disk, or that all can read more than before --> says so in the membership
 *   a member is silent, and its id speaks from another disk     --> that disk takes its place: a learner,
 *                                                                    which counts towards no majority
 *   such a learner has caught up                                 --> it votes again
 *
 *   a member is silent, and knows a change of a former       --> says the membership once more, in this
 *   leader that was rolled back                                   term: that one may name another disk for
 *                                                                 this leader, and refuse it for that
 *
 * One membership change at a time, as always, and only while a majority is there without the one that is
 * changed; so a group that is losing its second disk is not talked into giving up its last one. */
#include "raft/replica/replica_internal.h"

#include "base/assert.h"
#include "base/log.h"

#include <inttypes.h>

/* All that is known of the members and not said by the membership yet. False: nothing. */
static bool gather_known(struct replica *replica, struct raft_membership *known)
{
    const struct raft_membership *now = &replica->status.membership;
    uint32_t all_read = NODE_LEVEL_NEWEST;
    bool keeps_level = replica->options.keeps_level;
    bool news = false;
    *known = *now;
    for (uint32_t i = 0; i < now->count; i++) {
        struct raft_member *member = &known->members[i];
        if (member->id == replica->options.replica_id) {
            member->incarnation = replica->identity.incarnation;
        } else {
            const struct peer_seen *seen = replica__seen(replica, member->id);
            uint32_t reads = seen != NULL ? seen->reads : NODE_LEVEL_OLDEST_SERVED;
            all_read = reads < all_read ? reads : all_read;
            keeps_level = keeps_level || (seen != NULL && seen->keeps_level);
            member->incarnation = member->incarnation != 0
                                      ? member->incarnation
                                      : identity_peer_incarnation(&replica->identity, member->id);
        }
        news = news || member->incarnation != now->members[i].incarnation;
    }
    bool finalizes = !keeps_level || atomic_load(&replica->finishes_upgrade);
    uint32_t level = finalizes ? all_read : NODE_LEVEL_OLDEST_SERVED;
    if (now->level < level) {
        known->level = level;
        while (known->foundation == 0) {
            known->foundation = rng_next(&replica->rng);
        }
        return true;
    }
    return news;
}

void replica_finish_upgrade(struct replica *replica)
{
    atomic_store(&replica->finishes_upgrade, true);
}

static bool is_silent(const struct raft_progress *progress, size_t count, uint64_t id)
{
    for (size_t i = 0; i < count; i++) {
        if (progress[i].id == id) {
            return !progress[i].active;
        }
    }
    return false;
}

static bool has_caught_up(const struct replica *replica, const struct raft_progress *progress,
                          size_t count, uint64_t id)
{
    for (size_t i = 0; i < count; i++) {
        if (progress[i].id == id) {
            return progress[i].active && progress[i].mode == RAFT_REPLICATE &&
                   progress[i].match >= replica->heal_commit;
        }
    }
    return false;
}

/* Empty, or with something on it: one that was taken back by a leader who could not commit that, or a former disk
 * that was found again. Either way it holds nothing that counts before it has caught up. */
static bool speaks_from_another_disk(const struct replica *replica,
                                     const struct raft_member *member)
{
    const struct peer_seen *seen = replica__seen(replica, member->id);
    return replica__is_there(replica, seen) && member->incarnation != 0 &&
           seen->incarnation != member->incarnation &&
           (seen->foundation == 0 || seen->foundation == replica->identity.foundation);
}

/* Its newest membership can only be one that never was committed: a leader has all that was. */
static bool knows_what_was_rolled_back(const struct replica *replica,
                                       const struct raft_member *member)
{
    const struct peer_seen *seen = replica__seen(replica, member->id);
    return replica__is_there(replica, seen) && seen->incarnation == member->incarnation &&
           replica__is_newer_membership(replica, seen->members);
}

/* The first thing there is to do for one of the members. */
static bool choose_change(const struct replica *replica, struct raft_change *change)
{
    const struct raft_membership *membership = &replica->status.membership;
    struct raft_progress progress[RAFT_MEMBERS_MAX];
    size_t count = raft_core_progress(replica->core, progress);
    for (uint32_t i = 0; i < membership->count; i++) {
        const struct raft_member *member = &membership->members[i];
        *change = (struct raft_change){.id = member->id};
        if (speaks_from_another_disk(replica, member) && is_silent(progress, count, member->id)) {
            change->kind = RAFT_RENEW;
            change->incarnation = replica__seen(replica, member->id)->incarnation;
            return true;
        }
        if (knows_what_was_rolled_back(replica, member) && is_silent(progress, count, member->id)) {
            change->kind = RAFT_REPEAT;
            return true;
        }
        if (member->returns && has_caught_up(replica, progress, count, member->id)) {
            change->kind = RAFT_PROMOTE;
            return true;
        }
    }
    return false;
}

static void propose(struct replica *replica, const struct raft_change *change)
{
    struct raft_position position;
    int error = raft_core_propose_change(replica->core, change, &position);
    const char *what = change->kind == RAFT_RENEW     ? "takes_back_on_another_disk"
                       : change->kind == RAFT_PROMOTE ? "votes_again"
                       : change->kind == RAFT_REPEAT  ? "undoes_what_was_rolled_back"
                                                      : "members_identified";
    if (error == 0 || change->kind == RAFT_RENEW) {
        log_event(error == 0 ? LOG_INFO : LOG_WARN, "replica.heals",
                  "group=%" PRIu64 " replica=%" PRIu64 " member=%" PRIu64 " what=%s error=%s",
                  replica->options.group_id, replica->options.replica_id, change->id, what,
                  err_name(error));
    }
}

bool replica__may_change_members(const struct replica *replica)
{
    const struct raft_status *status = &replica->status;
    return status->state == RAFT_LEADER && status->read_ready && !status->transfer_pending &&
           status->membership.position.index <= status->commit;
}

bool replica__identify_members(struct replica *replica)
{
    struct raft_membership known;
    if (!gather_known(replica, &known)) {
        return false;
    }
    propose(replica, &(struct raft_change){.kind = RAFT_IDENTIFY, .known = &known});
    return true;
}

void replica__heal_tick(struct replica *replica)
{
    if (replica->tick_count - replica->heal_tick < replica->options.election_ticks / 2) {
        return;
    }
    replica->heal_tick = replica->tick_count;
    replica__old_level_tick(replica);
    struct raft_change change;
    /* replica__old_level_poll makes the first change of a group at an old level. */
    if (replica__may_change_members(replica) && !replica__has_old_level(replica) &&
        !replica__identify_members(replica) && choose_change(replica, &change)) {
        propose(replica, &change);
    }
    replica->heal_commit = replica->status.commit;
}
