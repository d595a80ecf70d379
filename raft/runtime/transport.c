/* Outgoing streams of a group's member; see transport.h.
 *
 * One mutex guards the table of peers and what is in it; nothing of rpc is called under it but
 * opening a stream, asking whether one has ended and taking references, which call nobody back.
 * A peer's struct lives as long as the table or a stream that is not closed names it.
 *
 * Invariant: a peer has at most one data stream and one control stream open or connecting;
 * open_count is the number of streams whose `closed` has not run.
 *
 * Entries and snapshot chunks take the data stream, and vote and pre-vote requests the control
 * stream. Heartbeats take the control stream while the follower has 32 KiB or more in flight, is
 * being probed, receives a snapshot, or has not answered the last one. Unless that stream has delivered a reply in the last 250
 * ms, its messages take both. A replica that has moved has no control stream from the leader
 * until its address is updated.
 *
 * On a slow link, the leader checks for loss with empty appends. A follower copies a reply to
 * the other connection every 5 s, so the leader needs no ping there. See
 * tests/integration/liveness. */
#include "raft/runtime/transport.h"

#include "base/assert.h"
#include "base/backoff.h"
#include "base/log.h"
#include "base/metrics.h"
#include "base/rng.h"
#include "base/rpc/bundle/bundle.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

METRIC(peer_frames_sent_count, COUNTER, "Raft frames sent to peers")
METRIC(peer_frames_dropped_count, COUNTER,
       "Raft frames dropped because the stream was closed or its queue was full")

enum {
    BACKOFF_FIRST_MS = 20,
    BACKOFF_MAX_MS = 1000,
    STEADY_MS = 2000, /* a stream that lived this long was a good one: the back-off begins anew */
    CONTROL_RETRY_MS = 100,
    /* Without a reply on the control stream for this long, urgent frames take both streams. */
    CONTROL_TRUSTED_MS = 250,
    CONTROL_QUEUE_BYTES_MAX = 64 * 1024,
    LARGE_FRAME_BYTES = 64 * 1024,
    ECHO_INTERVAL_MS = 5000, /* half of the keepalive interval */
    RETURN_GRACE_MS = 2000,  /* for a peer that is back to answer at its known address */
};

struct peer {
    struct transport *transport;
    uint64_t id;
    char address[RAFT_ADDRESS_BYTES_MAX]; /* "": not known, all goes on `theirs` */
    struct rpc_channel *channel;
    struct rpc_channel *second; /* where it may be as well; NULL: not known */
    bool second_next;           /* whose turn it is */
    bool is_sought;             /* by transport_greet, since `second` was last tried */
    /* Of `second`; "": it is the one from transport_set_second. */
    char suggested[RAFT_ADDRESS_BYTES_MAX];
    _Atomic enum claim_route route; /* of `ours` */
    _Atomic uint64_t serial;        /* of `ours` */
    _Atomic uint64_t first_heard;   /* of `ours`; 0: nothing has arrived */
    bool gets_tickets;              /* on `ours` */
    bool hung_up;                   /* `ours` was cancelled, and its answers do not count */
    struct rpc_stream *ours;    /* a reference; NULL: none */
    struct rpc_stream *theirs;  /* where its newest frame came, if it opened that: a reference */
    struct rpc_stream *theirs_other; /* what `theirs` was before: a reference, or NULL */
    uint64_t echo_at_ns;
    struct rpc_channel *control_channel;
    struct rpc_stream *control; /* a reference; NULL: none */
    _Atomic uint64_t control_serial;
    _Atomic uint64_t control_first_heard;
    uint64_t control_retry_at_ns;
    _Atomic uint64_t control_trusted_until_ns; /* set without the lock */
    uint64_t returned_at_ns; /* when it opened a stream to us while it was astray */
    uint64_t opened_at_ns;
    uint64_t retry_at_ns;
    uint32_t failures;
    uint32_t refs;         /* the table's, and one an outgoing stream that is not closed */
    _Atomic bool answered; /* something came on `ours`; set without the lock */
    bool astray;           /* the stream before that ended without an answer */
    bool unreachable;
    bool closed; /* `theirs` has ended */
    bool control_opened;
};

struct second_address {
    uint64_t id;
    char address[RAFT_ADDRESS_BYTES_MAX];
};

