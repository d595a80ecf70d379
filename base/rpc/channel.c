/* Channels: one connection to one address, made when it is first needed and again after it broke.
 *
 * A channel's struct lives until it was destroyed by its user and its last call or stream has
 * ended; the calls hold references. A request or stream is in the channel's list exactly while its
 * core call may be cancelled, so destroying the channel cancels what is listed, under the lock that
 * guards the list, and waits for nobody.
 *
 * A connection is the core's channel. When the process has new certificates, the channel's next
 * call makes a new one; who is under way holds the former one, which closes behind the last.
 * The same happens when the channel's route (routes.h) changes between TLS and plaintext, and when
 * the channel is disconnected and its entry in the hosts file (hosts_file.h) has changed.
 *
 * Shared channels offer their connection in a list of their rpc. A channel withdraws the offer before
 * it releases the connection, so the list needs no reference of its own. */
#include "base/flags/flags.h"
#include "base/mutant.h"
#include "base/rpc/lifetime/handshakes.h"
#include "base/rpc/resolver/hosts_file.h"
#include "base/rpc/routes.h"
#include "base/rpc/rpc_internal.h"
#include <arpa/inet.h>
#include <netdb.h>
#include <stdio.h>
#include <string.h>

#define DNS_SCHEME "dns:///"

enum {
    /* One attempt; the core's name for it is the minimal reconnect backoff. */
    CONNECT_TIMEOUT_MS = 2000,
    /* With TLS. When many come at once, some wait for longer than that, and if all gave up then and
     * came again, the servers would be busy with handshakes that nobody waits for, for ever. */
    CONNECT_TLS_TIMEOUT_MS = RPC_HANDSHAKE_TLS_TIMEOUT_MS,
    BACKOFF_FIRST_MS = 100,
    BACKOFF_MAX_MS = 1000,
    RESOLVE_INTERVAL_MS = 1000,
};

void rpc__channel_ref(struct rpc_channel *channel)
{
    atomic_fetch_add_explicit(&channel->refs, 1, memory_order_relaxed);
}

void rpc__channel_unref(struct rpc_channel *channel)
{
    if (atomic_fetch_sub_explicit(&channel->refs, 1, memory_order_acq_rel) != 1) {
        return;
    }
    struct rpc *rpc = channel->owner;
    pthread_mutex_destroy(&channel->lock);
    free(channel->target);
    free(channel->tls_name);
    free(channel);
    pthread_mutex_lock(&rpc->lock);
    rpc->channels_live--;
    pthread_cond_signal(&rpc->idle);
    pthread_mutex_unlock(&rpc->lock);
}

/* Numeric addresses skip the resolver. The three slashes keep the target different from any peer's
 * name. */
static bool target_of_address(const char *address, char *target, size_t size)
{
    char host[256];
    char port[6];
    if (parse_address(address) != 0 || !rpc__address_split(address, host, port)) {
        return false;
    }
    struct in6_addr binary;
    int written = 0;
    if (inet_pton(AF_INET, host, &binary) == 1) {
        written = snprintf(target, size, "ipv4:///%s:%s", host, port);
    } else if (inet_pton(AF_INET6, host, &binary) == 1) {
        written = snprintf(target, size, "ipv6:///%%5B%s%%5D:%s", host, port);
    } else {
        written = snprintf(target, size, DNS_SCHEME "%s:%s", host, port);
    }
    return written > 0 && (size_t)written < size;
}

/* How a channel of a process with TLS connects. A connection is replaced when this changes. */
struct plan {
    struct rpc__route *route; /* NULL: a failure does not change the protocol */
    uint32_t epoch;           /* of the route */
    uint32_t end_count;       /* rpc__routes_end_count */
    bool plaintext;
};

static struct plan plan_of(const struct rpc_channel *channel)
{
    struct plan plan = {.plaintext = channel->protocol == RPC_PROTOCOL_PLAINTEXT};
    if (channel->route != NULL && channel->protocol == RPC_PROTOCOL_UNKNOWN) {
        const struct rpc__routes *routes = rpc__tls_routes(channel->rpc);
        plan.end_count = rpc__routes_end_count(routes);
        if (rpc__routes_allow_plaintext(routes)) {
            plan.route = channel->route;
            plan.epoch = atomic_load(&plan.route->epoch);
            plan.plaintext = rpc__epoch_is_plaintext(plan.epoch);
        }
    }
    return plan;
}

