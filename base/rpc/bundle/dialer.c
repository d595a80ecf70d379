/* The client's side of attaching: groups streams by the process that they lead to, and keeps a trunk
 * for each group. Streams and trunks only report changes. A timer then acts on them, so trunks are
 * opened in no scope. */
#include "base/backoff.h"
#include "base/codec.h"
#include "base/limits/peer.h"
#include "base/min_max.h"
#include "base/rpc/bundle/bundle.h"
#include "base/rpc/bundle/lane.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>

enum {
    MESSAGES_MIN = 8, /* so that short-lived streams cause no extra connection */
    RETRY_FIRST_MS = 250,
    RETRY_MAX_MS = 60 * 1000,
    HOST_BYTES = 256,
    ADDRESS_BYTES = HOST_BYTES + INET6_ADDRSTRLEN + 16,
    IPV4_OFFSET = 12,
};

/* Streams may share a trunk if these are equal. */
struct identity {
    uint64_t process_id;
    struct peer_address address; /* of the trunk */
    uint32_t tls_generation;     /* stands for this process's certificate */
    const char *certificate;     /* the server's; "" without TLS */
};

struct destination {
    struct rpc__dialer *dialer;
    struct identity identity;
    char *certificate;
    char address[ADDRESS_BYTES];
    struct rpc__link waiting; /* lanes */
    struct rpc_channel *channel;
    struct rpc__trunk *trunk; /* until it has closed, or NULL */
    bool is_greeted;          /* the trunk leads to the right process */
    uint32_t failure_count;
    uint64_t retry_ns;
};

struct rpc__dialer {
    struct rpc *rpc;
    pthread_mutex_t lock;    /* also guards the destinations */
    struct rpc_timer *timer; /* NULL: stopped */
    ARRAY(struct destination *) destinations;
};

static void review_soon_locked(struct rpc__dialer *dialer)
{
    if (dialer->timer != NULL) {
        rpc_timer_set(dialer->timer, 0);
    }
}

/* --- trunks --- */

static bool handle_hello(struct rpc__trunk *trunk, const struct rpc__record *record)
{
    struct destination *destination = trunk->owner;
    const char *certificate = rpc__stream_certificate(trunk->stream);
    pthread_mutex_lock(&destination->dialer->lock);
    bool is_valid = record->kind == RPC__RECORD_HELLO && !destination->is_greeted &&
                    record->value == destination->identity.process_id &&
                    strcmp(certificate, destination->certificate) == 0;
    if (is_valid) {
        destination->is_greeted = true;
        destination->failure_count = 0;
        review_soon_locked(destination->dialer);
    }
    pthread_mutex_unlock(&destination->dialer->lock);
    return is_valid;
}

static void back_off_locked(struct destination *destination)
{
    uint64_t delay_ms = backoff_delay(RETRY_FIRST_MS, RETRY_MAX_MS, destination->failure_count++);
    destination->retry_ns = clock_now_ns(clock_system()) + (delay_ms * NS_PER_MS);
}

static void trunk_closed(struct rpc__trunk *trunk)
{
    struct destination *destination = trunk->owner;
    struct rpc__dialer *dialer = destination->dialer;
    pthread_mutex_lock(&dialer->lock);
    rpc_channel_destroy(destination->channel);
    destination->channel = NULL;
    destination->trunk = NULL;
    destination->is_greeted = false;
    back_off_locked(destination);
    review_soon_locked(dialer);
    pthread_mutex_unlock(&dialer->lock);
}

static void open_trunk_locked(struct destination *destination)
{
    struct rpc *rpc = destination->dialer->rpc;
    enum rpc_protocol protocol = rpc->tls != NULL ? RPC_PROTOCOL_TLS : RPC_PROTOCOL_UNKNOWN;
    if (rpc__channel_create(rpc, destination->address, protocol, &destination->channel) != 0) {
        back_off_locked(destination); /* the announced port is 0 */
        return;
    }
    destination->channel->is_for_trunk = true;
    struct rpc__trunk *trunk = rpc__trunk_create(rpc, rpc->trunk_idle_ns);
    trunk->handshake = handle_hello;
    trunk->closed = trunk_closed;
    trunk->owner = destination;
    destination->trunk = trunk;
    int error = rpc_stream_open(destination->channel, RPC__TRUNK_METHOD, &rpc__trunk_events, trunk,
                                RPC_MESSAGE_BYTES_MAX, &trunk->stream);
    ASSERT_CMP(error, ==, 0);
    rpc__trunk_start(trunk);
}

