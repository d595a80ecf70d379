/* See seats.h. */
#include "base/rpc/limits/seats.h"

#include "base/limits/budget.h"

#include <stdlib.h>
#include <string.h>

struct rpc__seated_connection {
    uint64_t hash;
    uint32_t taken_count; /* at least 1 */
    TAILQ_HEAD(, rpc__seat) waiting;
    char peer[];
};

static bool has_peer(const void *connection, const void *peer)
{
    return strcmp(((const struct rpc__seated_connection *)connection)->peer, peer) == 0;
}

bool rpc__seat_take(struct rpc__seats *seats, struct rpc__seat *seat, const char *peer, bool waits)
{
    if (seats->connection_max == 0) {
        return false;
    }
    const struct bytes name = bytes_of_string(peer);
    uint64_t hash = account_of_address(name);
    pthread_mutex_lock(&seats->mutex);
    struct rpc__seated_connection *connection =
        hash_table_find(&seats->connections, hash, has_peer, peer);
    if (connection == NULL) {
        connection = mem_calloc(1, sizeof(*connection) + name.size + 1);
        connection->hash = hash;
        TAILQ_INIT(&connection->waiting);
        memcpy(connection->peer, peer, name.size + 1);
        hash_table_add(&seats->connections, hash, connection);
    }
    bool is_free = connection->taken_count < seats->connection_max;
    if (is_free) {
        seat->connection = connection;
        connection->taken_count++;
    } else if (waits) {
        *seat = (struct rpc__seat){.connection = connection, .is_waiting = true};
        TAILQ_INSERT_TAIL(&connection->waiting, seat, link);
    }
    pthread_mutex_unlock(&seats->mutex);
    return is_free;
}

struct rpc__seat *rpc__seat_leave(struct rpc__seats *seats, struct rpc__seat *seat)
{
    struct rpc__seated_connection *connection = seat->connection;
    if (connection == NULL) {
        return NULL;
    }
    seat->connection = NULL;
    pthread_mutex_lock(&seats->mutex);
    struct rpc__seat *woken = seat->is_waiting ? seat : TAILQ_FIRST(&connection->waiting);
    if (woken != NULL) {
        TAILQ_REMOVE(&connection->waiting, woken, link);
        woken->is_waiting = false;
    } else if (--connection->taken_count == 0) {
        hash_table_remove(&seats->connections, connection->hash, connection);
        free(connection);
    }
    if (hash_table_count(&seats->connections) == 0) {
        hash_table_deinit(&seats->connections);
    }
    pthread_mutex_unlock(&seats->mutex);
    return woken;
}