static bool plans_equal(const struct plan *a, const struct plan *b)
{
    return a->route == b->route && a->epoch == b->epoch && a->end_count == b->end_count;
}

struct rpc__connection {
    _Atomic uint32_t refs;
    grpc_channel *channel;
    struct rpc__attempts *attempts; /* NULL without TLS */
    struct rpc__closer *closer;
    struct plan plan;
    char *target; /* the channel's, or its addresses from the hosts file */
    /* Under the lock of the channels' owner, while it is offered: */
    const struct rpc_channel *offered_by;
    struct rpc__connection *next_offer;
    uint32_t tls_generation;
};

bool rpc__channel_call_not_sent(const struct rpc__connection *connection, grpc_call *call,
                                const char *text)
{
    /* What the core says when it found no connection for the call. It says nothing else that would
     * prove it (a deadline that passes while it still connects proves nothing), so only these words
     * count. */
    if (strncmp(text, "failed to connect to all addresses", 34) != 0 &&
        strncmp(text, "errors resolving ", 17) != 0 &&
        strncmp(text, "DNS resolution failed", 21) != 0) {
        return false;
    }
    /* The text must not be from a server: once a server has answered, its name replaces the
     * connection's target. */
    char *peer = grpc_call_get_peer(call);
    bool unanswered = strcmp(peer, connection->target) == 0;
    gpr_free(peer);
    return unanswered;
}

/* "NAME:PORT", or NULL for a numeric target. */
static const char *name_of_target(const char *target)
{
    size_t size = strlen(DNS_SCHEME);
    return strncmp(target, DNS_SCHEME, size) == 0 ? target + size : NULL;
}

void rpc__channel_tls_name(const struct rpc_channel *channel, char out[256])
{
    const char *address = name_of_target(channel->target);
    char port[6];
    if (channel->tls_name != NULL || address == NULL || !rpc__address_split(address, out, port)) {
        (void)snprintf(out, 256, "%s", channel->tls_name != NULL ? channel->tls_name : "");
    }
}

/* gives */
static char *resolve_target(const char *target)
{
    const char *name = name_of_target(target);
    char *numeric = name != NULL ? rpc__hosts_file_target(_PATH_HOSTS, name) : NULL;
    return numeric != NULL ? numeric : mem_strdup(target);
}

static uint64_t next_lookup_ns(void)
{
    return clock_now_ns(clock_system()) + RESOLVE_INTERVAL_MS * NS_PER_MS;
}

/* As with DNS, a working connection is kept. */
static bool has_moved_locked(struct rpc_channel *channel)
{
    const struct rpc__connection *connection = channel->connection;
    if (channel->lookup_due_ns == 0 ||
        grpc_channel_check_connectivity_state(connection->channel, 0) == GRPC_CHANNEL_READY ||
        clock_now_ns(clock_system()) < channel->lookup_due_ns) {
        return false;
    }
    channel->lookup_due_ns = next_lookup_ns();
    char *target = resolve_target(channel->target);
    bool has_moved = strcmp(target, connection->target) != 0;
    free(target);
    return has_moved;
}

/* Makes later calls try the other protocol, if this connection has failed and that is allowed. */
static void connection_report(const struct rpc__connection *connection)
{
    if (connection->plan.route != NULL &&
        grpc_channel_check_connectivity_state(connection->channel, 0) ==
            GRPC_CHANNEL_TRANSIENT_FAILURE) {
        rpc__route_switch(connection->plan.route, connection->plan.epoch);
    }
}

void rpc__connection_unref(struct rpc__connection *connection)
{
    connection_report(connection);
    rpc__attempts_review(connection->attempts, connection->channel);
    if (atomic_fetch_sub_explicit(&connection->refs, 1, memory_order_acq_rel) == 1) {
        rpc__closer_add(connection->closer, connection->channel, connection->attempts);
        free(connection->target);
        free(connection);
    }
}

