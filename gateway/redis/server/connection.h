/* Client connections: each moves bytes between a socket and a session, within the memory limits. */
#ifndef REDIS_SERVER_CONNECTION_H
#define REDIS_SERVER_CONNECTION_H

#include "gateway/common/memory/byte_queue.h"
#include "gateway/common/net/socket.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/dispatch/session.h"
#include "gateway/redis/protocol/parser.h"
#include "gateway/redis/server/login.h"
#include "gateway/redis/server/receipts.h"
#include "gateway/redis/storage/accounting.h"

/* A connection only moves down this list, and may skip states. */
enum connection_state {
    CONNECTION_OPEN,
    CONNECTION_FINISHING, /* waits for the submitted requests; discards input from here on */
    CONNECTION_FLUSHING,  /* has no session, and writes the remaining replies */
    /* Waits briefly for the client to close. Closing a socket with unread input would reset the
     * connection, and could destroy replies that are in transit. It also waits for `receipts`. */
    CONNECTION_LINGERING,
    CONNECTION_CLOSED,
};

/* Commands may read the fields, and set the labels. A pointer is valid until the fiber suspends. */
struct redis_connection {
    uint64_t id;
    enum connection_state state;
    struct client_socket socket;
    struct session *session;
    struct login *login;  /* NULL without AUTH */
    bool login_failed;    /* the last AUTH */
    uint8_t sync_options; /* from REPLCONF */
    struct {
        char *name; /* each is allocated, or NULL */
        char *library;
        char *library_version;
    } labels;
    uint64_t opened_ms;
    uint64_t active_ms; /* of the last request, reply or change of state */

    struct charge charge; /* see eviction.h */
    struct request_parser parser;
    struct byte_queue input;
    struct byte_queue output;
    struct receipts receipts;
    size_t parsed_bytes; /* since the last event */
    bool backlogged;     /* `input` may contain complete requests */
    bool reading;        /* `readable` has been added */
    bool tight;          /* its user is short of memory, so it reads and parses less in advance */
    bool discarded_input;
    struct event *readable;
    struct event *writable;
    struct event *next_turn;
    struct loop_task task;
};

struct connection_totals {
    uint64_t clients;
    uint64_t clients_max;
    uint64_t accepted;
    uint64_t rejected;
    uint64_t evicted;
    uint64_t protocol_errors;
    uint64_t received_bytes;
    uint64_t sent_bytes;
    uint64_t buffer_bytes;
};

/* Sockets in addition to `clients_max`, for connections that are closing. */
enum { CONNECTIONS_CLOSING_MAX = 32 };

/* False: it cannot start a thread. */
bool connections_init(uint64_t clients_max);
/* Call it about once a second. */
void connections_tick(void);
/* Closes each connection once its submitted requests have completed or blocked. */
void connections_drain(void);
struct connection_totals connections_totals(void);
/* Includes those that are closing. */
size_t connections_count(void);
struct redis_connection *connections_at(size_t index);
struct redis_connection *connections_find(uint64_t id); /* or NULL */

void connection_accept(int fd); /* takes */
/* Discards the replies, and the requests that have not started. It is freed later. */
void connection_kill(struct redis_connection *connection);
/* Suspends. As login_acquire, but it also moves the session's connection to a slot of that user. */
const char *connection_log_in(struct session *session, struct bytes user, struct bytes token,
                              struct login **out);
/* Takes `login`. NULL restores the access of a new connection. */
void connection_set_login(struct redis_connection *connection, struct login *login);
size_t connection_memory_bytes(const struct redis_connection *connection);

#endif
