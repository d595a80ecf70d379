/* Frames from peers: who may speak to the core. Loop thread only.
 *
 * A frame must name this cluster, this group and this replica, and say which disk it comes from (its
 * incarnation). The membership in the log says which disk each member is on. One that comes from another disk
 * has forgotten votes and entries that it had promised, so it is not heard until the leader has taken that disk
 * into the membership (replica_heal.c).
 *
 * The membership may not have a member's incarnation yet. So each replica writes down whom it has heard,
 * before anything that one says counts: frames that come meanwhile are parked. So that each knows the other's
 * disk before one of them loses it, everybody greets everybody with an empty frame (replica__greet_tick): often
 * while somebody is or was just unknown, then now and then.
 *
 * Who is not (yet) a member may speak: a leader whose entry about itself has not reached us, a candidate. The core
 * counts members only. */
#include "raft/replica/replica_internal.h"

#include "base/assert.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "proto/messages/messages.h"
#include "raft/replica/message_codec.h"

#include <inttypes.h>
#include <stdio.h>

METRIC(peer_frames_received_count, COUNTER, "frames received from peers")
METRIC(peer_frames_refused_count, COUNTER,
       "Raft frames refused as malformed or meant for another cluster, group, replica or "
       "incarnation")

enum {
    REFUSAL_LOG_INTERVAL_S = 5,
    GREETING_ELECTIONS = 10,   /* election timeouts between greetings, nothing new for long */
    GREETINGS_AFTER_NEWS = 10, /* one each election timeout, after a start or a new peer */
};

static void refuse(struct replica *replica, const struct msg_frame *frame, const char *reason,
                   const char *advice)
{
    metric_add(&peer_frames_refused_count, 1);
    if (!log_rate_limit(&replica->refused_logged_ns, clock_now_ns(replica->env.clock),
                        REFUSAL_LOG_INTERVAL_S * NS_PER_S)) {
        return;
    }
    log_event(LOG_WARN, "peer.refused",
              "group=%" PRIu64 " replica=%" PRIu64 " reason=%s from=%" PRIu64 " from_group=%" PRIu64
              " from_cluster=%016" PRIx64 " to=%" PRIu64 " advice=%s",
              replica->options.group_id, replica->options.replica_id, reason, frame->from,
              frame->group_id, frame->cluster_id, frame->to, advice);
}

static bool frame_is_for_us(struct replica *replica, const struct msg_frame *frame)
{
    const struct outbox_sender *self = &replica->sender;
    if (frame->version != PEER_VERSION) {
        refuse(replica, frame, "version", "run_the_same_version_on_all_replicas");
    } else if (frame->reads < NODE_LEVEL_OLDEST_SERVED) {
        refuse(replica, frame, "version",
               "that_replica_runs_0.3.0_or_earlier:stop_all_servers_and_start_them_with_this_version");
    } else if (frame->cluster_id != self->cluster_id && !MUTANT(foreign_peer_accepted)) {
        refuse(replica, frame, "wrong_cluster",
               "check_the_cluster_name_and_addresses_of_that_replica");
    } else if (frame->group_id != self->group_id) {
        refuse(replica, frame, "wrong_group", "check_the_group_id_and_addresses_of_that_replica");
    } else if (frame->to != self->replica_id) {
        refuse(replica, frame, "wrong_replica", "check_the_addresses_of_that_replica");
    } else if (frame->from == 0 || frame->from == self->replica_id ||
               frame->from_incarnation == 0) {
        refuse(replica, frame, "wrong_sender", "two_replicas_must_not_have_one_id");
    } else {
        return true;
    }
    return false;
}

const struct peer_seen *replica__seen(const struct replica *replica, uint64_t id)
{
    for (uint32_t i = 0; i < replica->seen_count; i++) {
        if (replica->seen[i].id == id) {
            return &replica->seen[i];
        }
    }
    return NULL;
}

void replica__peer_gone(struct replica *replica, uint64_t id)
{
    for (uint32_t i = 0; i < replica->seen_count; i++) {
        replica->seen[i].gone = replica->seen[i].gone || replica->seen[i].id == id;
    }
}

