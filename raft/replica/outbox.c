/* Gathers messages into frames; see outbox.h. Order within a peer is kept, except that urgent
 * messages have frames of their own. */
#include "raft/replica/outbox.h"

#include "base/assert.h"
#include "proto/messages/messages.h"
#include "raft/replica/message_codec.h"
#include "raft/replica/replica.h"

#include <stdlib.h>
#include <string.h>

/* A message that is larger than a frame goes alone and must still fit one rpc message: a command,
 * with room for what surrounds it; so does the sum of a frame that is nearly full and nothing more. */
_Static_assert(NODE_COMMAND_BYTES_MAX + 1024 * 1024 < MESSAGE_BYTES_MAX,
               "the largest entry fits a frame of its own");

enum { SENDER_BYTES_MAX = 456 }; /* what a frame says besides its messages */

void outbox_init(struct outbox *outbox)
{
    memset(outbox, 0, sizeof(*outbox));
}

void outbox_deinit(struct outbox *outbox)
{
    for (uint32_t i = 0; i < outbox->capacity; i++) {
        buf_deinit(&outbox->frames[i].bytes);
    }
    free(outbox->frames);
    outbox_init(outbox);
}

static struct outbox_frame *open_frame(struct outbox *outbox, uint64_t peer)
{
    if (outbox->count == outbox->capacity) {
        uint32_t capacity = outbox->capacity == 0 ? 4 : outbox->capacity * 2;
        outbox->frames = mem_realloc(outbox->frames, capacity * sizeof(outbox->frames[0]));
        memset(outbox->frames + outbox->capacity, 0,
               (capacity - outbox->capacity) * sizeof(outbox->frames[0]));
        outbox->capacity = capacity;
    }
    struct outbox_frame *frame = &outbox->frames[outbox->count++];
    frame->peer = peer;
    frame->count = 0;
    frame->kind = FRAME_ORDERED;
    return frame;
}

static struct outbox_frame *frame_for(struct outbox *outbox, const struct raft_message *message)
{
    for (uint32_t i = outbox->count; i > 0; i--) {
        struct outbox_frame *frame = &outbox->frames[i - 1];
        if (frame->peer != message->to ||
            (frame->count > 0 && (frame->kind == FRAME_URGENT) != message->urgent)) {
            continue;
        }
        size_t more = message_bytes_max(message);
        bool fits = frame->bytes.size <= REPLICA_FRAME_BYTES_MAX &&
                    more <= REPLICA_FRAME_BYTES_MAX - frame->bytes.size;
        if (frame->count < FRAME_MESSAGES_MAX && fits) {
            return frame;
        }
        break; /* only the newest frame of a peer may be added to, or order would be lost */
    }
    return open_frame(outbox, message->to);
}

void outbox_add(struct outbox *outbox, const struct raft_message *message)
{
    struct outbox_frame *frame = frame_for(outbox, message);
    size_t size_max = message_bytes_max(message);
    (void)buf_reserve(&frame->bytes, size_max + SENDER_BYTES_MAX);
    struct msg_frame_place place = msg_frame_begin_message(&frame->bytes, size_max);
    message_encode(message, &frame->bytes);
    msg_frame_end_message(&frame->bytes, place);
    bool only_replies =
        raft_message_is_reply(message->kind) && (frame->count == 0 || frame->kind == FRAME_REPLIES);
    frame->kind = message->urgent ? FRAME_URGENT : only_replies ? FRAME_REPLIES : FRAME_ORDERED;
    frame->count++;
}

void outbox_greet(struct outbox *outbox, uint64_t peer)
{
    for (uint32_t i = 0; i < outbox->count; i++) {
        if (outbox->frames[i].peer == peer) {
            return;
        }
    }
    (void)open_frame(outbox, peer);
}

static struct outbox_peer peer_of(const struct outbox_sender *sender, uint64_t peer)
{
    for (uint32_t i = 0; i < sender->peer_count; i++) {
        if (sender->peers[i].id == peer) {
            return sender->peers[i];
        }
    }
    return (struct outbox_peer){.id = peer};
}

void outbox_flush(struct outbox *outbox, const struct outbox_sender *sender, outbox_send_fn send,
                  void *context)
{
    for (uint32_t i = 0; i < outbox->count; i++) {
        struct outbox_frame *frame = &outbox->frames[i];
        struct msg_frame about;
        about.version = PEER_VERSION;
        about.cluster_id = sender->cluster_id;
        about.group_id = sender->group_id;
        about.from = sender->replica_id;
        about.from_incarnation = sender->incarnation;
        about.to = frame->peer;
        about.foundation = sender->foundation;
        about.reads = NODE_LEVEL_NEWEST;
        about.empty = sender->empty;
        about.keeps_level = sender->keeps_level;
        about.little_room = sender->little_room;
        about.disk_exhausted = sender->disk_exhausted;
        about.apply_slow = sender->apply_slow;
        about.leader_term = sender->leader_term;
        about.log_time_ms = sender->log_time_ms;
        about.term = frame->kind == FRAME_REPLIES ? sender->term : 0;
        about.epoch = frame->kind == FRAME_REPLIES ? sender->epoch : 0;
        about.members_term = sender->members.term;
        about.members_index = sender->members.index;
        about.uses_tickets = false; /* the transport appends these four */
        about.ticket = 0;
        about.echo = 0;
        about.refused_echo = 0;
        about.listen_port = sender->listen_port;
        memcpy(about.address, sender->address, sizeof(about.address));
        about.committed_term = sender->committed.term;
        about.committed_index = sender->committed.index;
        about.committed_checksum = sender->committed_checksum;
        about.committed_members_index = sender->committed_members_index;
        about.only_voter = sender->only_voter;
        about.only_voter_since = sender->only_voter_since;
        about.last_term = sender->last.term;
        about.last_index = sender->last.index;
        about.last_checksum = sender->last_checksum;
        about.loss_id = sender->loss_id;
        struct outbox_peer receiver = peer_of(sender, frame->peer);
        about.to_incarnation = receiver.incarnation;
        about.to_stored_term = receiver.stored.term;
        about.to_stored_index = receiver.stored.index;
        about.rules_stamp = about.rules = about.vouchers = BYTES_EMPTY; /* appended by a hook */
        about.message_count = 0; /* they are there already */
        msg_frame_encode(&about, &frame->bytes);
        send(context, frame->peer, &frame->bytes, frame->kind);
        buf_deinit(&frame->bytes); /* empty when it was taken */
    }
    outbox->count = 0;
}
