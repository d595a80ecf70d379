/* The *intake* of a server is what gRPC has read but not delivered: incomplete messages, and those
 * of paused streams. When its resource quota is full, gRPC cancels arbitrary calls, including Raft
 * streams. This file acts earlier, and ends only calls of the heaviest account.
 *
 * gRPC does not report what it buffers, so this file estimates it for each connection: the bytes
 * read, minus the messages delivered. The estimate is too high after a cancelled upload. So it has
 * a budget of its own, where an error cannot keep complete requests out.
 *
 * Before it ends calls, it pauses the account's *uploads*: connections with a large, incomplete
 * unary request, or with many that wait. TCP flow control then holds their data at the client.
 *
 * A *receiver* is a call or stream that may still get a message. One mutex guards all intakes. It
 * is taken inside gRPC's locks, so nothing calls gRPC while holding it.
 *
 * The intake's limit is at most what connections leave of the client budget, but at least 10
 * MiB. Uploads pause at a third of it, or of the account's available memory. After a pause has
 * expired, the connection's uploads of the next 3 seconds do not wait. Pauses cannot order
 * requests that one connection interleaves, so those get BUSY if they exceed the limit together.
 *
 * HTTP/2 allows a connection the sum of its seats (seats.h), so calls can arrive before their
 * turn, and count as intake. A connection with over 512 of them is paused while the intake
 * exceeds a quarter of its limit and the account has calls in progress.
 *
 * The resource quota limits what the estimate misses, such as data after a unary request. It is
 * the client budget, plus the intake's limit, plus 43 MiB for cluster traffic; at most 512 MiB.
 * Near it, gRPC narrows its flow-control windows. */
#include "base/rpc/limits/intake.h"

#include "base/limits/port_gate.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "base/rpc/rpc_internal.h"

#include <netinet/in.h>
#include <string.h>

METRIC(rpc_requests_dropped_count, COUNTER,
       "calls and streams ended because incomplete requests exceeded the memory limit")

enum {
    SOCKETS_MAX = 65536,
    EXPIRED_WAITS_MAX = 1024,
    STEP_BYTES = 64 * 1024, /* the precision of the estimate */
    /* Shorter reads are ignored, so that the pings of an idle connection do not add up. */
    READ_BYTES_MIN = 256,
    /* More than HTTP/2 and TLS add to a message: a fixed size, and a fraction. */
    FRAMING_BYTES = 96,
    FRAMING_DIVISOR = 32,
    RECEIVER_BYTES_MAX = RPC_MESSAGE_BYTES_MAX + 1024 * 1024,
    INTAKE_BYTES_MIN = 2 * RECEIVER_BYTES_MAX + 1024 * 1024,
    ONE_VALUE_BYTES = 10 * 1024 * 1024, /* a request with the largest value, and its framing */
    REQUEST_COPIES = 3,                 /* the most that a request and its handler charge */
};

#define PAUSE_NS            (4 * NS_PER_MS)
#define PAUSE_PER_UPLOAD_NS (NS_PER_MS / 10)
/* A client closes a connection that is not read for its keepalive timeout (TCP_USER_TIMEOUT). That
 * is 5 s in libshardkv, and by default 20 s in the plain gRPC clients of an rpc_service. */
#define WAIT_MAX_NS         (3 * NS_PER_S)
#define SERVICE_WAIT_MAX_NS (10 * NS_PER_S)

/* A connection that has receivers. The lists are oldest first, and omit the cluster's receivers. */
struct rpc__sender {
    struct rpc__intake *intake;
    char *peer;
    uint64_t hash;
    uint32_t refs;
    struct rpc__link calls;
    struct rpc__link streams;
    uint32_t call_count;
    uint32_t stream_count;
    int64_t bytes; /* negative while a delivery is ahead of the report of its read */
    struct charge charge;
    struct rpc__link upload; /* in `uploads`, or unlinked */
    uint64_t wait_until_ns;
};