struct transport {
    struct transport_options options;
    struct second_address seconds[RAFT_MEMBERS_MAX]; /* constant once members are set */
    size_t second_count;
    pthread_mutex_t lock;
    /* under lock */
    pthread_cond_t all_closed;
    struct peer *peers[TRANSPORT_PEERS_MAX];
    size_t peer_count;
    struct rng rng;
    uint32_t open_count;
    bool wake_sent;
    bool stopped;
    bool seeks; /* the group has no leader */
};

static bool stream_message(void *context, struct rpc_stream *stream, struct bytes message,
                           struct blob *owner);
static bool control_message(void *context, struct rpc_stream *stream, struct bytes message,
                            struct blob *owner);
static void stream_closed(void *context, struct rpc_stream *stream, int error, const char *text);

static const struct rpc_stream_events stream_events = {.message = stream_message,
                                                       .closed = stream_closed};
static const struct rpc_stream_events control_events = {.message = control_message,
                                                        .closed = stream_closed};

/* ---- life ------------------------------------------------------------------------------------ */

struct transport *transport_create(const struct transport_options *options)
{
    struct transport *transport = mem_calloc(1, sizeof(*transport));
    transport->options = *options;
    rng_init(&transport->rng, options->seed);
    pthread_mutex_init(&transport->lock, NULL);
    pthread_cond_init(&transport->all_closed, NULL);
    return transport;
}

static void peer_unref(struct peer *peer)
{
    if (--peer->refs == 0) {
        ASSERT(peer->ours == NULL);
        ASSERT(peer->theirs == NULL);
        free(peer);
    }
}

/* Takes the peer out of the table; what has to be done outside the lock is given to the caller. */
struct parting {
    struct rpc_channel *channel;
    struct rpc_channel *second;
    struct rpc_stream *ours;
    struct rpc_stream *theirs;
    struct rpc_channel *control_channel;
    struct rpc_stream *control;
    struct rpc_stream *theirs_other;
};

static struct parting peer_remove(struct transport *transport, size_t place)
{
    struct peer *peer = transport->peers[place];
    struct parting parting = {.channel = peer->channel,
                              .second = peer->second,
                              .ours = peer->ours,
                              .theirs = peer->theirs,
                              .control_channel = peer->control_channel,
                              .control = peer->control,
                              .theirs_other = peer->theirs_other};
    peer->theirs_other = NULL;
    peer->control_channel = NULL;
    peer->control = NULL;
    peer->channel = NULL;
    peer->second = NULL;
    peer->ours = NULL;
    peer->theirs = NULL;
    transport->peers[place] = transport->peers[--transport->peer_count];
    peer_unref(peer);
    return parting;
}

static void part(struct parting *parting)
{
    if (parting->ours != NULL) {
        rpc_stream_cancel(parting->ours);
        rpc_stream_unref(parting->ours);
    }
    rpc_stream_unref(parting->theirs);
    rpc_stream_unref(parting->theirs_other);
    rpc_channel_destroy(parting->channel); /* NULL is fine */
    rpc_channel_destroy(parting->second);
    rpc_channel_destroy(parting->control_channel); /* cancels its stream */
    rpc_stream_unref(parting->control);
}

void transport_stop(struct transport *transport)
{
    struct parting partings[TRANSPORT_PEERS_MAX];
    size_t count = 0;
    pthread_mutex_lock(&transport->lock);
    transport->stopped = true;
    while (transport->peer_count > 0) {
        partings[count++] = peer_remove(transport, 0);
    }
    pthread_mutex_unlock(&transport->lock);
    for (size_t i = 0; i < count; i++) {
        part(&partings[i]);
    }
    pthread_mutex_lock(&transport->lock);
    while (transport->open_count > 0) {
        pthread_cond_wait(&transport->all_closed, &transport->lock);
    }
    pthread_mutex_unlock(&transport->lock);
}

void transport_destroy(struct transport *transport)
{
    if (transport == NULL) {
        return;
    }
    ASSERT_CMP(transport->peer_count, ==, 0);
    ASSERT_CMP(transport->open_count, ==, 0);
    pthread_cond_destroy(&transport->all_closed);
    pthread_mutex_destroy(&transport->lock);
    free(transport);
}

