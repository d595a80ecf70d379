/* See port_gate.h. The entry of a socket that was closed without notice stays until its number is
 * reused, its deadline passes, or a sweep finds it.
 *
 * Details of the limits in docs/operations/security.md: on a TLS gRPC port, a connection is pending
 * until its first call, or for 15 seconds. TLS connections between servers take no slot. Handshakes
 * may burst to 500 per address and 1,000 in total, and an address that has authenticated is exempt
 * from the total. On the enrollment port, each 4 KiB counts as one more attempt, a connection may
 * send 320 KiB, and discovery and recovery requests under 4 KiB are exempt. In Redis AUTH,
 * addresses, connections and user names without recent failures go first. */
#include "base/limits/port_gate.h"

#include "base/clock.h"
#include "base/limits/attempts.h"
#include "base/limits/budget.h"
#include "base/log.h"
#include "base/min_max.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"

#include <arpa/inet.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <sys/resource.h>

enum {
    FILES_PER_PENDING = 8,
    SWEEP_SOCKETS_MIN = 64,
    SWEEP_SOCKETS_MAX = 1024,
    SWEEP_STRIDE = 1000000007, /* a prime, so the cursor visits every entry */
    LOG_INTERVAL_S = 10,
    PENDING_BYTES_MIN = 8 * 1024 * 1024,
    /* An account without memory still gets this many, so that its calls get a clear refusal. */
    SLOTS_MIN = 64,
    HEADROOM_DIVISOR = 8, /* connections leave this fraction to requests */
    HEAVY_DIVISOR = 3,    /* an account with this fraction of the connections is heavy */
};

struct entry {
    int socket;
    uint64_t cookie;
    struct peer_address peer;
    bool is_awaited;
    struct charge slot;
    uint64_t bytes;
    struct charge memory;  /* `bytes`, while it has a client's slot */
    struct source *source; /* NULL: it is not pending */
    uint64_t deadline_ns;
    TAILQ_ENTRY(entry) in_gate;
    TAILQ_ENTRY(entry) in_source;
};

/* An address that has pending connections. */
struct source {
    uint64_t account;
    size_t count;
    TAILQ_HEAD(, entry) pending; /* oldest first */
};

struct port_gate {
    struct port_gate_options options;
    struct budget slots;
    pthread_t thread;
    bool has_thread;

    pthread_mutex_t mutex;
    pthread_cond_t changed;
    bool is_stopping;
    bool is_idle;                  /* the thread waits without a deadline */
    ARRAY(struct entry *) entries; /* by socket */
    struct hash_table awaited;     /* entries, by peer */
    struct hash_table sources;     /* by account */
    TAILQ_HEAD(, entry) pending;   /* oldest first */
    size_t pending_count;
    _Atomic uint64_t charged_bytes; /* also read without the mutex */
    size_t sweep_cursor;
    uint64_t logged_ns;
};

static _Atomic(struct port_gate *) rpc_gate;
static _Atomic uint64_t pending_bytes; /* of all gates */

/* ---- entries: under the mutex ---- */

static uint64_t hash_peer(struct peer_address peer)
{
    return account_of_address(bytes_of(&peer, sizeof(peer)));
}

static bool has_peer(const void *entry, const void *peer)
{
    return memcmp(&((const struct entry *)entry)->peer, peer, sizeof(struct peer_address)) == 0;
}

static struct entry *find_awaited(const struct port_gate *gate, struct peer_address peer)
{
    return hash_table_find(&gate->awaited, hash_peer(peer), has_peer, &peer);
}

static bool has_account(const void *source, const void *account)
{
    return ((const struct source *)source)->account == *(const uint64_t *)account;
}

static void start_pending(struct port_gate *gate, struct entry *entry)
{
    uint64_t account = peer_account(entry->peer);
    struct source *source = hash_table_find(&gate->sources, account, has_account, &account);
    if (source == NULL) {
        source = mem_dup(&(struct source){.account = account}, sizeof(*source));
        TAILQ_INIT(&source->pending);
        hash_table_add(&gate->sources, account, source);
    }
    entry->source = source;
    entry->deadline_ns = clock_now_ns(clock_system()) + gate->options.deadline_ns;
    TAILQ_INSERT_TAIL(&source->pending, entry, in_source);
    TAILQ_INSERT_TAIL(&gate->pending, entry, in_gate);
    source->count++;
    gate->pending_count++;
    pending_bytes += entry->bytes;
}

static void stop_pending(struct port_gate *gate, struct entry *entry)
{
    struct source *source = entry->source;
    if (source == NULL) {
        return;
    }
    entry->source = NULL;
    TAILQ_REMOVE(&source->pending, entry, in_source);
    TAILQ_REMOVE(&gate->pending, entry, in_gate);
    gate->pending_count--;
    pending_bytes -= entry->bytes;
    if (--source->count == 0) {
        hash_table_remove(&gate->sources, source->account, source);
        free(source);
    }
}