struct rpc__intake {
    struct rpc__link link;
    struct rpc_server *server;
    grpc_resource_quota *quota;
    struct rpc_timer *timer;
    uint64_t memory_limit; /* from which the limits were derived */
    struct hash_table senders;
    struct budget budget;
    struct rpc__link uploads; /* oldest first */
    uint32_t upload_count;
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct rpc__link intakes = {&intakes, &intakes};

/* A busy server may read a whole flow-control window before it accepts the call. These bytes wait
 * here for their sender, by the hash of its peer. */
static struct early_read {
    uint64_t hash;
    int64_t bytes;
} early_reads[SOCKETS_MAX];

/* Connections whose upload has recently waited in vain, by the hash of their peer. The uploads behind
 * it have waited as well, although the server has not seen them yet, so they do not wait again. */
static struct expired_wait {
    uint64_t hash;
    uint64_t until_ns;
} expired_waits[EXPIRED_WAITS_MAX];

/* ---- estimating ---- */

static uint64_t hash_of(const char *peer)
{
    return account_of_address(bytes_of_string(peer));
}

static bool has_peer(const void *sender, const void *peer)
{
    return strcmp(((const struct rpc__sender *)sender)->peer, peer) == 0;
}

/* Connections hold their memory for long, so what does not fit beside them is not worth buffering. */
static uint64_t current_limit(struct rpc__intake *intake)
{
    uint64_t limit = budget_limit(&intake->budget);
    uint64_t memory = max_of(intake->memory_limit, limit);
    uint64_t left = memory - min_of(memory, port_gate_charged_bytes(port_gate_of_rpc()));
    return min_of(limit, max_of(left, ONE_VALUE_BYTES));
}

static bool is_full(struct rpc__intake *intake)
{
    return budget_total(&intake->budget) > current_limit(intake);
}

/* Most of these calls wait for a seat (seats.h). */
static bool has_backlog(const struct rpc__sender *sender)
{
    return sender->call_count > sender->intake->server->options.connection_calls_max;
}

static void track_upload_locked(struct rpc__sender *sender)
{
    bool is_upload = (sender->call_count > 0 && sender->bytes > STEP_BYTES) || has_backlog(sender);
    if (is_upload == (sender->upload.next != NULL)) {
        return;
    }
    uint64_t now_ns = clock_now_ns(clock_system());
    struct expired_wait *expired = &expired_waits[(sender->hash >> 2) % EXPIRED_WAITS_MAX];
    if (is_upload) {
        bool has_waited = expired->hash == sender->hash && now_ns < expired->until_ns;
        bool is_service =
            RPC_CONTAINER_OF(sender->calls.next, struct rpc__receiver, link)->is_service;
        sender->wait_until_ns =
            has_waited ? 0 : now_ns + (is_service ? SERVICE_WAIT_MAX_NS : WAIT_MAX_NS);
        rpc__list_add(&sender->intake->uploads, &sender->upload);
        sender->intake->upload_count++;
    } else {
        if (sender->wait_until_ns != 0 && now_ns > sender->wait_until_ns) {
            *expired = (struct expired_wait){sender->hash, now_ns + WAIT_MAX_NS};
        }
        rpc__list_remove(&sender->upload);
        sender->intake->upload_count--;
    }
}

static bool serves_cluster(const struct rpc__sender *sender)
{
    return sender->refs > sender->call_count + sender->stream_count;
}

/* When memory is short, only the account's oldest upload continues. It too waits if it would be
 * refused, and calls in progress are about to free memory. */
static bool must_pause_locked(const struct rpc__sender *sender)
{
    struct rpc__intake *intake = sender->intake;
    if (sender->upload.next == NULL || serves_cluster(sender) ||
        clock_now_ns(clock_system()) > sender->wait_until_ns) {
        return false;
    }
    uint64_t account = sender->charge.account;
    /* Once its calls are answered, their replies may need the window updates behind the backlog. */
    if (has_backlog(sender)) {
        return 4 * budget_total(&intake->budget) > current_limit(intake) &&
               budget_held(&intake->server->calls, account) > 0;
    }
    uint64_t fitting = budget_available(budget_client_memory(), account) / REQUEST_COPIES;
    struct rpc__link *oldest = intake->uploads.next;
    while (RPC_CONTAINER_OF(oldest, struct rpc__sender, upload)->charge.account != account) {
        oldest = oldest->next;
    }
    if (oldest == &sender->upload) {
        return (uint64_t)sender->bytes + STEP_BYTES > fitting &&
               budget_held(&intake->server->calls, account) > 0;
    }
    uint64_t held = budget_held(&intake->budget, account);
    return held + STEP_BYTES > fitting ||
           2 * held + budget_total(&intake->budget) > current_limit(intake);
}

static void add_locked(struct rpc__sender *sender, int64_t bytes)
{
    int64_t most = (int64_t)(sender->call_count + sender->stream_count) * RECEIVER_BYTES_MAX;
    bytes += sender->bytes;
    sender->bytes = bytes > most ? most : bytes < -STEP_BYTES ? -STEP_BYTES : bytes;
    uint64_t amount = sender->bytes > STEP_BYTES ? (uint64_t)sender->bytes - STEP_BYTES : 0;
    amount += (uint64_t)sender->call_count * RPC_CALL_BYTES;
    amount -= amount % STEP_BYTES;
    bool grows = amount > sender->charge.amount;
    charge_force(&sender->charge, amount);
    track_upload_locked(sender);
    struct rpc__intake *intake = sender->intake;
    if (grows && is_full(intake)) {
        rpc_timer_set(intake->timer, 0);
    }
}

static void follow_limit_locked(struct rpc__intake *intake)
{
    if (intake->memory_limit != budget_limit(budget_client_memory())) {
        rpc_timer_set(intake->timer, 0);
    }
}

static struct early_read *early_read_of(uint64_t hash)
{
    return &early_reads[(hash >> 2) % SOCKETS_MAX]; /* the two lowest bits are constant */
}

static int64_t take_early_bytes_locked(uint64_t hash)
{
    struct early_read *early = early_read_of(hash);
    if (early->hash != hash) {
        return 0;
    }
    early->hash = 0;
    return early->bytes;
}

/* The socket may also be an outgoing connection, whose replies must not wait. */
static bool is_incoming(const struct rpc__intake *intake, int socket)
{
    struct sockaddr_in6 local = {0}; /* IPv4 has its port at the same offset */
    socklen_t size = sizeof(local);
    return getsockname(socket, (struct sockaddr *)&local, &size) == 0 &&
           ntohs(local.sin6_port) == rpc_server_port(intake->server);
}

uint64_t rpc_intake_note_read(int socket, size_t bytes)
{
    static _Atomic size_t totals[SOCKETS_MAX];
    rpc__read_ahead_wait(bytes);
    if ((bytes > 0 && bytes < READ_BYTES_MIN) || socket < 0 || socket >= SOCKETS_MAX) {
        return 0;
    }
    size_t before = atomic_fetch_add_explicit(&totals[socket], bytes, memory_order_relaxed);
    size_t steps = (before % STEP_BYTES + bytes) / STEP_BYTES;
    char peer[RPC_PEER_BYTES_MAX];
    if ((bytes > 0 && steps == 0) || !rpc__peer_of_socket(socket, peer)) {
        return 0;
    }
    uint64_t pause_ns = 0;
    bool is_early = true;
    uint64_t hash = hash_of(peer);
    pthread_mutex_lock(&mutex);
    for (struct rpc__link *at = intakes.next; at != &intakes; at = at->next) {
        struct rpc__intake *intake = RPC_CONTAINER_OF(at, struct rpc__intake, link);
        struct rpc__sender *sender = hash_table_find(&intake->senders, hash, has_peer, peer);
        if (sender != NULL) {
            is_early = false;
            add_locked(sender, (int64_t)(steps * STEP_BYTES));
            follow_limit_locked(intake);
            if (must_pause_locked(sender)) {
                pause_ns = PAUSE_NS + intake->upload_count * PAUSE_PER_UPLOAD_NS;
            }
        } else if (bytes > 0 && 4 * budget_total(&intake->budget) > current_limit(intake) &&
                   is_incoming(intake, socket)) {
            pause_ns = PAUSE_NS;
        }
    }
    if (is_early) {
        int64_t sum = take_early_bytes_locked(hash) + (int64_t)(steps * STEP_BYTES);
        *early_read_of(hash) = (struct early_read){hash, sum};
    }
    pthread_mutex_unlock(&mutex);
    return pause_ns;
}

uint64_t rpc_intake_check_read(int socket)
{
    char peer[RPC_PEER_BYTES_MAX];
    if (!rpc__refusals_must_pause(socket) || !rpc__peer_of_socket(socket, peer)) {
        return 0;
    }
    bool is_client = false;
    pthread_mutex_lock(&mutex);
    for (struct rpc__link *at = intakes.next; at != &intakes; at = at->next) {
        struct rpc__intake *intake = RPC_CONTAINER_OF(at, struct rpc__intake, link);
        const struct rpc__sender *sender =
            hash_table_find(&intake->senders, hash_of(peer), has_peer, peer);
        is_client |= sender != NULL ? !serves_cluster(sender) : is_incoming(intake, socket);
    }
    pthread_mutex_unlock(&mutex);
    return is_client ? PAUSE_NS : 0;
}

static int64_t wire_bytes(uint64_t bytes)
{
    return (int64_t)(bytes + bytes / FRAMING_DIVISOR + FRAMING_BYTES);
}

void rpc__intake_deliver(struct rpc__receiver *receiver, uint64_t bytes)
{
    pthread_mutex_lock(&mutex);
    if (receiver->sender != NULL) {
        add_locked(receiver->sender, -wire_bytes(bytes));
    }
    pthread_mutex_unlock(&mutex);
}

/* ---- receivers ---- */

void rpc__intake_join(struct rpc__intake *intake, struct rpc__receiver *receiver, const char *peer,
                      uint64_t account)
{
    uint64_t hash = hash_of(peer);
    pthread_mutex_lock(&mutex);
    struct rpc__sender *sender = hash_table_find(&intake->senders, hash, has_peer, peer);
    if (sender == NULL) {
        sender = mem_alloc(sizeof(*sender));
        *sender = (struct rpc__sender){.intake = intake, .peer = mem_strdup(peer), .hash = hash};
        rpc__list_init(&sender->calls);
        rpc__list_init(&sender->streams);
        hash_table_add(&intake->senders, hash, sender);
    }
    int64_t early_bytes = take_early_bytes_locked(hash);
    sender->refs++;
    receiver->sender = sender;
    if (account != ACCOUNT_CLUSTER) {
        if (sender->charge.amount == 0) {
            sender->charge = (struct charge){.budget = &intake->budget, .account = account};
        }
        rpc__list_add(receiver->call != NULL ? &sender->calls : &sender->streams, &receiver->link);
        *(receiver->call != NULL ? &sender->call_count : &sender->stream_count) += 1;
        add_locked(sender, early_bytes);
    }
    follow_limit_locked(intake);
    pthread_mutex_unlock(&mutex);
}

static void leave_locked(struct rpc__receiver *receiver, uint64_t delivered_bytes)
{
    struct rpc__sender *sender = receiver->sender;
    receiver->sender = NULL;
    if (receiver->link.next != NULL) {
        rpc__list_remove(&receiver->link);
        *(receiver->call != NULL ? &sender->call_count : &sender->stream_count) -= 1;
    }
    add_locked(sender, -wire_bytes(delivered_bytes));
    if (delivered_bytes > 0 && has_backlog(sender)) { /* it is making progress */
        sender->wait_until_ns =
            max_of(sender->wait_until_ns, clock_now_ns(clock_system()) + WAIT_MAX_NS);
    }
    if (--sender->refs == 0) {
        ASSERT_CMP(sender->charge.amount, ==, 0);
        hash_table_remove(&sender->intake->senders, sender->hash, sender);
        free(sender->peer);
        free(sender);
    }
}

bool rpc__intake_leave(struct rpc__receiver *receiver, uint64_t delivered_bytes)
{
    pthread_mutex_lock(&mutex);
    bool was_listed = receiver->sender != NULL;
    if (was_listed) {
        leave_locked(receiver, delivered_bytes);
    }
    pthread_mutex_unlock(&mutex);
    return was_listed;
}

/* ---- enforcing ---- */

/* Spares the upload that is nearest to completion, so that clients that retry make progress.
 * Prefers calls to streams, because their clients learn that nothing was executed. */
static struct rpc__receiver *choose_victim_locked(struct rpc__intake *intake)
{
    uint64_t account = budget_heaviest(&intake->budget);
    struct rpc__sender *first = NULL;
    struct rpc__sender *second = NULL;
    for (size_t i = 0; i < hash_table_count(&intake->senders); i++) {
        struct rpc__sender *sender = hash_table_at(&intake->senders, i);
        if (sender->charge.account != account || sender->charge.amount == 0) {
            continue;
        }
        if (first == NULL || sender->charge.amount > first->charge.amount) {
            second = first;
            first = sender;
        } else if (second == NULL || sender->charge.amount > second->charge.amount) {
            second = sender;
        }
    }
    ASSERT(first != NULL);
    struct rpc__sender *victim =
        second != NULL && first->charge.amount <= RECEIVER_BYTES_MAX ? second : first;
    struct rpc__link *list = victim->call_count > 0 ? &victim->calls : &victim->streams;
    return RPC_CONTAINER_OF(list->previous, struct rpc__receiver, link);
}

/* False: the intake is within its limit. */
static bool drop_one(struct rpc__intake *intake)
{
    pthread_mutex_lock(&mutex);
    if (!is_full(intake)) {
        pthread_mutex_unlock(&mutex);
        return false;
    }
    struct rpc__receiver *victim = choose_victim_locked(intake);
    struct rpc_call *call = victim->call;
    struct rpc_stream *stream = call == NULL ? rpc_stream_ref(victim->stream) : NULL;
    leave_locked(victim, 0);
    pthread_mutex_unlock(&mutex);
    metric_add(&rpc_requests_dropped_count, 1);
    if (call != NULL) {
        rpc_call_fail(call, ERR_BUSY, RPC_NO_MEMORY_TEXT);
    } else {
        rpc_stream_cancel(stream); /* not ERR_BUSY: its earlier messages may have been executed */
        rpc_stream_unref(stream);
    }
    return true;
}

static void scale(struct rpc__intake *intake)
{
    uint64_t limit = budget_limit(budget_client_memory());
    uint64_t core_max = intake->server->options.core_bytes_max;
    uint64_t intake_max = min_of(max_of(limit / 2, INTAKE_BYTES_MIN), core_max / 4 * 3);
    pthread_mutex_lock(&mutex);
    intake->memory_limit = limit;
    budget_set_limit(&intake->budget, intake_max);
    pthread_mutex_unlock(&mutex);
    /* The quota also counts the calls that the client budget pays for, and cluster traffic. */
    grpc_resource_quota_resize(intake->quota,
                               (size_t)min_of(intake_max + limit + INTAKE_BYTES_MIN, core_max));
}

static void enforce(void *intake)
{
    scale(intake);
    while (drop_one(intake)) {
    }
}

struct rpc__intake *rpc__intake_create(struct rpc_server *server, grpc_resource_quota *quota)
{
    struct rpc__intake *intake = mem_alloc(sizeof(*intake));
    *intake = (struct rpc__intake){.server = server,
                                   .quota = quota,
                                   .timer = rpc_timer_create(server->rpc, enforce, intake),
                                   .budget = BUDGET_INITIALIZER(BUDGET_UNLIMITED)};
    rpc__list_init(&intake->uploads);
    scale(intake);
    pthread_mutex_lock(&mutex);
    rpc__list_add(&intakes, &intake->link);
    pthread_mutex_unlock(&mutex);
    return intake;
}

void rpc__intake_destroy(struct rpc__intake *intake)
{
    pthread_mutex_lock(&mutex);
    ASSERT_CMP(hash_table_count(&intake->senders), ==, 0);
    rpc__list_remove(&intake->link);
    pthread_mutex_unlock(&mutex);
    rpc_timer_destroy(intake->timer);
    grpc_resource_quota_unref(intake->quota);
    hash_table_deinit(&intake->senders);
    free(intake);
}