/* ---- members --------------------------------------------------------------------------------- */

static size_t find_locked(const struct transport *transport, uint64_t id)
{
    size_t place = 0;
    while (place < transport->peer_count && transport->peers[place]->id != id) {
        place++;
    }
    return place; /* peer_count: not there */
}

static struct peer *add_locked(struct transport *transport, uint64_t id)
{
    struct peer *peer = mem_calloc(1, sizeof(*peer));
    peer->transport = transport;
    peer->id = id;
    peer->refs = 1;
    transport->peers[transport->peer_count++] = peer;
    return peer;
}

void transport_set_second(struct transport *transport, uint64_t id, const char *address)
{
    if (transport->second_count == RAFT_MEMBERS_MAX) {
        return;
    }
    struct second_address *second = &transport->seconds[transport->second_count++];
    second->id = id;
    snprintf(second->address, sizeof(second->address), "%s", address);
}

void transport_seek(struct transport *transport, bool has_no_leader)
{
    pthread_mutex_lock(&transport->lock);
    transport->seeks = has_no_leader;
    pthread_mutex_unlock(&transport->lock);
}

/* NULL: there is none, or it is the same. Connects to nobody yet. */
static struct rpc_channel *second_channel(const struct transport *transport,
                                          const struct raft_member *member)
{
    struct rpc_channel *channel = NULL;
    for (size_t i = 0; i < transport->second_count; i++) {
        const struct second_address *second = &transport->seconds[i];
        if (second->id == member->id && strcmp(second->address, member->address) != 0 &&
            rpc_channel_create(transport->options.rpc, second->address, &channel) != 0) {
            channel = NULL;
        }
    }
    return channel;
}

static void add_member(struct transport *transport, const struct raft_member *member)
{
    struct rpc_channel *channel = NULL;
    struct rpc_channel *control_channel = NULL;
    int error = rpc_channel_create(transport->options.rpc, member->address, &channel);
    if (error == 0) {
        error = rpc_channel_create(transport->options.rpc, member->address, &control_channel);
    }
    if (error != 0) {
        rpc_channel_destroy(channel);
        log_event(LOG_ERROR, "peer.bad_address", "peer=%" PRIu64 " address=%s error=%s", member->id,
                  member->address, err_name(error));
        return;
    }
    struct rpc_channel *second = second_channel(transport, member);
    pthread_mutex_lock(&transport->lock);
    bool fits = !transport->stopped && transport->peer_count < TRANSPORT_PEERS_MAX;
    if (fits) {
        struct peer *peer = add_locked(transport, member->id);
        snprintf(peer->address, sizeof(peer->address), "%s", member->address);
        peer->channel = channel;
        peer->second = second;
        peer->control_channel = control_channel;
    }
    pthread_mutex_unlock(&transport->lock);
    if (!fits) {
        rpc_channel_destroy(channel);
        rpc_channel_destroy(second);
        rpc_channel_destroy(control_channel);
    }
}

void transport_set_members(struct transport *transport, const struct raft_membership *membership)
{
    struct parting partings[TRANSPORT_PEERS_MAX];
    bool known[RAFT_MEMBERS_MAX] = {false};
    size_t parting_count = 0;
    pthread_mutex_lock(&transport->lock);
    for (size_t place = transport->peer_count; place > 0; place--) {
        struct peer *peer = transport->peers[place - 1];
        const struct raft_member *member = raft_membership_find(membership, peer->id);
        if (member != NULL && strcmp(member->address, peer->address) == 0) {
            known[member - membership->members] = true;
        } else if (member != NULL || peer->address[0] != '\0' || peer->theirs == NULL) {
            partings[parting_count++] = peer_remove(transport, place - 1);
        }
    }
    pthread_mutex_unlock(&transport->lock);
    for (size_t i = 0; i < parting_count; i++) {
        part(&partings[i]);
    }
    for (uint32_t i = 0; i < membership->count; i++) {
        if (!known[i] && membership->members[i].id != transport->options.self) {
            add_member(transport, &membership->members[i]);
        }
    }
}

/* True when somebody has to be woken: once for all that is noted until it is asked for. */
static bool note_loss_locked(struct transport *transport)
{
    bool wake = !transport->wake_sent && !transport->stopped;
    transport->wake_sent = transport->wake_sent || wake;
    return wake;
}