static void stop_awaiting(struct port_gate *gate, struct entry *entry)
{
    if (entry->is_awaited) {
        hash_table_remove(&gate->awaited, hash_peer(entry->peer), entry);
        entry->is_awaited = false;
    }
}

static struct entry *find(const struct port_gate *gate, int socket)
{
    return (size_t)socket < gate->entries.count ? gate->entries.items[socket] : NULL;
}

static void charge_memory(struct port_gate *gate, struct entry *entry, uint64_t account)
{
    gate->charged_bytes -= entry->memory.amount;
    charge_release(&entry->memory);
    entry->memory = (struct charge){.budget = budget_client_memory(), .account = account};
    charge_overdraw(&entry->memory, account != ACCOUNT_CLUSTER ? entry->bytes : 0);
    gate->charged_bytes += entry->memory.amount;
}

static void forget(struct port_gate *gate, int socket)
{
    struct entry *entry = find(gate, socket);
    if (entry != NULL) {
        stop_pending(gate, entry);
        stop_awaiting(gate, entry);
        charge_release(&entry->slot);
        charge_memory(gate, entry, ACCOUNT_CLUSTER);
        gate->entries.items[socket] = NULL;
        free(entry);
    }
}

static struct entry *create_entry(struct port_gate *gate, int socket)
{
    forget(gate, socket);
    if ((size_t)socket >= gate->entries.count) {
        ARRAY_RESIZE(&gate->entries, (size_t)socket + 1);
    }
    const struct entry entry = {.socket = socket,
                                .cookie = socket_cookie(socket),
                                .peer = peer_of_socket(socket),
                                .bytes = gate->options.connection_bytes};
    gate->entries.items[socket] = mem_dup(&entry, sizeof(entry));
    return gate->entries.items[socket];
}

static bool is_open(const struct entry *entry)
{
    return socket_cookie(entry->socket) == entry->cookie;
}

static void disconnect(struct port_gate *gate, const struct entry *entry, const char *limit)
{
    if (socket_disconnect(entry->socket, entry->cookie) &&
        log_rate_limit(&gate->logged_ns, clock_now_ns(clock_system()), LOG_INTERVAL_S * NS_PER_S)) {
        char ip[INET6_ADDRSTRLEN];
        (void)inet_ntop(AF_INET6, entry->peer.ip, ip, sizeof(ip));
        log_event(LOG_WARN, "server.connection_dropped", "listener=%s peer=%s limit=%s",
                  gate->options.name, strchr(ip, '.') != NULL ? strrchr(ip, ':') + 1 : ip, limit);
    }
    forget(gate, entry->socket);
}

/* ---- limits: under the mutex ---- */

/* Frees the slots of closed sockets. Each costs a system call, so this checks a sample, which grows
 * with the number that it finds. */
static void sweep(struct port_gate *gate, const struct entry *kept)
{
    size_t count = SWEEP_SOCKETS_MIN;
    for (size_t i = 0; i < gate->entries.count && i < count; i++) {
        gate->sweep_cursor = (gate->sweep_cursor + SWEEP_STRIDE) % gate->entries.count;
        const struct entry *entry = gate->entries.items[gate->sweep_cursor];
        if (entry != NULL && entry != kept && !is_open(entry)) {
            forget(gate, entry->socket);
            count = min_of(count + SWEEP_SOCKETS_MIN, SWEEP_SOCKETS_MAX);
        }
    }
}

/* What must stay available to an account with `count` connections, for their requests. */
static uint64_t request_bytes(const struct port_gate *gate, uint64_t count)
{
    return count < SLOTS_MIN ? 0 : count * gate->options.connection_bytes / HEADROOM_DIVISOR;
}

/* Whether connections alone leave enough of the client budget for requests. If not, only light
 * accounts may add to them. */
static bool has_headroom(struct port_gate *gate, uint64_t account)
{
    uint64_t limit = budget_limit(budget_client_memory());
    uint64_t count = budget_held(&gate->slots, account);
    bool is_light = count < max_of(SLOTS_MIN, budget_total(&gate->slots) / HEAVY_DIVISOR);
    return gate->charged_bytes <= limit - limit / HEADROOM_DIVISOR ||
           (is_light &&
            budget_available(budget_client_memory(), account) > request_bytes(gate, count));
}

static bool has_memory(struct port_gate *gate, uint64_t account)
{
    uint64_t wanted = request_bytes(gate, budget_held(&gate->slots, account));
    return has_headroom(gate, account) &&
           budget_available(budget_client_memory(), account) >= wanted;
}