/* --- reviewing --- */

/* A stream that does not fit stays direct. */
static void attach_waiting_locked(struct destination *destination)
{
    rpc_bundle_begin();
    while (destination->waiting.next != &destination->waiting) {
        struct rpc__lane *lane =
            RPC_CONTAINER_OF(destination->waiting.next, struct rpc__lane, waiting);
        pthread_mutex_lock(&destination->trunk->lock);
        bool is_broken = destination->trunk->is_broken;
        pthread_mutex_unlock(&destination->trunk->lock);
        if (is_broken) {
            break; /* the others wait for the next trunk */
        }
        rpc__list_remove(&lane->waiting);
        (void)rpc__lane_attach(lane->entry.stream, destination->trunk, 0);
    }
    rpc_bundle_end();
}

static bool needs_trunk_locked(const struct destination *destination)
{
    bool has_several = destination->waiting.next != destination->waiting.previous;
    return destination->trunk == NULL && has_several &&
           destination->identity.tls_generation == rpc__tls_generation(destination->dialer->rpc);
}

static void destination_destroy(struct destination *destination)
{
    ASSERT(destination->trunk == NULL);
    ASSERT(destination->waiting.next == &destination->waiting);
    free(destination->certificate);
    free(destination);
}

static void review_locked(struct rpc__dialer *dialer)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    uint64_t next_ns = UINT64_MAX;
    for (size_t i = dialer->destinations.count; i-- > 0;) {
        struct destination *destination = dialer->destinations.items[i];
        if (destination->is_greeted) {
            attach_waiting_locked(destination);
        } else if (now_ns >= destination->retry_ns && needs_trunk_locked(destination)) {
            open_trunk_locked(destination);
        }
        if (now_ns < destination->retry_ns) {
            next_ns = min_of(next_ns, destination->retry_ns);
        } else if (destination->trunk == NULL &&
                   destination->waiting.next == &destination->waiting) {
            destination_destroy(destination);
            dialer->destinations.items[i] =
                dialer->destinations.items[--dialer->destinations.count];
        }
    }
    rpc_timer_set(dialer->timer, next_ns);
}

static void review(void *context)
{
    struct rpc__dialer *dialer = context;
    pthread_mutex_lock(&dialer->lock);
    if (dialer->timer != NULL) {
        review_locked(dialer);
    }
    pthread_mutex_unlock(&dialer->lock);
}

/* --- streams --- */

static bool identities_equal(const struct identity *a, const struct identity *b)
{
    return a->process_id == b->process_id && a->tls_generation == b->tls_generation &&
           memcmp(&a->address, &b->address, sizeof(a->address)) == 0 &&
           strcmp(a->certificate, b->certificate) == 0;
}

/* The trunk's IP address and port, with the name that `channel` expects in the certificate. */
static void format_address(const struct rpc_channel *channel, struct peer_address peer,
                           char out[ADDRESS_BYTES])
{
    struct in6_addr ip;
    memcpy(&ip, peer.ip, sizeof(ip));
    bool is_ipv4 = IN6_IS_ADDR_V4MAPPED(&ip);
    char text[INET6_ADDRSTRLEN] = "";
    (void)inet_ntop(is_ipv4 ? AF_INET : AF_INET6, is_ipv4 ? peer.ip + IPV4_OFFSET : peer.ip, text,
                    sizeof(text));
    char name[HOST_BYTES];
    rpc__channel_tls_name(channel, name);
    (void)snprintf(out, ADDRESS_BYTES, is_ipv4 ? "%s%s%s:%u" : "%s%s[%s]:%u", name,
                   name[0] != '\0' ? "@" : "", text, (unsigned)peer.port);
}

static struct destination *find_or_add_locked(struct rpc__dialer *dialer,
                                              const struct identity *identity,
                                              const struct rpc_channel *channel)
{
    for (size_t i = 0; i < dialer->destinations.count; i++) {
        if (identities_equal(&dialer->destinations.items[i]->identity, identity)) {
            return dialer->destinations.items[i];
        }
    }
    struct destination *destination = mem_calloc(1, sizeof(*destination));
    destination->dialer = dialer;
    destination->certificate = mem_strdup(identity->certificate);
    destination->identity = *identity;
    destination->identity.certificate = destination->certificate;
    format_address(channel, identity->address, destination->address);
    rpc__list_init(&destination->waiting);
    ARRAY_PUSH(&dialer->destinations, destination);
    return destination;
}