bool replica__is_there(const struct replica *replica, const struct peer_seen *seen)
{
    return seen != NULL &&
           replica->tick_count - seen->tick <= 2 * (uint64_t)replica->options.election_ticks;
}

static struct raft_position members_of(const struct msg_frame *frame)
{
    return (struct raft_position){.index = frame->members_index, .term = frame->members_term};
}

/* Many may come and go while a process runs: whoever was silent longest makes room. */
static struct peer_seen *place_for_another(struct replica *replica)
{
    if (replica->seen_count < IDENTITY_PEERS_MAX) {
        return &replica->seen[replica->seen_count++];
    }
    struct peer_seen *oldest = &replica->seen[0];
    for (uint32_t i = 1; i < replica->seen_count; i++) {
        oldest = replica->seen[i].tick < oldest->tick ? &replica->seen[i] : oldest;
    }
    return oldest;
}

/* Who has nothing yet depends on hearing others soon, and on being heard: what is news to either is
 * answered at once. */
static struct peer_seen *see(struct replica *replica, const struct msg_frame *frame)
{
    const struct peer_seen *before = replica__seen(replica, frame->from);
    uint64_t own = replica->identity.incarnation;
    bool news = before == NULL || before->incarnation != frame->from_incarnation;
    /* The node answers the greetings of a sender that uses tickets (node_frames.c). */
    bool wants_answer = news || (frame->to_incarnation == 0 && !frame->uses_tickets);
    bool members_changed = before == NULL || before->foundation != frame->foundation ||
                           !raft_position_equal(before->members, members_of(frame));
    struct peer_seen *seen =
        before != NULL ? &replica->seen[before - replica->seen] : place_for_another(replica);
    const struct peer_seen kept =
        news ? (struct peer_seen){.first_tick = replica->tick_count} : *seen;
    *seen = (struct peer_seen){.id = frame->from,
                               .incarnation = frame->from_incarnation,
                               .foundation = frame->foundation,
                               .tick = replica->tick_count,
                               .first_tick = kept.first_tick,
                               .members = members_of(frame),
                               .last = kept.last,
                               .stored = kept.stored,
                               .loss_id = kept.loss_id,
                               .reads = frame->reads,
                               .keeps_level = frame->keeps_level,
                               .little_room = frame->little_room,
                               .disk_exhausted = frame->disk_exhausted,
                               .apply_slow = frame->apply_slow,
                               .empty = frame->empty,
                               .knows_us = frame->to_incarnation == own};
    replica->sender_stale = replica->sender_stale || news || members_changed;
    if (wants_answer && (frame->empty || replica__is_empty(replica))) {
        outbox_greet(&replica->outbox, frame->from);
    }
    return seen;
}

bool replica__is_newer_membership(const struct replica *replica, struct raft_position position)
{
    return raft_position_before(replica->status.membership.position, position);
}

/* The disk that `id` is taken for: as the membership says, unless it knows a newer one itself; else as we have
 * heard it. 0: not known. */
static uint64_t incarnation_of(const struct replica *replica, uint64_t id)
{
    const struct raft_member *member = raft_membership_find(&replica->status.membership, id);
    const struct peer_seen *seen = replica__seen(replica, id);
    if (seen != NULL && replica__is_other_instance(replica, seen->foundation)) {
        seen = NULL; /* naming its disk would claim it as a member */
    }
    if (seen != NULL && replica__is_newer_membership(replica, seen->members)) {
        return seen->incarnation;
    }
    if (member != NULL && member->incarnation != 0) {
        return member->incarnation;
    }
    uint64_t known = identity_peer_incarnation(&replica->identity, id);
    return known != 0 || member != NULL || seen == NULL ? known : seen->incarnation;
}

