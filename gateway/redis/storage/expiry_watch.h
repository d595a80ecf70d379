/* Expires a user's late heads (proto/redis/head_row.h) on time, while clients wait for the events or
 * invalidations. docs/internals/redis-gateway.md has the design. Nothing here suspends. */
#ifndef REDIS_STORAGE_EXPIRY_WATCH_H
#define REDIS_STORAGE_EXPIRY_WATCH_H

#include "gateway/redis/storage/store.h"

struct expiry_watch;

/* Reports a key or field that has expired, but is still stored. It must not suspend. */
typedef void (*expiry_stuck_fn)(const struct store *store, uint32_t db, struct bytes key);

/* Gives. A store's callers share one watch. `on_stuck` may be NULL, and otherwise stays in effect until
 * the last of them has closed it. */
struct expiry_watch *expiry_watch_open(struct store *store, expiry_stuck_fn on_stuck);
void expiry_watch_close(struct expiry_watch *watch); /* takes; NULL is fine */
/* Names a key or prefix that the user may read. Only administrators can list permissions. */
void expiry_watch_hint(struct expiry_watch *watch, uint32_t db, struct bytes key);

#endif