/* False: the stream cannot attach. `*key` is a view of its metadata. */
static bool read_announcement(struct rpc_stream *stream, struct identity *out, struct bytes *key)
{
    struct reader reader = reader_of(rpc__metadata_find(&stream->initial, RPC__ANNOUNCEMENT_KEY));
    uint16_t port_offset = get_u16(&reader);
    out->process_id = get_u64(&reader);
    *key = get_bytes(&reader, RPC__LANE_KEY_BYTES);
    if (reader.failed) {
        return false;
    }
    char *peer = rpc__peer_of_call(stream->call);
    out->address = peer_of_uri(peer);
    gpr_free(peer);
    bool is_known = out->address.port != 0;
    out->address.port = (uint16_t)(out->address.port + port_offset);
    out->tls_generation = stream->tls_generation;
    out->certificate = rpc__stream_certificate(stream);
    return is_known && (stream->channel->rpc->tls == NULL || out->certificate[0] != '\0');
}

void rpc_stream_allow_bundles(struct rpc_stream *stream)
{
    ASSERT(stream->channel != NULL);
    stream->wants_bundles = true;
}

void rpc__dialer_consider(struct rpc_stream *stream)
{
    pthread_mutex_lock(&stream->lock);
    bool is_due = stream->lane == NULL && !stream->awaits_headers &&
                  stream->direct_sent_count + stream->direct_received_count >= MESSAGES_MIN;
    pthread_mutex_unlock(&stream->lock);
    if (!is_due) {
        return;
    }
    stream->wants_bundles = false;
    struct identity identity;
    struct bytes key;
    if (!read_announcement(stream, &identity, &key)) {
        return;
    }
    struct rpc__lane *lane = rpc__lane_create(stream);
    memcpy(lane->key, key.data, sizeof(lane->key));
    pthread_mutex_lock(&stream->lock);
    stream->lane = lane;
    pthread_mutex_unlock(&stream->lock);

    struct rpc__dialer *dialer = stream->channel->rpc->dialer;
    pthread_mutex_lock(&dialer->lock);
    rpc__list_add(&find_or_add_locked(dialer, &identity, stream->channel)->waiting, &lane->waiting);
    review_soon_locked(dialer);
    pthread_mutex_unlock(&dialer->lock);
}

void rpc__dialer_forget(struct rpc_stream *stream)
{
    struct rpc__dialer *dialer = stream->channel->rpc->dialer;
    pthread_mutex_lock(&dialer->lock);
    if (stream->lane->waiting.next != NULL) {
        rpc__list_remove(&stream->lane->waiting);
        review_soon_locked(dialer);
    }
    pthread_mutex_unlock(&dialer->lock);
}

/* --- life --- */

struct rpc__dialer *rpc__dialer_create(struct rpc *rpc)
{
    struct rpc__dialer *dialer = mem_calloc(1, sizeof(*dialer));
    dialer->rpc = rpc;
    pthread_mutex_init(&dialer->lock, NULL);
    struct scope *outer = scope_enter(NULL);
    dialer->timer = rpc_timer_create(rpc, review, dialer);
    (void)scope_enter(outer);
    return dialer;
}

void rpc__dialer_stop(struct rpc__dialer *dialer)
{
    pthread_mutex_lock(&dialer->lock);
    struct rpc_timer *timer = dialer->timer;
    dialer->timer = NULL;
    for (size_t i = 0; i < dialer->destinations.count; i++) {
        rpc_channel_destroy(dialer->destinations.items[i]->channel);
        dialer->destinations.items[i]->channel = NULL;
    }
    pthread_mutex_unlock(&dialer->lock);
    rpc_timer_destroy(timer);
}

void rpc__dialer_destroy(struct rpc__dialer *dialer)
{
    for (size_t i = 0; i < dialer->destinations.count; i++) {
        destination_destroy(dialer->destinations.items[i]);
    }
    ARRAY_DEINIT(&dialer->destinations);
    pthread_mutex_destroy(&dialer->lock);
    free(dialer);
}
