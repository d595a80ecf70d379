/* A client's state above its socket. A session runs its requests in order, and replies in order. */
#ifndef REDIS_DISPATCH_SESSION_H
#define REDIS_DISPATCH_SESSION_H

#include "gateway/redis/commands/session.h"
#include "gateway/redis/protocol/request.h"

/* With more unsent bytes, a session starts no request until session_resume. */
enum { SESSION_UNSENT_BYTES_MAX = 4 * 1024 * 1024 };
/* The same while its user is short of memory. */
enum { SESSION_TIGHT_UNSENT_BYTES_MAX = 16 * 1024 };

/* Limits the memory for the keys on which one client blocks. Call it at startup. */
void session_limit_blocking_memory(uint64_t bytes_max);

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
