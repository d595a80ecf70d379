/* CLIENT TRACKING: notifies clients when keys that they have cached change
 * (docs/internals/redis-gateway.md). */
#ifndef REDIS_TRACKING_TRACKING_H
#define REDIS_TRACKING_TRACKING_H

#include "gateway/redis/commands/command.h"
#include "gateway/redis/commands/session.h"

/* ---- a transaction's body calls these in this order ---- */

struct tracking_run;
/* Before the first read. NULL: no client uses tracking. The next functions accept that. */
struct tracking_run *tracking_begin_run(struct tx *tx);
/* Before a session's commands. It may set session->tracking_turn until the run ends. */
void tracking_begin_turn(struct tracking_run *run, struct session *session);
/* Suspends. For a session with a tracking_turn: calls `execute`, and records what it has read. */
void tracking_run_command(struct call *call, void (*execute)(struct call *call));
void tracking_prepare_commit(struct tracking_run *run);

/* ---- sessions ---- */

/* After each committed run. If invalidations have waited for `replies`,
 * it sends both, and empties the buffer. */
void tracking_release(struct session *session, struct buf *replies);
/* A command has ended without a committed reply. It still uses up CLIENT CACHING. */
void tracking_note_refusal(struct session *session);
void tracking_session_reset(struct session *session);

/* For CLIENT LIST. */
const char *tracking_flags(const struct session *session);
int64_t tracking_redirect(const struct session *session);

/* ---- INFO and CONFIG ---- */

struct tracking_counts {
    size_t clients;
    size_t keys;
    size_t items; /* pairs of a key and a client */
    size_t prefixes;
};
struct tracking_counts tracking_gateway_counts(void);

/* The parameter tracking-table-max-keys, which each user has. */
struct bytes tracking_get_key_limit(struct call *call);
void tracking_set_key_limit(struct call *call, struct bytes value);

#endif
