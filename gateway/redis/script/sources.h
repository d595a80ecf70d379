/* Each user's scripts, by SHA1: a cache in memory, and rows that all gateways share.
 *
 *   row key   PREFIX "script:" [ "user:" session.user ":" ] SHA1, in lowercase hexadecimal
 *   value     the source
 *
 * Version 0.3 and clusters without users store rows without an owner. Every user can run those.
 *
 * The rows are not part of the transaction; each operation on them can safely be repeated. A user who
 * has no permission for them has only the cache. These functions may suspend, and abort the transaction. */
#ifndef REDIS_SCRIPT_SOURCES_H
#define REDIS_SCRIPT_SOURCES_H

#include "gateway/redis/commands/command.h"

enum { SCRIPT_ID_DIGITS = 40 };

struct script_id {
    char hex[SCRIPT_ID_DIGITS + 1];
};

struct script_id script_id_of(struct bytes source);
bool script_id_parse(struct bytes text, struct script_id *out); /* ignores case */

/* Does nothing if the user is out of memory. */
void script_source_cache(const struct call *call, const struct script_id *id, struct bytes source);
void script_source_store(const struct call *call, const struct script_id *id, struct bytes source);
/* The view lives until the transaction's run ends. `out` may be NULL. */
bool script_source_find(const struct call *call, const struct script_id *id, struct bytes *out);
/* Empties the user's cache, and deletes its rows and those without an owner if it may. */
void script_source_flush(const struct call *call);
/* Deletes the rows of `user`, but not its cache. False: the caller has no permission. */
bool script_source_delete_stored(struct tx *tx, uint64_t user);

#endif