static bool take_slot(struct port_gate *gate, struct entry *entry, uint64_t account)
{
    if (entry->slot.amount > 0 && entry->slot.account == account) {
        return true;
    }
    struct charge slot = {.budget = &gate->slots, .account = account};
    uint64_t held = entry->slot.amount;
    charge_release(&entry->slot);
    if (!has_memory(gate, account) || !charge_set(&slot, 1)) {
        charge_force(&entry->slot, held);
        return false;
    }
    entry->slot = slot;
    charge_memory(gate, entry, account);
    stop_pending(gate, entry);
    return true;
}

static bool admit(struct port_gate *gate, struct entry *entry, uint64_t account)
{
    if (budget_available(&gate->slots, account) == 0 || !has_memory(gate, account)) {
        sweep(gate, entry);
    }
    if (!take_slot(gate, entry, account)) {
        return false;
    }
    if (entry->is_awaited) {
        attempts_refund_handshake(peer_account(entry->peer));
    }
    stop_awaiting(gate, entry);
    return true;
}

/* Returns the next deadline, or UINT64_MAX. */
static uint64_t expire(struct port_gate *gate)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    struct entry *entry = TAILQ_FIRST(&gate->pending);
    while (entry != NULL && entry->deadline_ns <= now_ns) {
        struct entry *next = TAILQ_NEXT(entry, in_gate);
        if (!gate->options.owner_enforces_deadline) {
            disconnect(gate, entry, "deadline");
        } else if (!is_open(entry) || !take_slot(gate, entry, peer_account(entry->peer))) {
            disconnect(gate, entry, "connections");
        }
        entry = next;
    }
    return entry != NULL ? entry->deadline_ns : UINT64_MAX;
}

/* An operator may change the open file limit while the process runs. */
static uint64_t pending_max(const struct port_gate *gate)
{
    struct rlimit files = {.rlim_cur = RLIM_INFINITY};
    (void)getrlimit(RLIMIT_NOFILE, &files);
    return min_of(2 * (uint64_t)gate->options.pending_per_address_max,
                  (uint64_t)files.rlim_cur / FILES_PER_PENDING);
}

static const struct source *heaviest_source(const struct port_gate *gate)
{
    const struct source *heaviest = TAILQ_FIRST(&gate->pending)->source; /* it loses a tie */
    for (size_t i = 0; i < hash_table_count(&gate->sources); i++) {
        const struct source *source = hash_table_at(&gate->sources, i);
        heaviest = source->count > heaviest->count ? source : heaviest;
    }
    return heaviest;
}

static void limit_pending(struct port_gate *gate)
{
    uint64_t limit = budget_limit(budget_client_memory());
    uint64_t free_bytes = limit - min_of(limit, budget_total(budget_client_memory()));
    uint64_t count_max = pending_max(gate);
    while (gate->pending_count > count_max ||
           (pending_bytes > free_bytes &&
            gate->pending_count * gate->options.connection_bytes > PENDING_BYTES_MIN)) {
        disconnect(gate, TAILQ_FIRST(&heaviest_source(gate)->pending), "unauthenticated");
    }
}

/* ---- connections ---- */

void port_gate_add(struct port_gate *gate, int socket)
{
    pthread_mutex_lock(&gate->mutex);
    struct entry *entry = create_entry(gate, socket);
    (void)expire(gate);
    start_pending(gate, entry);
    entry->is_awaited = true;
    hash_table_add(&gate->awaited, hash_peer(entry->peer), entry);
    if (entry->source->count > gate->options.pending_per_address_max) {
        disconnect(gate, TAILQ_FIRST(&entry->source->pending), "unauthenticated-per-address");
    }
    limit_pending(gate);
    if (gate->is_idle) {
        pthread_cond_signal(&gate->changed);
    }
    pthread_mutex_unlock(&gate->mutex);
}

bool port_gate_admit(struct port_gate *gate, int socket, uint64_t account)
{
    pthread_mutex_lock(&gate->mutex);
    struct entry *entry = find(gate, socket);
    entry = entry != NULL && is_open(entry) ? entry : create_entry(gate, socket);
    bool is_admitted = admit(gate, entry, account);
    pthread_mutex_unlock(&gate->mutex);
    return is_admitted;
}

void port_gate_grow(struct port_gate *gate, int socket, uint32_t bytes)
{
    pthread_mutex_lock(&gate->mutex);
    struct entry *entry = find(gate, socket);
    if (entry != NULL && is_open(entry)) {
        uint64_t account = entry->memory.account;
        entry->bytes += bytes;
        if (!has_headroom(gate, account)) {
            sweep(gate, entry);
        }
        if (entry->source != NULL) {
            pending_bytes += bytes;
            limit_pending(gate);
        } else if (has_headroom(gate, account)) {
            charge_memory(gate, entry, account);
        } else {
            disconnect(gate, entry, "connections");
        }
    }
    pthread_mutex_unlock(&gate->mutex);
}