static struct rpc__connection *connection_create(struct rpc *rpc, const char *target,
                                                 char *tls_name, struct plan plan)
{
    const struct {
        const char *key;
        int value;
    } settings[] = {
        {GRPC_ARG_MAX_RECEIVE_MESSAGE_LENGTH, RPC_MESSAGE_BYTES_MAX},
        {GRPC_ARG_MAX_SEND_MESSAGE_LENGTH, RPC_MESSAGE_BYTES_MAX},
        {GRPC_ARG_MAX_METADATA_SIZE, RPC_METADATA_BYTES_MAX},
        {RPC__ARG_METADATA_HARD_LIMIT, RPC_METADATA_BYTES_MAX},
        {GRPC_ARG_ENABLE_RETRIES, 0}, /* a retry below the sessions would blur what is unknown */
        {GRPC_ARG_ENABLE_CHANNELZ, 0},
        /* Messages travel as they are: unpacking would make a small one as large as it likes. */
        {GRPC_ARG_ENABLE_PER_MESSAGE_COMPRESSION, 0},
        {GRPC_ARG_ENABLE_PER_MESSAGE_DECOMPRESSION, 0},
        {GRPC_COMPRESSION_CHANNEL_ENABLED_ALGORITHMS_BITSET, 1},
        {GRPC_ARG_USE_LOCAL_SUBCHANNEL_POOL, 1}, /* a channel is a connection */
        {GRPC_ARG_ENABLE_HTTP_PROXY, 0}, /* the environment does not decide where peers are */
        {GRPC_ARG_SERVICE_CONFIG_DISABLE_RESOLUTION, 1},
        {GRPC_ARG_DNS_MIN_TIME_BETWEEN_RESOLUTIONS_MS, RESOLVE_INTERVAL_MS},
        {GRPC_ARG_INITIAL_RECONNECT_BACKOFF_MS, BACKOFF_FIRST_MS},
        {GRPC_ARG_MAX_RECONNECT_BACKOFF_MS, BACKOFF_MAX_MS},
        {GRPC_ARG_MIN_RECONNECT_BACKOFF_MS,
         rpc->tls != NULL ? CONNECT_TLS_TIMEOUT_MS : CONNECT_TIMEOUT_MS},
        /* A little before the server would, which then need not ping too. */
        {GRPC_ARG_KEEPALIVE_TIME_MS, (int)(rpc->keepalive_ns / NS_PER_MS * 9 / 10)},
        {GRPC_ARG_KEEPALIVE_TIMEOUT_MS, rpc__keepalive_timeout_ms(rpc)},
        {RPC__ARG_PING_TIMEOUT_MS, rpc__keepalive_timeout_ms(rpc)},
        {GRPC_ARG_KEEPALIVE_PERMIT_WITHOUT_CALLS, 1},
        {GRPC_ARG_HTTP2_MAX_PINGS_WITHOUT_DATA, 0},
    };
    grpc_arg list[sizeof(settings) / sizeof(settings[0]) + 1];
    grpc_channel_args arguments = {sizeof(settings) / sizeof(settings[0]), list};
    memset(list, 0, sizeof(list));
    for (size_t i = 0; i < arguments.num_args; i++) {
        list[i].type = GRPC_ARG_INTEGER;
        list[i].key = (char *)(uintptr_t)settings[i].key; /* the core only reads it */
        list[i].value.integer = settings[i].value;
    }
    char name_key[] = GRPC_SSL_TARGET_NAME_OVERRIDE_ARG;
    char authority_key[] = GRPC_ARG_DEFAULT_AUTHORITY;
    const char *name = name_of_target(target);
    if (tls_name != NULL) {
        list[arguments.num_args++] = (grpc_arg){GRPC_ARG_STRING, name_key, {.string = tls_name}};
    } else if (name != NULL) {
        /* The server's certificate must match the name, not the address from the hosts file. */
        list[arguments.num_args++] =
            (grpc_arg){GRPC_ARG_STRING, authority_key, {.string = (char *)(uintptr_t)name}};
    }
    struct rpc__connection *connection = mem_calloc(1, sizeof(*connection));
    atomic_init(&connection->refs, 1);
    connection->target = resolve_target(target);
    rpc__handshake_prepare();
    connection->closer = rpc->closer;
    connection->channel = rpc__tls_channel_create(rpc, connection->target, plan.plaintext,
                                                  &arguments, &connection->attempts);
    rpc__handshake_track(rpc->tls != NULL ? connection->channel : NULL);
    connection->plan = plan;
    return connection;
}

