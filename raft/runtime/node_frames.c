/* Passes frames from peers to the replica, if they come from the process that counts as their sender
 * (claims.h), and once their stream is proven (continuity.h). All functions run in a round. */
#include "raft/runtime/node_internal.h"

#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "proto/messages/messages.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

METRIC(peer_frames_unconfirmed_count, COUNTER,
       "Raft frames dropped because their sender had not been reached at its registered address")

#define REFUSAL_LOG_INTERVAL_NS (30 * NS_PER_S)
#define BACKLOG_GAP_NS          (60 * NS_PER_S) /* between two frames of data on a slow link, at most */

static struct buf greeting_for(struct node *node, uint64_t peer)
{
    struct buf frame = {0};
    replica_greeting(node->replica, peer, &frame);
    if (node->hooks.sending != NULL) {
        node->hooks.sending(node->hooks.context, peer, &frame);
    }
    return frame;
}

void node__greet(struct node *node, uint64_t peer, enum frame_kind kind)
{
    struct buf greeting = greeting_for(node, peer);
    transport_send(node->transport, peer, &greeting, kind);
}

/* Gives the sender's ID, or 0 if the frame was refused. */
static uint64_t deliver(struct node *node, struct blob *bytes, const struct msg_frame *decoded)
{
    if (node->hooks.received != NULL &&
        !node->hooks.received(node->hooks.context, decoded, blob_view(bytes))) {
        return 0;
    }
    return replica_receive_decoded(node->replica, bytes, decoded);
}

static bool is_meant(const struct node *node, const struct msg_frame *frame)
{
    const struct node_options *self = &node->options;
    return frame->cluster_id == self->cluster_id && frame->group_id == self->group_id &&
           frame->to == self->replica_id && frame->reads >= NODE_LEVEL_OLDEST_SERVED;
}

static struct claim_arrival arrival_of(struct node *node, const struct msg_frame *frame,
                                       const struct node_event *event)
{
    const struct transport_origin *origin = &event->as.frame.origin;
    return (struct claim_arrival){
        .route = origin->peer == frame->from ? origin->route : CLAIM_UNVERIFIED,
        .stream = origin->serial,
        .source = origin->stream != NULL ? rpc_stream_peer(origin->stream) : "",
        .ticket = tickets_current(&node->tickets),
        .now_ns = clock_now_ns(node->options.clock),
        .frame_bytes = blob_view(event->as.frame.bytes).size,
    };
}

static bool admit(struct node *node, const struct msg_frame *frame,
                  const struct transport_origin *origin, const struct claim_arrival *arrival)
{
    bool counts = frame->from == 0 || frame->from == node->options.replica_id ||
                  claims_admit(&node->claims, frame, arrival);
    if (arrival->route == CLAIM_AT_FLAG) {
        transport_settle(node->transport, origin, counts);
    }
    return counts;
}

static struct blob *take_withheld(struct node *node, uint32_t index)
{
    struct withheld_frame *frame = &node->withheld[index];
    struct blob *bytes = frame->bytes;
    node->withheld_count--;
    node->withheld_bytes -= blob_view(bytes).size;
    memmove(frame, frame + 1, (node->withheld_count - index) * sizeof(*frame));
    return bytes;
}

static void drop_withheld(struct node *node, uint32_t index)
{
    blob_unref(take_withheld(node, index));
    metric_add(&peer_frames_unconfirmed_count, 1);
}

/* The first frames after a reconnect wait for a round trip. To drop a vote would cost an election.
 * If the echo is queued behind data, the stream's frames wait for as long as that data keeps arriving. */
static void withhold(struct node *node, struct blob *bytes, uint64_t stream)
{
    size_t size = blob_view(bytes).size;
    while (node->withheld_count == NODE_WITHHELD_MAX ||
           (node->withheld_count > 0 && node->withheld_bytes + size > NODE_WITHHELD_BYTES_MAX)) {
        drop_withheld(node, 0);
    }
    bool is_data = size > CLAIM_SMALL_FRAME_BYTES_MAX;
    uint64_t expires_ns = clock_now_ns(node->options.clock) + node->claims.election_ns +
                          (is_data ? BACKLOG_GAP_NS : 0);
    for (uint32_t i = 0; i < node->withheld_count; i++) {
        struct withheld_frame *earlier = &node->withheld[i];
        if (earlier->stream == stream && is_data) {
            earlier->expires_ns = expires_ns;
        } else if (earlier->stream == stream && earlier->expires_ns > expires_ns) {
            expires_ns = earlier->expires_ns;
        }
    }
    node->withheld_bytes += size;
    node->withheld[node->withheld_count++] = (struct withheld_frame){
        .bytes = blob_ref(bytes), .stream = stream, .expires_ns = expires_ns};
}

/* `frame` counts, so the earlier ones on its stream do too. The exception is a sender that has noticed
 * lost entries meanwhile: it wrote those frames without knowing. */
static void release_withheld(struct node *node, const struct msg_frame *frame, uint64_t stream)
{
    uint32_t index = 0;
    while (index < node->withheld_count) {
        if (node->withheld[index].stream != stream) {
            index++;
            continue;
        }
        struct blob *bytes = take_withheld(node, index);
        struct msg_frame earlier;
        if (frame->loss_id == 0 && msg_frame_decode(blob_view(bytes), &earlier) == 0) {
            (void)deliver(node, bytes, &earlier);
        }
        blob_unref(bytes);
    }
}

