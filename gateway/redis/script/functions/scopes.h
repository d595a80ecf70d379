/* Whose libraries a user can call and change.
 *
 * A function runs with its caller's permissions, so a user must never run the code of a less trusted
 * one. A user therefore has two scopes: its private one, and the one that all users share. Each is an
 * object in LAYOUT_FUNCTIONS, called its catalog, and the cluster's permissions on that key apply. */
#ifndef REDIS_SCRIPT_FUNCTIONS_SCOPES_H
#define REDIS_SCRIPT_FUNCTIONS_SCOPES_H

#include "gateway/redis/commands/command.h"

#define SCOPE_SHARED_KEY     "shared"
#define SCOPE_PRIVATE_PREFIX "user:" /* followed by session.user in hexadecimal */

enum { SCOPE_PRIVATE_KEY_BYTES = sizeof(SCOPE_PRIVATE_PREFIX) - 1 + 16 };

enum scope { SCOPE_PRIVATE, SCOPE_SHARED, SCOPE_COUNT };

struct scopes {
    struct tx *tx;
    struct object *catalogs[SCOPE_COUNT]; /* NULL: the user may not read it */
};

/* In the run's memory. Empty: the user has no such scope. */
struct bytes scope_key(struct tx *tx, uint64_t user, enum scope scope);
struct scopes scopes_open(const struct call *call);
/* The same, but it relies for a few seconds on what it knows of the user's permissions. */
struct scopes scopes_open_cached(const struct call *call);
struct scopes scopes_open_readable(struct tx *tx, uint64_t user, const bool may_read[SCOPE_COUNT]);
/* `catalog` may be NULL. */
bool scope_is_writable(struct tx *tx, const struct object *catalog);
/* The catalog for new libraries: the shared one if possible. NULL: it has replied with an error. */
struct object *scopes_target(const struct call *call, const struct scopes *scopes);

#endif
