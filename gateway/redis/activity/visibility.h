/* What MONITOR and SLOWLOG show of a command, and to whom.
 *
 * A client sees the commands that were sent with its own token. It sees the others if it may read all
 * Redis data, or if they only work on keys of a database that it may read as a whole. */
#ifndef REDIS_ACTIVITY_VISIBILITY_H
#define REDIS_ACTIVITY_VISIBILITY_H

#include "gateway/redis/commands/command.h"
#include "gateway/redis/storage/layout.h"

/* A set of scopes has a bit for each database, and this one for all Redis data. */
enum { SCOPE_ALL_DATA = 1 << LAYOUT_DATABASES, SCOPES_ANY = 2 * SCOPE_ALL_DATA - 1 };

/* Permission to read any of these scopes shows the call. */
uint32_t visibility_scopes(const struct call *call);
/* Suspends. Removes the scopes that the user may not read, or write. Returns SKV_OK, or why the
 * cluster has not answered. */
int visibility_keep_permitted(struct store *store, bool writes, uint32_t *scopes);
/* The same, but it returns the remaining scopes, or aborts. */
uint32_t visibility_permitted(struct call *call, bool writes, uint32_t scopes);

struct display_limits {
    size_t argument_count;
    size_t argument_bytes;
};
/* Visits the arguments without passwords. `note` says what was omitted, or is "". */
typedef void (*display_fn)(struct buf *out, struct bytes argument, const char *note);
void visibility_display(const struct call *call, struct display_limits limits, display_fn visit,
                        struct buf *out);

#endif
