/* Separate limits for the unary calls and the streams of a connection. HTTP/2 has one limit for
 * both, so streams that never end could keep all other calls waiting in the client.
 *
 * Each call or stream needs a *seat*. A stream that gets none is refused, and a call waits for one.
 * Thread-safe. */
#ifndef RPC_LIMITS_SEATS_H
#define RPC_LIMITS_SEATS_H

#include "base/containers/hash_table.h"

#include <pthread.h>
#include <stdbool.h>
#include <sys/queue.h>

/* Without occupied seats, it holds no memory. */
struct rpc__seats {
    uint32_t connection_max;
    pthread_mutex_t mutex;
    struct hash_table connections;
};
#define RPC__SEATS_INITIALIZER(count)                                                              \
    {                                                                                              \
        .connection_max = (count), .mutex = PTHREAD_MUTEX_INITIALIZER                              \
    }

/* Private; initially zero. */
struct rpc__seat {
    struct rpc__seated_connection *connection;
    bool is_waiting;
    TAILQ_ENTRY(rpc__seat) link;
};

/* False: all seats of the connection are taken. With `waits`, `seat` is then in the queue. */
bool rpc__seat_take(struct rpc__seats *seats, struct rpc__seat *seat, const char *peer, bool waits);
/* Returns the seat whose wait has ended: the next in the queue, `seat` itself, or NULL. It may be
 * called repeatedly, and without a seat. */
struct rpc__seat *rpc__seat_leave(struct rpc__seats *seats, struct rpc__seat *seat);

#endif
