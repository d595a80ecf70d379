/* Ends the holds of storage/hold.h in the databases that have IMPORT_MARK_RELEASING, so that imported
 * keys free their space and report their expiry on time. */
#ifndef REDIS_IMPORT_TARGET_RELEASE_H
#define REDIS_IMPORT_TARGET_RELEASE_H

#include "gateway/redis/storage/store.h"

/* Suspends. The sweeper calls it too, in case the gateway that began the release has exited. It also
 * releases a database with IMPORT_MARK_RESUMABLE that this gateway has written. */
void release_database(struct store *store, uint32_t db);
/* Releases all databases in the background. */
void release_start(struct store *store);
/* Suspends. The same after the next write to any database, because a later import can resume until
 * then. It sets both marks itself, unless lane 0 has another stamp by then. */
void release_after_write(struct store *store, struct bytes stamp);

#endif
