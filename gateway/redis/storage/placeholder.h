/* Gives an absent key a version, so that WATCH notices if the key is created and deleted again.
 *
 * A *placeholder* is a string head with a deadline in 1970, so every reader takes its key as absent.
 * Unlike other overdue heads, it stays until the key is written or its row expires, and it causes no
 * events. Its data is a u64: the Unix time in ms after which a new WATCH replaces it. */
#ifndef REDIS_STORAGE_PLACEHOLDER_H
#define REDIS_STORAGE_PLACEHOLDER_H

#include "gateway/redis/storage/tx.h"

enum { PLACEHOLDER_TTL_MS = 10 * 60 * 1000 }; /* a WATCH replaces it after half of that */

/* Writes placeholders at once for the absent keys that the run has read; object_version then returns
 * their versions. A key gets none if its user may not write it, or if there is no space.
 * An overdue head that remains serves as one. May restart the run. */
void tx_add_placeholders(struct tx *tx);
/* After tx_is_stored has returned false: whether an overdue head other than a placeholder remains. */
bool tx_has_overdue_head(struct tx *tx, uint32_t db, struct bytes key);

#endif