static void sender_add(struct outbox_sender *sender, uint64_t id, uint64_t incarnation)
{
    for (uint32_t i = 0; i < sender->peer_count; i++) {
        if (sender->peers[i].id == id) {
            return;
        }
    }
    if (incarnation != 0 && sender->peer_count < IDENTITY_PEERS_MAX) {
        sender->peers[sender->peer_count++] =
            (struct outbox_peer){.id = id, .incarnation = incarnation};
    }
}

static void sender_rebuild(struct replica *replica)
{
    struct outbox_sender *sender = &replica->sender;
    const struct raft_membership *membership = &replica->status.membership;
    replica->sender_stale = false;
    sender->foundation = replica->identity.foundation;
    sender->empty = replica__says_it_is_empty(replica);
    sender->members = membership->position;
    const struct raft_member *self = raft_membership_find(membership, sender->replica_id);
    (void)snprintf(sender->address, sizeof(sender->address), "%s",
                   self != NULL ? self->address : "");
    sender->peer_count = 0;
    for (uint32_t i = 0; i < membership->count; i++) {
        uint64_t id = membership->members[i].id;
        sender_add(sender, id, incarnation_of(replica, id));
    }
    for (uint32_t i = 0; i < replica->seen_count; i++) {
        uint64_t id = replica->seen[i].id;
        sender_add(sender, id, incarnation_of(replica, id));
    }
}

void replica__sender_refresh(struct replica *replica)
{
    if (replica->sender_stale || replica->sender.empty != replica__says_it_is_empty(replica)) {
        sender_rebuild(replica);
    }
    replica__loss_stamp(replica);
}

void replica_set_listen_port(struct replica *replica, uint16_t listen_port)
{
    replica->sender.listen_port = listen_port;
}

static void append_frame(void *context, uint64_t peer, struct buf *frame, enum frame_kind kind)
{
    (void)peer;
    (void)kind;
    buf_append_bytes(context, buf_view(frame));
}

void replica_greeting(struct replica *replica, uint64_t peer, struct buf *out)
{
    struct outbox outbox;
    outbox_init(&outbox);
    outbox_greet(&outbox, peer);
    replica__sender_refresh(replica);
    outbox_flush(&outbox, &replica->sender, append_frame, out);
    outbox_deinit(&outbox);
}

static enum peer_verdict judge_sender(struct replica *replica, const struct msg_frame *frame)
{
    const struct raft_member *member =
        raft_membership_find(&replica->status.membership, frame->from);
    if (member == NULL) {
        return PEER_KNOWN;
    }
    if (member->incarnation == frame->from_incarnation ||
        (MUTANT(wiped_peer_accepted) && member->incarnation != 0)) {
        return PEER_KNOWN;
    }
    if (member->incarnation != 0) {
        /* The group took that disk while we were away, and whoever leads it now is the one to tell us so. To
         * us it has promised nothing: it takes us for somebody who knows of it. */
        if (replica__is_newer_membership(replica, members_of(frame))) {
            return PEER_ASKS;
        }
        if (frame->empty || frame->foundation == 0) {
            return PEER_GREETS; /* the leader takes it back: replica_heal.c */
        }
        refuse(
            replica, frame, "another_disk",
            "the_group_knows_that_replica_on_another_disk:remove_the_data_directory_of_this_one");
        return PEER_REFUSE;
    }
    uint64_t incarnation = identity_peer_incarnation(&replica->identity, frame->from);
    if (incarnation == frame->from_incarnation) {
        return replica->identity_writing || replica->identity_dirty ? PEER_PARK : PEER_KNOWN;
    }
    if (incarnation != 0) {
        refuse(replica, frame, "wiped_disk",
               "that_replica_lost_its_data:remove_it_from_the_group_and_add_it_under_a_new_id");
        return frame->empty ? PEER_GREETS : PEER_REFUSE;
    }
    if (!identity_peer_learn(&replica->identity, frame->from, frame->from_incarnation)) {
        refuse(replica, frame, "too_many_peers", "remove_members_that_are_gone");
        return PEER_REFUSE;
    }
    replica->sender_stale = true;
    replica->identity_dirty = true;
    replica->greetings_since_news = 0;
    return MUTANT(peer_accepted_before_durable) ? PEER_KNOWN : PEER_PARK;
}

