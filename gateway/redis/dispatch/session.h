/* A client's state above its socket. A session runs its requests in order, and replies in order. */
#ifndef REDIS_DISPATCH_SESSION_H
#define REDIS_DISPATCH_SESSION_H

#include "gateway/redis/commands/popped.h"
#include "gateway/redis/protocol/request.h"
#include "gateway/redis/storage/store.h"

/* What a session needs from its connection. None of these calls back into the session. */
struct session_transport {
    /* Copies the bytes, and writes them before the loop polls again. */
    void (*send)(void *connection, struct bytes bytes);
    /* The same, but it may take the memory of `buffer` instead of copying it. */
    void (*send_buffer)(void *connection, struct buf *buffer);
    /* The same for the reply of a blocking pop. Takes `popped`, and puts it back if the client turns
     * out to have left. */
    void (*send_popped)(void *connection, struct bytes bytes, struct popped *popped);
    size_t (*unsent_bytes)(void *connection);
    /* Stops reading, and closes the connection: after the unsent bytes if `flush` is set. */
    void (*close)(void *connection, bool flush);
    /* Requests have completed, so `queued_bytes` has dropped; or the session has blocked. */
    void (*progress)(void *connection);
};

/* With more unsent bytes, a session starts no request until session_resume. */
enum { SESSION_UNSENT_BYTES_MAX = 4 * 1024 * 1024 };
/* The same while its user is short of memory. */
enum { SESSION_TIGHT_UNSENT_BYTES_MAX = 16 * 1024 };

/* CLIENT REPLY. SKIP drops two replies: its own, and that of the next command. */
enum reply_mode { REPLY_MODE_ON, REPLY_MODE_OFF, REPLY_MODE_SKIP_TWO, REPLY_MODE_SKIP_ONE };

struct session {
    const struct session_transport *transport;
    void *connection;    /* NULL after session_close, which may happen while a command suspends */
    struct store *store; /* holds a reference; NULL: not authenticated */
    uint32_t db;
    bool resp3;
    bool quit;    /* a command sets it to close the connection after its reply */
    bool gave_up; /* the client closed its side after waiting, so no blocking pop may commit */
    size_t queued_bytes;                /* of requests without a reply; 0: the session is idle */
    const struct command *last_command; /* or NULL */
    struct subscriber *subscriber;      /* belongs to pubsub/ */
    struct trace *trace;

    uint64_t user;    /* account_of_user of its name, which outlives the store; 0 without AUTH */
    bool input_ended; /* the client has closed its side, but may still read */
    bool is_paused;   /* its next command waits for the end of CLIENT PAUSE */
    bool no_evict;
    bool no_touch;
    enum reply_mode reply_mode;
    struct tracker *tracker; /* these two belong to tracking/ */
    struct tracking_turn *tracking_turn;
};

/* Gives. `store` may be NULL. */
struct session *session_open(const struct session_transport *transport, void *connection,
                             struct store *store);
/* Takes it, when the connection is gone. As in Redis, the requests that were submitted still run, up
 * to the first blocking one. Set `quit` first to discard those that have not started. */
void session_close(struct session *session);
/* Charges the next request before it is allocated. */
bool session_reserve(struct session *session, size_t size);
/* Takes `request`. It starts later, never inside this call. */
void session_submit(struct session *session, struct request *request);
void session_resume(struct session *session);

/* For AUTH. `store` may be NULL. */
void session_set_store(struct session *session, struct store *store);
/* For RESET: discards MULTI, WATCH and the subscriptions. */
void session_reset(struct session *session);
/* The number of commands queued since MULTI, or -1. */
int64_t session_multi_count(const struct session *session);
/* The memory of those commands, and of the keys that it watches or is blocked on. */
size_t session_multi_bytes(const struct session *session);
bool session_is_blocked(const struct session *session);
/* For CLIENT UNBLOCK. False: the session was not blocked. */
bool session_unblock(struct session *session, bool with_error);

struct session_totals {
    uint64_t commands;
    uint64_t blocked;      /* sessions */
    uint64_t running;      /* commands in progress that are not blocked, and pops being undone */
    uint64_t queued_bytes; /* in all sessions, including closed ones and MULTI queues */
};
struct session_totals session_totals(void);

#endif
