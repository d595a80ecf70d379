#include "base/rpc/limits/refusals.h"

#include "base/clock.h"
#include "base/containers/hash_table.h"
#include "base/limits/budget.h"
#include "base/limits/peer.h"
#include "base/log.h"
#include "base/min_max.h"
#include "base/rpc/rpc_internal.h"

#include <string.h>

enum {
    SOCKETS_MAX = 65536,
    FREE_BYTES = 128 * 1024, /* of each connection; about what a TLS connection itself costs */
    PAUSE_BYTES = 4 * 1024 * 1024,
    LIMIT_BYTES_MIN = 64 * 1024 * 1024,
    LIMIT_BYTES_MAX = 384 * 1024 * 1024,
    LOG_INTERVAL_S = 10,
};

#define CLOSING_MAX_NS NS_PER_S

/* It is freed with its last refusal. */
struct rpc__refused_connection {
    uint64_t hash;
    uint64_t bytes;
    bool is_counted; /* in `connections` and `total_bytes` */
    bool is_closing; /* in `closing_bytes` */
    char peer[];
};

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct hash_table connections;
/* These are also read without the mutex. */
static _Atomic uint64_t total_bytes; /* beyond FREE_BYTES for each connection */
static _Atomic uint64_t closing_bytes;
static _Atomic uint64_t closed_ns;

static uint64_t hash_of(const char *peer)
{
    return account_of_address(bytes_of_string(peer));
}

static bool has_peer(const void *connection, const void *peer)
{
    return strcmp(((const struct rpc__refused_connection *)connection)->peer, peer) == 0;
}

static struct rpc__refused_connection *find_locked(const char *peer)
{
    return hash_table_find(&connections, hash_of(peer), has_peer, peer);
}

static uint64_t excess_of(const struct rpc__refused_connection *connection)
{
    return connection->bytes - min_of(connection->bytes, FREE_BYTES);
}

static void set_bytes_locked(struct rpc__refused_connection *connection, uint64_t bytes)
{
    uint64_t excess_before = excess_of(connection);
    connection->bytes = bytes;
    uint64_t change = excess_of(connection) - excess_before; /* modulo 2^64 */
    total_bytes += connection->is_counted ? change : 0;
    closing_bytes += connection->is_closing ? change : 0;
}

static void uncount_locked(struct rpc__refused_connection *connection)
{
    hash_table_remove(&connections, connection->hash, connection);
    total_bytes -= excess_of(connection);
    connection->is_counted = false;
}

/* gRPC names a connection only by its peer, so this checks every file. That is rare, because each
 * run frees at least half of the limit. */
static void close_heavy_connections_locked(void)
{
    static uint64_t logged_ns;
    uint64_t heavy_bytes = FREE_BYTES + total_bytes / hash_table_count(&connections) / 2;
    for (int socket = 0; socket < SOCKETS_MAX; socket++) {
        char peer[RPC_PEER_BYTES_MAX];
        uint64_t cookie = socket_cookie(socket);
        struct rpc__refused_connection *connection =
            cookie != 0 && rpc__peer_of_socket(socket, peer) ? find_locked(peer) : NULL;
        if (connection == NULL || connection->bytes < heavy_bytes ||
            !socket_disconnect(socket, cookie)) {
            continue;
        }
        uncount_locked(connection);
        connection->is_closing = true;
        closing_bytes += excess_of(connection);
        closed_ns = clock_now_ns(clock_system());
        if (log_rate_limit(&logged_ns, closed_ns, LOG_INTERVAL_S * NS_PER_S)) {
            log_event(LOG_WARN, "server.connection_dropped",
                      "listener=grpc peer=%s limit=unread-errors", peer);
        }
    }
    /* The others have no socket any more, or gRPC has not named their peer. */
    for (size_t i = hash_table_count(&connections); i-- > 0;) {
        struct rpc__refused_connection *connection = hash_table_at(&connections, i);
        if (connection->bytes >= heavy_bytes) {
            uncount_locked(connection);
        }
    }
}

void rpc__refusal_begin(struct rpc__refusal *refusal, const char *peer, uint64_t bytes)
{
    uint64_t limit = budget_limit(budget_client_memory()) / 4;
    pthread_mutex_lock(&mutex);
    struct rpc__refused_connection *connection = find_locked(peer);
    if (connection == NULL) {
        size_t size = strlen(peer) + 1;
        connection = mem_calloc(1, sizeof(*connection) + size);
        connection->hash = hash_of(peer);
        connection->is_counted = true;
        memcpy(connection->peer, peer, size);
        hash_table_add(&connections, connection->hash, connection);
    }
    *refusal = (struct rpc__refusal){connection, bytes};
    set_bytes_locked(connection, connection->bytes + bytes);
    if (total_bytes > min_of(max_of(limit, LIMIT_BYTES_MIN), LIMIT_BYTES_MAX)) {
        close_heavy_connections_locked();
    }
    pthread_mutex_unlock(&mutex);
}

void rpc__refusal_finish(struct rpc__refusal *refusal)
{
    struct rpc__refused_connection *connection = refusal->connection;
    if (connection == NULL) {
        return;
    }
    pthread_mutex_lock(&mutex);
    set_bytes_locked(connection, connection->bytes - refusal->bytes);
    if (connection->bytes == 0) {
        if (connection->is_counted) {
            uncount_locked(connection);
        }
        free(connection);
    }
    pthread_mutex_unlock(&mutex);
}

bool rpc__refusals_must_pause(int socket)
{
    if (closing_bytes > PAUSE_BYTES && clock_now_ns(clock_system()) < closed_ns + CLOSING_MAX_NS) {
        return true;
    }
    char peer[RPC_PEER_BYTES_MAX];
    if (total_bytes <= PAUSE_BYTES - FREE_BYTES || !rpc__peer_of_socket(socket, peer)) {
        return false;
    }
    pthread_mutex_lock(&mutex);
    const struct rpc__refused_connection *connection = find_locked(peer);
    bool must_pause = connection != NULL && connection->bytes > PAUSE_BYTES;
    pthread_mutex_unlock(&mutex);
    return must_pause;
}