static bool can_join(const struct rpc_channel *channel, const struct rpc__connection *offer)
{
    const struct rpc__connection *own = channel->connection;
    /* A failed connection waits before its next attempt, which a new one does not. */
    return strcmp(offer->offered_by->target, channel->target) == 0 &&
           strcmp(offer->target, own->target) == 0 && plans_equal(&offer->plan, &own->plan) &&
           offer->tls_generation == channel->tls_generation &&
           grpc_channel_check_connectivity_state(offer->channel, 0) !=
               GRPC_CHANNEL_TRANSIENT_FAILURE;
}

/* Exchanges the channel's new connection for an equal one that is offered, or else offers it. */
static void share_connection(struct rpc_channel *channel)
{
    struct rpc *owner = channel->owner;
    struct rpc__connection *own = channel->connection;
    pthread_mutex_lock(&owner->lock);
    struct rpc__connection *offer = owner->offers;
    while (offer != NULL && !can_join(channel, offer)) {
        offer = offer->next_offer;
    }
    if (offer != NULL) {
        atomic_fetch_add_explicit(&offer->refs, 1, memory_order_relaxed);
        channel->connection = offer;
    } else {
        own->offered_by = channel;
        own->tls_generation = channel->tls_generation;
        own->next_offer = owner->offers;
        owner->offers = own;
    }
    pthread_mutex_unlock(&owner->lock);
    if (offer != NULL) {
        rpc__connection_unref(own);
    }
}

static void withdraw_connection(const struct rpc_channel *channel)
{
    pthread_mutex_lock(&channel->owner->lock);
    struct rpc__connection **link = &channel->owner->offers;
    while (*link != NULL && *link != channel->connection) {
        link = &(*link)->next_offer;
    }
    if (*link != NULL) {
        *link = (*link)->next_offer;
    }
    pthread_mutex_unlock(&channel->owner->lock);
}

/* The caller releases the former connection, if there is one. */
static void renew_connection(struct rpc_channel *channel, struct plan plan)
{
    withdraw_connection(channel);
    channel->tls_generation = rpc__tls_generation(channel->rpc);
    channel->lookup_due_ns = name_of_target(channel->target) != NULL ? next_lookup_ns() : 0;
    channel->connection = connection_create(channel->rpc, channel->target, channel->tls_name, plan);
    if (channel->is_shared) {
        share_connection(channel);
    }
}

grpc_call *rpc__channel_call(struct rpc_channel *channel, const char *method, gpr_timespec deadline,
                             struct rpc__connection **out)
{
    struct rpc__connection *former = NULL;
    pthread_mutex_lock(&channel->lock);
    connection_report(channel->connection);
    struct plan plan = plan_of(channel);
    uint32_t generation = rpc__tls_generation(channel->rpc);
    if (!plans_equal(&plan, &channel->connection->plan) || has_moved_locked(channel) ||
        (generation != channel->tls_generation && !MUTANT(channel_keeps_old_certificate))) {
        former = channel->connection;
        renew_connection(channel, plan);
    }
    struct rpc__connection *connection = channel->connection;
    atomic_fetch_add_explicit(&connection->refs, 1, memory_order_relaxed);
    pthread_mutex_unlock(&channel->lock);
    if (former != NULL) {
        rpc__connection_unref(former);
    }
    grpc_slice method_slice = grpc_slice_from_copied_string(method);
    grpc_call *call =
        grpc_channel_create_call(connection->channel, NULL, GRPC_PROPAGATE_DEFAULTS,
                                 channel->queue->queue, method_slice, NULL, deadline, NULL);
    grpc_slice_unref(method_slice);
    ASSERT(call != NULL);
    *out = connection;
    return call;
}

void rpc__channel_credentials(const struct rpc_channel *channel,
                              const struct rpc__connection *connection, grpc_op *op)
{
    if (channel->is_for_trunk) {
        return;
    }
    if (channel->owner->is_foreign || (channel->rpc->tls != NULL && !connection->plan.plaintext)) {
        op->data.send_initial_metadata.count = channel->owner->credential_count;
        grpc_metadata *renewed = rpc__tls_renewed_token(channel->owner);
        op->data.send_initial_metadata.metadata =
            renewed != NULL ? renewed : channel->owner->credentials;
    }
}