/* Nobody answers as this member at the address that we have. */
static bool is_astray(const struct peer *peer)
{
    return peer->hung_up ||
           (peer->astray && !atomic_load_explicit(&peer->answered, memory_order_relaxed));
}

void transport_learn(struct transport *transport, uint64_t from, struct rpc_stream *stream)
{
    struct rpc_stream *former = NULL;
    pthread_mutex_lock(&transport->lock);
    size_t place = find_locked(transport, from);
    struct peer *peer = place < transport->peer_count ? transport->peers[place] : NULL;
    if ((peer == NULL || peer->theirs != stream) && rpc_stream_has_ended(stream)) {
        pthread_mutex_unlock(&transport->lock); /* transport_forget may have run already */
        return;
    }
    if (peer == NULL && !transport->stopped && transport->peer_count < TRANSPORT_PEERS_MAX) {
        peer = add_locked(transport, from);
    }
    struct rpc_channel *reconnecting[2] = {NULL, NULL}; /* only this thread destroys them */
    if (peer != NULL && peer->theirs == NULL && is_astray(peer)) {
        peer->returned_at_ns = clock_now_ns(transport->options.clock);
        peer->retry_at_ns = 0;
        peer->failures = 0;
        reconnecting[0] = peer->channel;
        reconnecting[1] = peer->control_channel;
    }
    if (peer != NULL && peer->theirs != stream) {
        former = peer->theirs_other;
        peer->theirs_other = peer->theirs;
        peer->theirs = rpc_stream_ref(stream);
    }
    pthread_mutex_unlock(&transport->lock);
    rpc_stream_unref(former);
    if (reconnecting[0] != NULL) {
        rpc_channel_reset_backoff(reconnecting[0]);
        rpc_channel_reset_backoff(reconnecting[1]);
    }
}

void transport_forget(struct transport *transport, struct rpc_stream *stream)
{
    struct rpc_stream *silent[TRANSPORT_PEERS_MAX];
    struct parting partings[TRANSPORT_PEERS_MAX];
    uint32_t silent_count = 0;
    uint32_t parting_count = 0;
    uint32_t references = 0;
    bool wake = false;
    pthread_mutex_lock(&transport->lock);
    for (size_t place = transport->peer_count; place > 0; place--) {
        struct peer *peer = transport->peers[place - 1];
        if (peer->theirs_other == stream) {
            peer->theirs_other = NULL;
            references++;
        }
        if (peer->theirs != stream) {
            continue;
        }
        peer->theirs = NULL;
        peer->closed = true;
        peer->unreachable = peer->unreachable || is_astray(peer);
        references++;
        if (peer->ours != NULL) {
            silent[silent_count++] = rpc_stream_ref(peer->ours);
        }
        wake = note_loss_locked(transport) || wake;
        if (peer->address[0] == '\0' && peer->second == NULL) {
            /* nothing leads to it any more */
            partings[parting_count++] = peer_remove(transport, place - 1);
        }
    }
    pthread_mutex_unlock(&transport->lock);
    for (uint32_t i = 0; i < parting_count; i++) {
        part(&partings[i]);
    }
    for (uint32_t i = 0; i < references; i++) {
        rpc_stream_unref(stream);
    }
    for (uint32_t i = 0; i < silent_count; i++) { /* the only way left on which it may speak */
        rpc_stream_resume(silent[i]);
        rpc_stream_unref(silent[i]);
    }
    if (wake) {
        transport->options.wake(transport->options.context);
    }
}

/* ---- sending --------------------------------------------------------------------------------- */

static void set_back_off_locked(struct peer *peer)
{
    struct transport *transport = peer->transport;
    uint64_t now_ns = clock_now_ns(transport->options.clock);
    if (peer->opened_at_ns != 0 && now_ns - peer->opened_at_ns > STEADY_MS * NS_PER_MS) {
        peer->failures = 0;
    }
    uint64_t delay_ms = backoff_delay(BACKOFF_FIRST_MS, BACKOFF_MAX_MS, peer->failures++);
    peer->retry_at_ns = now_ns + backoff_jitter(&transport->rng, delay_ms * NS_PER_MS);
}

