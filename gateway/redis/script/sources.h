/* The sources of scripts, by SHA1: a cache in memory, and rows that all gateways share.
 *
 *   row key   PREFIX "script:" SHA1 in lowercase hexadecimal
 *   value     the source
 *
 * The rows are not part of the transaction; each operation on them can safely be repeated. A user who
 * has no permission for them has only the cache. Functions with a tx suspend, and may abort it. */
#ifndef REDIS_SCRIPT_SOURCES_H
#define REDIS_SCRIPT_SOURCES_H

#include "gateway/redis/storage/tx.h"

enum { SCRIPT_ID_DIGITS = 40 };

struct script_id {
    char hex[SCRIPT_ID_DIGITS + 1];
};

struct script_id script_id_of(struct bytes source);
bool script_id_parse(struct bytes text, struct script_id *out); /* ignores case */

void script_source_cache(const struct script_id *id, struct bytes source);
void script_source_store(struct tx *tx, const struct script_id *id, struct bytes source);
/* The view lives until the transaction's run ends. `out` may be NULL. */
bool script_source_find(struct tx *tx, const struct script_id *id, struct bytes *out);
/* Deletes the rows, and empties this gateway's cache. */
void script_source_flush(struct tx *tx);

#endif