static void write_identity(struct replica *replica)
{
    if (replica->identity_dirty && !replica->identity_writing && !replica->stopping) {
        replica->identity_dirty = false;
        replica->identity_writing = true;
        replica__identity_submit(replica);
    }
}

void replica__identity_changed(struct replica *replica)
{
    replica->sender_stale = true;
    replica->identity_dirty = true;
    write_identity(replica);
}

/* A leader without reads sends one each heartbeat_ticks; those that come sooner are for reads.
 * Several that lay in the mailbox look the same, and that does no harm. */
static void note_heartbeat(struct replica *replica)
{
    uint64_t before = replica->heartbeat_tick;
    replica->heartbeat_tick = replica->tick_count;
    if (before != 0 && replica->tick_count - before < replica->options.heartbeat_ticks / 2) {
        replica->confirmed_tick = replica->tick_count;
    }
}

static bool a_member_is_gone(const struct replica *replica)
{
    for (uint32_t i = 0; i < replica->seen_count; i++) {
        const struct peer_seen *seen = &replica->seen[i];
        if (seen->gone && raft_membership_find(&replica->status.membership, seen->id) != NULL) {
            return true;
        }
    }
    return false;
}

bool replica_must_confirm_reads(const struct replica *replica)
{
    return replica->confirmed_tick != 0 &&
           replica->tick_count - replica->confirmed_tick <
               REPLICA_READS_LATELY_HEARTBEATS * (uint64_t)replica->options.heartbeat_ticks &&
           a_member_is_gone(replica);
}

static void step_messages(struct replica *replica, const struct msg_frame *frame,
                          struct blob *owner, bool answers_too)
{
    for (uint32_t i = 0; i < frame->message_count; i++) {
        struct message_decoded decoded;
        int error = message_decode(frame->messages[i], owner, frame->from, frame->to, &decoded);
        if (error != 0) {
            refuse(replica, frame, err_name(error),
                   "if_this_persists_check_the_network_and_versions");
            return; /* what follows was sent after it: dropping all of it is like losing it */
        }
        /* A request for a read index counts toward a quorum, as a reply does. */
        bool answers = raft_message_is_reply(decoded.message.kind) ||
                       decoded.message.kind == RAFT_MSG_READ_INDEX;
        if ((answers_too || !answers) && !replica__old_level_receive(replica, &decoded.message) &&
            replica__loss_admits(replica, frame, &decoded.message) &&
            !replica__read_index_receive(replica, &decoded.message) &&
            replica__takes(replica, frame, &decoded.message)) {
            if (decoded.message.kind == RAFT_MSG_HEARTBEAT) {
                note_heartbeat(replica);
            }
            raft_core_step(replica->core, &decoded.message);
            replica__confirm_receive(replica, frame, &decoded.message);
        }
        message_decoded_deinit(&decoded);
    }
}

uint64_t replica_receive(struct replica *replica, struct blob *frame_bytes)
{
    struct msg_frame frame;
    if (msg_frame_decode(blob_view(frame_bytes), &frame) != 0) {
        metric_add(&peer_frames_received_count, 1);
        metric_add(&peer_frames_refused_count, 1);
        return 0;
    }
    return replica_receive_decoded(replica, frame_bytes, &frame);
}