static int open_stream(struct peer *peer, struct rpc_channel *channel,
                       const struct rpc_stream_events *events, uint64_t queue_bytes_max,
                       struct rpc_stream **out)
{
    const struct transport_options *options = &peer->transport->options;
    struct buf vouchers = {0};
    options->opening(options->context, peer->id, &vouchers);
    int error = rpc_stream_open_vouched(channel, METHOD_PEER_MESSAGES, buf_view(&vouchers), events,
                                        peer, queue_bytes_max, out);
    buf_deinit(&vouchers);
    return error;
}

static void open_locked(struct peer *peer)
{
    struct transport *transport = peer->transport;
    uint64_t now_ns = clock_now_ns(transport->options.clock);
    struct rpc_channel *channel = peer->channel != NULL ? peer->channel : peer->second;
    if (channel == NULL || now_ns < peer->retry_at_ns) {
        return;
    }
    if (peer->second != NULL && peer->astray && (transport->seeks || peer->is_sought)) {
        peer->second_next = !peer->second_next;
        peer->is_sought = peer->is_sought && !peer->second_next;
        channel = peer->second_next ? peer->second : channel;
    }
    bool is_flag = channel == peer->second && peer->suggested[0] == '\0';
    peer->route = is_flag ? CLAIM_AT_FLAG : CLAIM_AT_ADDRESS;
    peer->serial = tickets_next_serial(transport->options.tickets);
    peer->first_heard = 0;
    peer->gets_tickets = !is_flag;
    peer->hung_up = false;
    atomic_store_explicit(&peer->answered, false, memory_order_relaxed);
    int error = open_stream(peer, channel, &stream_events, TRANSPORT_QUEUE_BYTES_MAX, &peer->ours);
    if (error != 0) {
        peer->ours = NULL;
        set_back_off_locked(peer);
        return;
    }
    rpc_stream_allow_bundles(peer->ours);
    peer->opened_at_ns = now_ns;
    peer->refs++;
    transport->open_count++;
}

/* It is opened before it is needed: on a slow link, connecting takes longer than an election timeout. */
static void open_control_locked(struct peer *peer)
{
    struct transport *transport = peer->transport;
    uint64_t now_ns = clock_now_ns(transport->options.clock);
    if (now_ns < peer->control_retry_at_ns) {
        return;
    }
    peer->control_retry_at_ns = now_ns + CONTROL_RETRY_MS * NS_PER_MS;
    peer->control_serial = tickets_next_serial(transport->options.tickets);
    peer->control_first_heard = 0;
    if (open_stream(peer, peer->control_channel, &control_events, CONTROL_QUEUE_BYTES_MAX,
                    &peer->control) != 0) {
        peer->control = NULL;
        return;
    }
    peer->control_opened = true;
    peer->refs++;
    transport->open_count++;
}

static bool note_unreachable_locked(struct transport *transport, struct peer *peer)
{
    peer->unreachable = true;
    return note_loss_locked(transport);
}

/* The peer's other stream, if it is due for a copy of a reply. Otherwise the peer would receive nothing
 * on its data connection during a long transfer, and its keepalive ping would time out behind the data. */
static struct rpc_stream *echo_stream_locked(struct peer *peer)
{
    uint64_t now_ns = clock_now_ns(peer->transport->options.clock);
    if (now_ns < peer->echo_at_ns) {
        return NULL;
    }
    peer->echo_at_ns = now_ns + ECHO_INTERVAL_MS * NS_PER_MS;
    return peer->theirs_other;
}

/* The stream that leads to it; NULL: none does now. `also`: a second one that may, NULL as a rule. What
 * arrives twice does no harm, and only what is sent there shows whether it is at its address again. */
static struct rpc_stream *way_to_locked(struct peer *peer, bool replies, bool is_large,
                                        struct rpc_stream **also)
{
    bool known = peer->address[0] != '\0';
    *also = NULL;
    if (peer->theirs != NULL && (replies || !known)) {
        *also = replies ? echo_stream_locked(peer) : NULL;
        return peer->theirs;
    }
    if (known && peer->ours == NULL) {
        open_locked(peer);
    }
    if (known && peer->ours != NULL && peer->control == NULL) {
        open_control_locked(peer);
    }
    if (peer->theirs != NULL && is_astray(peer) && is_large) {
        /* Most likely it has only restarted. Data on its stream would hold up heartbeats, and be sent
         * again once ours is connected. */
        uint64_t now_ns = clock_now_ns(peer->transport->options.clock);
        return now_ns - peer->returned_at_ns < RETURN_GRACE_MS * NS_PER_MS ? NULL : peer->theirs;
    }
    if (peer->theirs != NULL && is_astray(peer)) {
        *also = peer->ours;
        return peer->theirs;
    }
    return peer->ours;
}