void port_gate_remove(struct port_gate *gate, int socket)
{
    pthread_mutex_lock(&gate->mutex);
    forget(gate, socket);
    pthread_mutex_unlock(&gate->mutex);
}

void port_gate_sweep(struct port_gate *gate)
{
    pthread_mutex_lock(&gate->mutex);
    for (int socket = 0; (size_t)socket < gate->entries.count; socket++) {
        if (find(gate, socket) == NULL) {
            continue;
        }
        pthread_mutex_unlock(&gate->mutex); /* every call takes it */
        uint64_t cookie = socket_cookie(socket);
        pthread_mutex_lock(&gate->mutex);
        const struct entry *entry = find(gate, socket);
        if (entry != NULL && entry->cookie != cookie && !is_open(entry)) {
            forget(gate, socket);
        }
    }
    (void)expire(gate);
    limit_pending(gate);
    pthread_mutex_unlock(&gate->mutex);
}

uint64_t port_gate_charged_bytes(const struct port_gate *gate)
{
    return gate != NULL ? gate->charged_bytes : 0;
}

bool port_gate_awaits_peer(struct port_gate *gate, struct peer_address peer)
{
    pthread_mutex_lock(&gate->mutex);
    bool is_awaited = find_awaited(gate, peer) != NULL;
    pthread_mutex_unlock(&gate->mutex);
    return is_awaited;
}

bool port_gate_admit_peer(struct port_gate *gate, struct peer_address peer, uint64_t account)
{
    bool is_admitted = true;
    pthread_mutex_lock(&gate->mutex);
    for (struct entry *entry; (entry = find_awaited(gate, peer)) != NULL;) {
        if (!is_open(entry)) { /* an earlier connection from the same port */
            forget(gate, entry->socket);
        } else if (!admit(gate, entry, account)) {
            disconnect(gate, entry, "connections");
            is_admitted = false;
        }
    }
    pthread_mutex_unlock(&gate->mutex);
    return is_admitted;
}

/* ---- lifecycle ---- */

static void *enforce_deadlines(void *context)
{
    struct port_gate *gate = context;
    pthread_mutex_lock(&gate->mutex);
    while (!gate->is_stopping) {
        uint64_t deadline_ns = expire(gate);
        gate->is_idle = deadline_ns == UINT64_MAX;
        (void)condition_wait_until(&gate->changed, &gate->mutex, deadline_ns);
    }
    pthread_mutex_unlock(&gate->mutex);
    return NULL;
}

int port_gate_create(const struct port_gate_options *options, struct port_gate **out)
{
    struct port_gate *gate = mem_alloc(sizeof(*gate));
    *gate = (struct port_gate){.options = *options, .slots = BUDGET_INITIALIZER(BUDGET_UNLIMITED)};
    if (options->deadline_ns == 0) {
        gate->options.deadline_ns = PORT_GATE_DEADLINE_S * NS_PER_S;
    }
    pthread_mutex_init(&gate->mutex, NULL);
    condition_init(&gate->changed);
    TAILQ_INIT(&gate->pending);
    if (!options->owner_enforces_deadline) {
        int error = thread_start(&gate->thread, "port-gate", enforce_deadlines, gate);
        if (error != 0) {
            port_gate_destroy(gate);
            return error;
        }
        gate->has_thread = true;
    }
    *out = gate;
    return 0;
}

void port_gate_destroy(struct port_gate *gate)
{
    if (gate == NULL) {
        return;
    }
    if (gate->has_thread) {
        pthread_mutex_lock(&gate->mutex);
        gate->is_stopping = true;
        pthread_cond_signal(&gate->changed);
        pthread_mutex_unlock(&gate->mutex);
        pthread_join(gate->thread, NULL);
    }
    for (size_t i = 0; i < gate->entries.count; i++) {
        forget(gate, (int)i);
    }
    ARRAY_DEINIT(&gate->entries);
    hash_table_deinit(&gate->awaited);
    hash_table_deinit(&gate->sources);
    pthread_cond_destroy(&gate->changed);
    pthread_mutex_destroy(&gate->mutex);
    free(gate);
}

void port_gate_set_slots(struct port_gate *gate, uint64_t count)
{
    budget_set_limit(&gate->slots, count);
}

struct port_gate *port_gate_of_rpc(void)
{
    return atomic_load(&rpc_gate);
}

void port_gate_set_rpc(struct port_gate *gate)
{
    atomic_store(&rpc_gate, gate);
}
