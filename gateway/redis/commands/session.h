/* A client's state, as its commands see it. The dispatcher owns it (dispatch/session.h). Commands reach
 * the layers above them only through its two tables of functions. */
#ifndef REDIS_COMMANDS_SESSION_H
#define REDIS_COMMANDS_SESSION_H

#include "gateway/redis/commands/command.h"
#include "gateway/redis/commands/popped.h"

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
    const char *(*peer)(const void *connection); /* its address */
    const char *(*name)(const void *connection); /* from CLIENT SETNAME, or "" */
    /* The session of any connection that still accepts output, or NULL. */
    struct session *(*find_client)(uint64_t client_id);
};

/* What commands need from the dispatcher. */
struct session_dispatcher {
    /* For command_run: calls removals_run, and records the call for statistics and client tracking. */
    void (*execute)(struct call *call);
    /* For call_block: stores the keys and their cost in call->block, or aborts if they do not fit. */
    void (*reserve_keys)(struct call *call, const struct bytes *keys, size_t count);
    /* The number of commands queued since MULTI, or -1. */
    int64_t (*multi_count)(const struct session *session);
    /* Suspends, for at most a second, until the subscriptions that the gateway has read earlier and
     * that may match the channel have completed. The publisher's channel space must be selected. */
    void (*await_subscriptions)(const struct session *publisher, struct bytes channel,
                                bool is_shard_channel);
};

/* CLIENT REPLY. SKIP drops two replies: its own, and that of the next command. */
enum reply_mode { REPLY_MODE_ON, REPLY_MODE_OFF, REPLY_MODE_SKIP_TWO, REPLY_MODE_SKIP_ONE };

struct session {
    const struct session_transport *transport;
    const struct session_dispatcher *dispatcher;
    void *connection;    /* NULL after session_close, which may happen while a command suspends */
    struct store *store; /* holds a reference; NULL: not authenticated */
    uint32_t db;
    bool resp3;
    bool quit;    /* a command sets it to close the connection after its reply */
    bool gave_up; /* the client closed its side after waiting, so no blocking pop may commit */
    size_t queued_bytes;                /* of requests without a reply; 0: the session is idle */
    const struct command *last_command; /* or NULL */
    struct subscriber *subscriber;      /* belongs to pubsub/ */
    struct trace *trace;                /* belongs to activity/ */

    uint64_t user;    /* account_of_user of its name, which outlives the store; 0 without AUTH */
    bool input_ended; /* the client has closed its side, but may still read */
    bool is_paused;   /* its next command waits for the end of CLIENT PAUSE */
    bool no_evict;
    bool no_touch;
    enum reply_mode reply_mode;
    struct tracker *tracker; /* these two belong to tracking/ */
    struct tracking_turn *tracking_turn;
};

#endif