/* The ticket to send on `stream`, or 0. */
static uint64_t ticket_locked(const struct peer *peer, const struct rpc_stream *stream)
{
    bool is_due = stream != NULL && stream == peer->ours && peer->gets_tickets;
    return is_due ? tickets_current(peer->transport->options.tickets) : 0;
}

static void append_echoes(struct transport *transport, uint64_t id, struct buf *frame)
{
    struct echoes echoes = tickets_echoes(transport->options.tickets, id);
    msg_frame_append_echoes(frame, echoes.admitted, echoes.refused);
}

/* takes the reference to `stream`. `ticket` may be 0. Returns whether the stream accepted the frame. */
static bool send_copy(struct rpc_stream *stream, const struct buf *frame, uint64_t ticket)
{
    struct buf copy = {0};
    buf_append_bytes(&copy, buf_view(frame));
    if (ticket != 0) {
        msg_frame_append_ticket(&copy, ticket);
    }
    int error = rpc_stream_send(stream, &copy);
    buf_deinit(&copy);
    rpc_stream_unref(stream);
    return error == 0;
}

/* Returns false if the frame must take the data stream as well. */
static bool send_on_control(struct transport *transport, uint64_t id, const struct buf *frame)
{
    struct rpc_stream *control = NULL;
    uint64_t trusted_until_ns = 0;
    pthread_mutex_lock(&transport->lock);
    size_t place = find_locked(transport, id);
    if (place < transport->peer_count && transport->peers[place]->control != NULL) {
        control = rpc_stream_ref(transport->peers[place]->control);
        trusted_until_ns = transport->peers[place]->control_trusted_until_ns;
    }
    pthread_mutex_unlock(&transport->lock);
    return control != NULL && send_copy(control, frame, 0) &&
           clock_now_ns(transport->options.clock) < trusted_until_ns;
}

void transport_send(struct transport *transport, uint64_t id, struct buf *frame,
                    enum frame_kind kind)
{
    append_echoes(transport, id, frame);
    if (kind == FRAME_URGENT && send_on_control(transport, id, frame)) {
        metric_add(&peer_frames_sent_count, 1);
        buf_deinit(frame);
        return;
    }
    struct rpc_stream *stream = NULL;
    struct rpc_stream *also = NULL;
    uint64_t ticket = 0;
    uint64_t also_ticket = 0;
    bool wake = false;
    pthread_mutex_lock(&transport->lock);
    size_t place = find_locked(transport, id);
    if (place < transport->peer_count) {
        stream = way_to_locked(transport->peers[place], kind == FRAME_REPLIES,
                               frame->size >= LARGE_FRAME_BYTES, &also);
        ticket = ticket_locked(transport->peers[place], stream);
        also_ticket = ticket_locked(transport->peers[place], also);
        stream = stream == NULL ? NULL : rpc_stream_ref(stream);
        also = also == NULL ? NULL : rpc_stream_ref(also);
        wake = transport->peers[place]->control_opened && note_loss_locked(transport);
    }
    pthread_mutex_unlock(&transport->lock);
    if (wake) {
        transport->options.wake(transport->options.context);
    }
    if (also != NULL) {
        (void)send_copy(also, frame, also_ticket);
    }
    if (ticket != 0) {
        msg_frame_append_ticket(frame, ticket);
    }

    int error = stream == NULL ? ERR_UNAVAILABLE : rpc_stream_send(stream, frame);
    rpc_stream_unref(stream);
    metric_add(error == 0 ? &peer_frames_sent_count : &peer_frames_dropped_count, 1);
    if (error == 0) {
        return;
    }
    buf_deinit(frame);
    pthread_mutex_lock(&transport->lock);
    place = find_locked(transport, id);
    wake = place < transport->peer_count &&
           note_unreachable_locked(transport, transport->peers[place]);
    pthread_mutex_unlock(&transport->lock);
    if (wake) {
        transport->options.wake(transport->options.context);
    }
}