uint64_t replica_receive_decoded(struct replica *replica, struct blob *frame_bytes,
                                 const struct msg_frame *frame)
{
    if (replica->dead || replica->stopping) {
        return 0;
    }
    metric_add(&peer_frames_received_count, 1);
    if (!frame_is_for_us(replica, frame)) {
        return 0;
    }
    struct peer_seen *seen = see(replica, frame);
    replica__loss_check_split(replica, frame);
    const char *reason = NULL;
    const char *advice = NULL;
    enum peer_verdict verdict = replica__judge_group(replica, frame, &reason, &advice);
    if (verdict == PEER_REFUSE) {
        refuse(replica, frame, reason, advice);
    } else if (verdict == PEER_KNOWN) {
        verdict = judge_sender(replica, frame);
    }
    switch (verdict) {
    case PEER_REFUSE:
        return 0;
    case PEER_GREETS:
        return frame->from;
    case PEER_PARK:
        if (replica->parked_count < REPLICA_PARKED_FRAMES_MAX) {
            replica->parked[replica->parked_count++] = blob_ref(frame_bytes);
        }
        write_identity(replica);
        return frame->from;
    case PEER_ASKS:
    case PEER_KNOWN:
        break;
    }
    if (!MUTANT(peer_log_time_ignored)) {
        replica__log_time_receive(replica, frame);
    }
    replica__loss_receive(replica, frame, seen);
    step_messages(replica, frame, frame_bytes, verdict == PEER_KNOWN);
    return frame->from;
}

void replica__identity_stored(struct replica *replica)
{
    replica->identity_writing = false;
    write_identity(replica); /* another one was learnt meanwhile */
    if (replica->identity_writing) {
        return;
    }
    struct blob *parked[REPLICA_PARKED_FRAMES_MAX];
    uint32_t count = replica->parked_count;
    for (uint32_t i = 0; i < count; i++) {
        parked[i] = replica->parked[i];
    }
    replica->parked_count = 0;
    for (uint32_t i = 0; i < count; i++) {
        (void)replica_receive(replica, parked[i]);
        blob_unref(parked[i]);
    }
}

void replica__parked_drop(struct replica *replica)
{
    for (uint32_t i = 0; i < replica->parked_count; i++) {
        blob_unref(replica->parked[i]);
    }
    replica->parked_count = 0;
}

static bool knows_all_members(const struct replica *replica)
{
    const struct raft_membership *membership = &replica->status.membership;
    for (uint32_t i = 0; i < membership->count; i++) {
        uint64_t id = membership->members[i].id;
        if (id != replica->options.replica_id && membership->members[i].incarnation == 0 &&
            identity_peer_incarnation(&replica->identity, id) == 0) {
            return false;
        }
    }
    return true;
}

/* Whom we have not heard, or only just, has perhaps not heard us: then soon again. Who has nothing yet
 * greets all the time: it has no other way to say that it is there. */
void replica__greet_tick(struct replica *replica)
{
    bool empty = replica__is_empty(replica);
    const struct raft_membership *membership =
        empty ? &replica->first_members : &replica->status.membership;
    bool soon = replica->greetings_since_news < GREETINGS_AFTER_NEWS || !knows_all_members(replica);
    uint64_t pause = (uint64_t)replica->options.election_ticks * (soon ? 1 : GREETING_ELECTIONS);
    pause = empty ? replica->options.heartbeat_ticks : pause;
    if (replica->greeted_tick != 0 && replica->tick_count - replica->greeted_tick < pause) {
        return;
    }
    replica->greetings_since_news++;
    replica->greeted_tick = replica->tick_count;
    for (uint32_t i = 0; i < membership->count; i++) {
        if (membership->members[i].id != replica->options.replica_id) {
            outbox_greet(&replica->outbox, membership->members[i].id);
        }
    }
    for (uint32_t i = 0; i < replica->seen_count && empty; i++) {
        if (replica__is_there(replica, &replica->seen[i])) {
            outbox_greet(&replica->outbox, replica->seen[i].id);
        }
    }
}

/* A member that is gone for good may be forgotten. For good: a removal that is not committed may be
 * rolled back. */
void replica__identity_check_members(struct replica *replica)
{
    struct raft_membership committed;
    if (MUTANT(identity_forgets_members)) {
        committed = replica->status.membership;
    } else if (replica->stopping ||
               !raft_core_membership_at(replica->core, replica->commit, &committed) ||
               !raft_position_equal(committed.position, replica->status.membership.position)) {
        return;
    }
    if (identity_peers_keep(&replica->identity, &committed)) {
        replica->identity_dirty = true;
        write_identity(replica);
    }
}