/* A new ticket is echoed at once, because the peer may be withholding frames from this replica. */
static void answer(struct node *node, const struct msg_frame *frame, struct rpc_stream *stream,
                   bool counts)
{
    if (frame->ticket != 0 && tickets_note(&node->tickets, frame->from, frame->ticket, counts)) {
        struct buf greeting = greeting_for(node, frame->from);
        transport_greet(node->transport, frame->from, &greeting);
    }
    if (frame->message_count == 0) {
        struct buf greeting = greeting_for(node, frame->from);
        transport_answer(node->transport, frame->from, stream, &greeting);
    }
}

bool node__frame_receive(struct node *node, struct node_event *event, uint64_t *from)
{
    struct blob *bytes = event->as.frame.bytes;
    const struct transport_origin *origin = &event->as.frame.origin;
    struct msg_frame frame;
    *from = 0;
    if (msg_frame_decode(blob_view(bytes), &frame) != 0 || !is_meant(node, &frame)) {
        (void)replica_receive(node->replica, bytes); /* which refuses it, and logs why */
        if (origin->stream != NULL) {
            rpc_stream_finish(origin->stream); /* so that the sender looks elsewhere */
        }
        return true;
    }
    const struct claim_arrival arrival = arrival_of(node, &frame, event);
    /* Also for a frame that will be held: the proof may need a ticket to leave on its stream. */
    bool counts = admit(node, &frame, origin, &arrival);
    if (!continuity_admit(&node->continuity, &frame, origin->first_heard, arrival.ticket,
                          arrival.now_ns) &&
        !MUTANT(resumed_leader_continues)) {
        event->next = NULL;
        *node->held_end = event;
        node->held_end = &event->next;
        return false;
    }
    if (counts) {
        release_withheld(node, &frame, origin->serial);
        *from = deliver(node, bytes, &frame);
    } else {
        withhold(node, bytes, origin->serial);
    }
    if (*from != 0 && origin->stream != NULL) {
        transport_learn(node->transport, *from, origin->stream);
    }
    /* Also for a sender that is not confirmed: otherwise two peers would wait for each other. */
    if (origin->stream != NULL && !node->replica_stopped) {
        answer(node, &frame, origin->stream, counts);
    }
    return true;
}

/* An added voter cannot campaign until a second change has recorded its incarnation. */
static bool is_changing_members(const struct raft_status *status)
{
    const struct raft_membership *membership = &status->membership;
    for (uint32_t i = 0; i < membership->count && membership->foundation != 0; i++) {
        if (membership->members[i].role == RAFT_VOTER && membership->members[i].incarnation == 0) {
            return true;
        }
    }
    return membership->position.index > status->commit;
}

struct node_event *node__continuity_check(struct node *node, uint64_t now_ns)
{
    const struct raft_status *status = replica_raft_status(node->replica);
    const struct continuity_state state = {
        .term = status->term,
        .is_leader = status->state == RAFT_LEADER,
        .has_one_voter = raft_membership_voter_count(&status->membership) == 1,
        .is_changing_members = is_changing_members(status),
        .ticket = tickets_current(&node->tickets),
        .now_ns = now_ns,
    };
    enum continuity_action action = continuity_poll(&node->continuity, &state);
    if (action == CONTINUITY_NONE) {
        return NULL;
    }
    /* Peers withhold the discarded entries, and would accept them after an echo on the same stream. */
    bool hangs_up = action == CONTINUITY_BROKEN && replica_abandon_term(node->replica);
    const struct raft_membership *members = &node->claims.members;
    for (uint32_t i = 0; i < members->count; i++) {
        uint64_t peer = members->members[i].id;
        if (hangs_up) {
            transport_hang_up(node->transport, peer);
        } else if (action == CONTINUITY_GREET && peer != node->options.replica_id) {
            node__greet(node, peer, FRAME_ORDERED);
        }
    }
    if (action == CONTINUITY_GREET) {
        return NULL;
    }
    struct node_event *held = node->held;
    node->held = NULL;
    node->held_end = &node->held;
    return held;
}

void node__claims_verify(struct node *node, uint64_t now_ns)
{
    for (uint32_t i = node->withheld_count; i > 0; i--) {
        if (now_ns > node->withheld[i - 1].expires_ns) {
            drop_withheld(node, i - 1);
        }
    }
    const struct claim *claim = NULL;
    while ((claim = claims_next_to_verify(&node->claims, now_ns)) != NULL) {
        if (claim->newer_address[0] != '\0') {
            transport_suggest(node->transport, claim->id, claim->newer_address);
        }
        struct buf greeting = greeting_for(node, claim->id);
        transport_greet(node->transport, claim->id, &greeting);
    }
}

void node__claims_describe(struct node *node, uint64_t now_ns, struct refused_claim *out)
{
    const struct claim *claim = claims_refused(&node->claims, now_ns);
    if (out->id != 0) {
        *out = (struct refused_claim){};
    }
    if (claim == NULL) {
        return;
    }
    const char *address = claims_address(&node->claims, claim);
    const char *port = strrchr(claim->source, ':');
    out->id = claim->id;
    memcpy(out->host, claim->source, port != NULL ? (size_t)(port - claim->source) : 0);
    if (snprintf(out->text, sizeof(out->text),
                 "refuses a second process, at %s, that claims to be replica %" PRIu64 " (%s). "
                 "Stop it if it runs on a copied disk; if the replica has moved, run 'shardctl "
                 "member set-address'",
                 claim->source, claim->id, address) < 0) {
        out->text[0] = '\0';
    }
    if (log_rate_limit(&node->claim_logged_ns, now_ns, REFUSAL_LOG_INTERVAL_NS)) {
        log_event(LOG_WARN, "peer.duplicate",
                  "group=%" PRIu64 " replica=%" PRIu64 " peer=%" PRIu64 " registered=%s source=%s",
                  node->options.group_id, node->options.replica_id, claim->id, address,
                  claim->source);
    }
}