static struct peer *peer_locked(const struct transport *transport, uint64_t id)
{
    size_t place = find_locked(transport, id);
    return place < transport->peer_count ? transport->peers[place] : NULL;
}

void transport_answer(struct transport *transport, uint64_t id, struct rpc_stream *stream,
                      struct buf *frame)
{
    append_echoes(transport, id, frame);
    (void)!rpc_stream_send(stream, frame); /* the peer greets again */
    buf_deinit(frame);
}

void transport_settle(struct transport *transport, const struct transport_origin *origin,
                      bool is_right)
{
    pthread_mutex_lock(&transport->lock);
    struct peer *peer = peer_locked(transport, origin->peer);
    bool is_current = peer != NULL && peer->serial == origin->serial;
    if (is_current && is_right) {
        peer->gets_tickets = true;
    }
    pthread_mutex_unlock(&transport->lock);
    if (is_current && !is_right) {
        transport_hang_up(transport, origin->peer);
    }
}

void transport_hang_up(struct transport *transport, uint64_t id)
{
    struct rpc_stream *stream = NULL;
    pthread_mutex_lock(&transport->lock);
    struct peer *peer = peer_locked(transport, id);
    if (peer != NULL && peer->ours != NULL) {
        peer->hung_up = true;
        stream = rpc_stream_ref(peer->ours);
    }
    pthread_mutex_unlock(&transport->lock);
    if (stream != NULL) {
        rpc_stream_cancel(stream);
        rpc_stream_unref(stream);
    }
}

void transport_suggest(struct transport *transport, uint64_t id, const char *address)
{
    struct rpc_channel *channel = NULL;
    if (rpc_channel_create(transport->options.rpc, address, &channel) != 0) {
        return;
    }
    bool is_waiting = false;
    pthread_mutex_lock(&transport->lock);
    struct peer *peer = peer_locked(transport, id);
    if (peer == NULL && !transport->stopped && transport->peer_count < TRANSPORT_PEERS_MAX) {
        peer = add_locked(transport, id);
    }
    if (peer != NULL && strcmp(peer->address, address) != 0 &&
        strcmp(peer->suggested, address) != 0) {
        struct rpc_channel *former = peer->second;
        peer->second = channel;
        channel = former;
        snprintf(peer->suggested, sizeof(peer->suggested), "%s", address);
        peer->second_next = false;
        is_waiting = !atomic_load_explicit(&peer->answered, memory_order_relaxed);
    }
    pthread_mutex_unlock(&transport->lock);
    rpc_channel_destroy(channel);
    if (is_waiting) { /* for a machine that is gone, perhaps until the connection times out */
        transport_hang_up(transport, id);
    }
}

void transport_greet(struct transport *transport, uint64_t id, struct buf *frame)
{
    struct rpc_channel *channels[3] = {NULL}; /* only this thread destroys them */
    struct rpc_stream *stream = NULL;
    pthread_mutex_lock(&transport->lock);
    struct peer *peer = peer_locked(transport, id);
    if (peer != NULL) {
        peer->is_sought = true;
    }
    if (peer != NULL && peer->ours == NULL) {
        channels[0] = peer->channel;
        channels[1] = peer->control_channel;
        channels[2] = peer->second;
        peer->retry_at_ns = 0;
        peer->failures = 0;
        open_locked(peer);
    }
    stream = peer != NULL && peer->ours != NULL ? rpc_stream_ref(peer->ours) : NULL;
    uint64_t ticket = stream != NULL ? ticket_locked(peer, stream) : 0;
    pthread_mutex_unlock(&transport->lock);
    for (size_t i = 0; i < sizeof(channels) / sizeof(channels[0]); i++) {
        if (channels[i] != NULL) {
            rpc_channel_reset_backoff(channels[i]);
        }
    }
    if (stream != NULL) {
        append_echoes(transport, id, frame);
        (void)send_copy(stream, frame, ticket);
    }
    buf_deinit(frame);
}