void rpc__channel_end_streams(struct rpc_channel *channel, bool plaintext_only, const char *reason)
{
    pthread_mutex_lock(&channel->lock);
    for (struct rpc__link *link = channel->streams.next; link != &channel->streams;
         link = link->next) {
        struct rpc_stream *stream = RPC_CONTAINER_OF(link, struct rpc_stream, link);
        pthread_mutex_lock(&stream->lock);
        if (stream->call != NULL && (!plaintext_only || stream->connection->plan.plaintext)) {
            grpc_call_cancel_with_status(stream->call, GRPC_STATUS_UNAVAILABLE, reason, NULL);
        }
        pthread_mutex_unlock(&stream->lock);
    }
    pthread_mutex_unlock(&channel->lock);
}

void rpc__channel_check_stream_locked(struct rpc_stream *stream)
{
    if (stream->connection->plan.end_count != plan_of(stream->channel).end_count) {
        grpc_call_cancel_with_status(stream->call, GRPC_STATUS_UNAVAILABLE,
                                     "the TLS settings have changed", NULL);
    }
}

static int create_channel(struct rpc *rpc, const char *address, enum rpc_protocol protocol,
                          bool is_shared, struct rpc_channel **out)
{
    char target[300];
    const char *at = strchr(address, '@');
    if (at == address ||
        !target_of_address(at != NULL ? at + 1 : address, target, sizeof(target))) {
        return ERR_INVALID;
    }
    struct rpc_channel *channel = mem_calloc(1, sizeof(*channel));
    channel->owner = rpc;
    rpc = rpc->base != NULL ? rpc->base : rpc;
    channel->rpc = rpc;
    channel->queue = rpc__queue_pick(rpc);
    channel->target = mem_strdup(target);
    if (at != NULL) {
        channel->tls_name = mem_strdup(address);
        channel->tls_name[at - address] = '\0';
    }
    channel->is_shared = is_shared && at == NULL;
    channel->protocol = protocol;
    atomic_init(&channel->refs, 1);
    pthread_mutex_init(&channel->lock, NULL);
    rpc__list_init(&channel->requests);
    rpc__list_init(&channel->streams);
    if (rpc->tls != NULL) {
        rpc__routes_add(rpc__tls_routes(rpc), channel);
    }
    renew_connection(channel, plan_of(channel));
    pthread_mutex_lock(&channel->owner->lock);
    channel->owner->channels_open++;
    channel->owner->channels_live++;
    pthread_mutex_unlock(&channel->owner->lock);
    *out = channel;
    return 0;
}

int rpc_channel_create(struct rpc *rpc, const char *address, struct rpc_channel **out)
{
    return create_channel(rpc, address, RPC_PROTOCOL_UNKNOWN, false, out);
}

int rpc_channel_create_shared(struct rpc *rpc, const char *address, struct rpc_channel **out)
{
    return create_channel(rpc, address, RPC_PROTOCOL_UNKNOWN, true, out);
}

int rpc__channel_create(struct rpc *rpc, const char *address, enum rpc_protocol protocol,
                        struct rpc_channel **out)
{
    return create_channel(rpc, address, protocol, false, out);
}

void rpc_channel_reset_backoff(struct rpc_channel *channel)
{
    pthread_mutex_lock(&channel->lock);
    grpc_channel_reset_connect_backoff(channel->connection->channel);
    pthread_mutex_unlock(&channel->lock);
}

void rpc_channel_destroy(struct rpc_channel *channel)
{
    if (channel == NULL) {
        return;
    }
    if (channel->route != NULL) {
        rpc__routes_remove(rpc__tls_routes(channel->rpc), channel);
    }
    pthread_mutex_lock(&channel->lock);
    for (struct rpc__link *link = channel->requests.next; link != &channel->requests;
         link = link->next) {
        rpc__request_cancel_locked(link);
    }
    for (struct rpc__link *link = channel->streams.next; link != &channel->streams;
         link = link->next) {
        rpc_stream_cancel(RPC_CONTAINER_OF(link, struct rpc_stream, link));
    }
    pthread_mutex_unlock(&channel->lock);
    withdraw_connection(channel);
    rpc__connection_unref(channel->connection);
    channel->connection = NULL;
    pthread_mutex_lock(&channel->owner->lock);
    channel->owner->channels_open--;
    pthread_mutex_unlock(&channel->owner->lock);
    rpc__channel_unref(channel);
}
