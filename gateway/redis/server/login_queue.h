/* Orders and paces the verification of unknown tokens, which costs the controllers a TLS handshake.
 *
 * The address whose last failure is oldest goes first, so addresses that fail take turns after all
 * others. Within an address, connections and then user names without failures go first. Among equals
 * the newest goes first, because a flood's backlog would otherwise delay every real user. */
#ifndef REDIS_SERVER_LOGIN_QUEUE_H
#define REDIS_SERVER_LOGIN_QUEUE_H

#include <stdbool.h>
#include <stdint.h>

struct login_origin {
    uint64_t address; /* peer_account */
    bool has_failed;  /* the connection's previous attempt */
};

/* Suspends until it is the caller's turn. False: the queue was full, or the wait too long. */
bool login_queue_enter(struct login_origin origin, const char *user);
/* Ends the turn. Suspends if wrong tokens are frequent. */
void login_queue_leave(struct login_origin origin, const char *user, bool was_wrong);

#endif