void transport_rest(struct transport *transport, uint64_t id)
{
    struct rpc_stream *stream = NULL;
    pthread_mutex_lock(&transport->lock);
    size_t place = find_locked(transport, id);
    struct peer *peer = place < transport->peer_count ? transport->peers[place] : NULL;
    /* Who has opened none to us may know no way to, and speak on ours whenever it likes. */
    if (peer != NULL && peer->ours != NULL && peer->theirs != NULL) {
        stream = rpc_stream_ref(peer->ours);
    }
    pthread_mutex_unlock(&transport->lock);
    if (stream != NULL) {
        rpc_stream_rest(stream);
        rpc_stream_unref(stream);
    }
}

size_t transport_losses(struct transport *transport, struct transport_loss out[TRANSPORT_PEERS_MAX])
{
    size_t count = 0;
    pthread_mutex_lock(&transport->lock);
    transport->wake_sent = false;
    for (size_t i = 0; i < transport->peer_count; i++) {
        struct peer *peer = transport->peers[i];
        if (peer->unreachable || peer->closed || peer->control_opened) {
            out[count++] = (struct transport_loss){.peer = peer->id,
                                                   .unreachable = peer->unreachable,
                                                   .closed = peer->closed,
                                                   .control_opened = peer->control_opened};
            peer->control_opened = false;
            peer->unreachable = false;
            peer->closed = false;
        }
    }
    pthread_mutex_unlock(&transport->lock);
    return count;
}

/* ---- rpc's callbacks ------------------------------------------------------------------------- */

static bool pass_on(struct peer *peer, enum claim_route route, uint64_t serial,
                    _Atomic uint64_t *first_heard, struct bytes message, struct blob *owner)
{
    struct transport *transport = peer->transport;
    if (!atomic_load_explicit(&peer->answered, memory_order_relaxed)) {
        atomic_store_explicit(&peer->answered, true, memory_order_relaxed);
    }
    if (*first_heard == 0) {
        *first_heard = tickets_next_serial(transport->options.tickets);
    }
    const struct transport_origin origin = {
        .peer = peer->id, .route = route, .serial = serial, .first_heard = *first_heard};
    transport->options.received(transport->options.context, origin, message, owner);
    return true;
}

static bool stream_message(void *context, struct rpc_stream *stream, struct bytes message,
                           struct blob *owner)
{
    struct peer *peer = context;
    (void)stream;
    return pass_on(peer, peer->route, peer->serial, &peer->first_heard, message, owner);
}

static bool control_message(void *context, struct rpc_stream *stream, struct bytes message,
                            struct blob *owner)
{
    struct peer *peer = context;
    peer->control_trusted_until_ns =
        clock_now_ns(peer->transport->options.clock) + CONTROL_TRUSTED_MS * NS_PER_MS;
    (void)stream;
    /* After a name has moved, the two connections may lead to different processes. */
    return pass_on(peer, CLAIM_UNVERIFIED, peer->control_serial, &peer->control_first_heard,
                   message, owner);
}

static void stream_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    struct peer *peer = context;
    struct transport *transport = peer->transport;
    struct rpc_stream *former = NULL;
    bool wake = false;
    LOG_DBG("peer.stream_closed", "peer=%" PRIu64 " error=%s text=%s", peer->id, err_name(error),
            text);
    pthread_mutex_lock(&transport->lock);
    if (peer->ours == stream) {
        /* All has left on the other one, too. */
        bool needless = peer->theirs != NULL && !peer->hung_up && is_astray(peer);
        former = peer->ours;
        peer->ours = NULL;
        peer->astray =
            peer->hung_up || !atomic_load_explicit(&peer->answered, memory_order_relaxed);
        set_back_off_locked(peer);
        wake = !needless && note_unreachable_locked(transport, peer);
    } else if (peer->control == stream) {
        former = peer->control;
        peer->control = NULL;
    }
    peer_unref(peer);
    pthread_mutex_unlock(&transport->lock);
    rpc_stream_unref(former);
    if (wake) {
        transport->options.wake(transport->options.context);
    }
    /* Last: after this the transport may be gone. */
    pthread_mutex_lock(&transport->lock);
    transport->open_count--;
    if (transport->open_count == 0) {
        pthread_cond_broadcast(&transport->all_closed);
    }
    pthread_mutex_unlock(&transport->lock);
}
