/* Passes frames from peers to the replica, if they come from the process that counts as their sender
 * (claims.h). All functions need the turn. */
#include "raft/node/node_internal.h"

#include "base/log.h"
#include "base/metrics.h"
#include "proto/messages/messages.h"

#include <inttypes.h>
#include <stdio.h>

METRIC(peer_frames_unconfirmed_count, COUNTER,
       "Raft frames dropped because their sender had not been reached at its registered address")

#define REFUSAL_LOG_INTERVAL_NS (30 * NS_PER_S)

static struct buf greeting_for(struct node *node, uint64_t peer)
{
    struct buf frame = {0};
    replica_greeting(node->replica, peer, &frame);
    if (node->hooks.sending != NULL) {
        node->hooks.sending(node->hooks.context, peer, &frame);
    }
    return frame;
}

/* Gives the sender's ID, or 0 if the frame was refused. */
static uint64_t deliver(struct node *node, struct blob *bytes)
{
    bool is_dropped = node->hooks.received != NULL &&
                      !node->hooks.received(node->hooks.context, blob_view(bytes));
    return is_dropped ? 0 : replica_receive(node->replica, bytes);
}

static bool is_meant(const struct node *node, const struct msg_frame *frame)
{
    const struct node_options *self = &node->options;
    return frame->cluster_id == self->cluster_id && frame->group_id == self->group_id &&
           frame->to == self->replica_id;
}

static bool admit(struct node *node, const struct msg_frame *frame,
                  const struct transport_origin *origin)
{
    enum claim_route route = origin->peer == frame->from ? origin->route : CLAIM_UNVERIFIED;
    const char *source = origin->stream != NULL ? rpc_stream_peer(origin->stream) : "";
    if (frame->from == 0 || frame->from == node->options.replica_id ||
        claims_admit(&node->claims, frame, route, source, clock_now_ns(node->options.clock))) {
        return true;
    }
    metric_add(&peer_frames_unconfirmed_count, 1);
    if (route == CLAIM_AT_FLAG) {
        transport_hang_up(node->transport, frame->from);
    }
    return false;
}

uint64_t node__frame_receive(struct node *node, struct blob *bytes,
                             const struct transport_origin *origin)
{
    struct msg_frame frame;
    if (msg_frame_decode(blob_view(bytes), &frame) != 0 || !is_meant(node, &frame)) {
        (void)deliver(node, bytes); /* which refuses it, and logs why */
        if (origin->stream != NULL) {
            rpc_stream_finish(origin->stream); /* so that the sender looks elsewhere */
        }
        return 0;
    }
    uint64_t from = admit(node, &frame, origin) ? deliver(node, bytes) : 0;
    if (from != 0 && origin->stream != NULL) {
        transport_learn(node->transport, from, origin->stream);
    }
    /* Also for a sender that is not confirmed: otherwise two peers would wait for each other. */
    if (origin->stream != NULL && frame.run != 0 && frame.message_count == 0 &&
        !node->replica_stopped) {
        struct buf answer = greeting_for(node, frame.from);
        (void)!rpc_stream_send(origin->stream, &answer); /* the sender greets again */
        buf_deinit(&answer);
    }
    return from;
}

void node__claims_verify(struct node *node)
{
    uint64_t now_ns = clock_now_ns(node->options.clock);
    const struct claim *claim = NULL;
    while ((claim = claims_next_to_verify(&node->claims, now_ns)) != NULL) {
        if (claim->newer_address[0] != '\0') {
            transport_suggest(node->transport, claim->id, claim->newer_address);
        }
        struct buf greeting = greeting_for(node, claim->id);
        transport_greet(node->transport, claim->id, &greeting);
    }
}

void node__claims_describe(struct node *node, char out[TEXT_BYTES_MAX])
{
    uint64_t now_ns = clock_now_ns(node->options.clock);
    const struct claim *claim = claims_refused(&node->claims, now_ns);
    out[0] = '\0';
    if (claim == NULL) {
        return;
    }
    const char *address = raft_membership_find(&node->claims.members, claim->id)->address;
    if (snprintf(out, TEXT_BYTES_MAX,
                 "refuses a second process, at %s, that claims to be replica %" PRIu64 " (%s). "
                 "Stop it if it runs on a copied disk; if the replica has moved, run 'shardctl "
                 "member set-address'",
                 claim->source, claim->id, address) < 0) {
        out[0] = '\0';
    }
    if (log_rate_limit(&node->claim_logged_ns, now_ns, REFUSAL_LOG_INTERVAL_NS)) {
        log_event(LOG_WARN, "peer.duplicate",
                  "group=%" PRIu64 " replica=%" PRIu64 " peer=%" PRIu64 " registered=%s source=%s",
                  node->options.group_id, node->options.replica_id, claim->id, address,
                  claim->source);
    }
}
