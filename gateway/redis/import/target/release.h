/* Ends the holds of storage/hold.h in the background, so that imported keys free their space and
 * report their expiry on time. It stops when lane 0 gets another stamp. */
#ifndef REDIS_IMPORT_TARGET_RELEASE_H
#define REDIS_IMPORT_TARGET_RELEASE_H

#include "gateway/redis/storage/store.h"

/* Suspends. Replaces the previous release. If it `waits`, it begins only after the next write to any
 * database, because a later import can resume until then. */
void release_start(struct store *store, struct bytes stamp, bool waits);

#endif
