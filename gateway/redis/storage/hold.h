/* Keeps imported keys and hash fields beyond their deadlines (docs/internals/redis-gateway.md).
 *
 * An import lags behind its source, which may already have extended a TTL. A *replaying* run therefore
 * lets nothing expire, and marks the heads that it writes as *held*. Other runs hide what has expired in
 * a held head, but remove it only HOLD_MS later. Any other write ends the hold. */
#ifndef REDIS_STORAGE_HOLD_H
#define REDIS_STORAGE_HOLD_H

#include "gateway/redis/storage/tx.h"

enum { HOLD_MS = 3 * 24 * 3600 * 1000 };

void tx_replay(struct tx *tx); /* before the run uses a key */
bool tx_is_replaying(const struct tx *tx);
/* Whether a command that sets this deadline deletes the key or field instead. */
bool tx_deadline_has_passed(struct tx *tx, int64_t unix_ms);
bool object_is_held(const struct object *object);
/* After tx_read_as_stored. The commit depends on the key only if it was held. */
void tx_release_hold(struct tx *tx, uint32_t db, struct bytes key);

/* After tx_try has failed: the error that was passed to tx_abort, or NULL for another cause. */
const char *tx_abort_error(const struct tx *tx);

#endif
