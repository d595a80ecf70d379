/* Deletes pages that no head refers to, in the background.
 *
 * A commit writes its pages atomically with the head, so a page that is unreachable from the head stays
 * so. But a restore writes rows in any order. So every deletion of a page first checks the head, and
 * depends on its version. A page can then only vanish before its head is restored, and the restore
 * writes it again. */
#ifndef REDIS_STORAGE_SWEEPER_H
#define REDIS_STORAGE_SWEEPER_H

#include "gateway/redis/storage/tx.h"

/* Removes a limited number of a hash's expired fields. */
typedef void (*sweeper_purge_fn)(struct tx *tx, struct object *hash);
void sweeper_purge_with(sweeper_purge_fn purge);
/* Each pass calls it for each database, as a user who may write all of it. It may suspend. */
typedef void (*sweeper_visit_fn)(struct store *store, uint32_t db);
void sweeper_visit_with(sweeper_visit_fn visit);

/* Starts a throttled pass over all keys every `interval_ms`. It finds what expiry, overwrites and
 * crashed gateways have left. */
void sweeper_start(uint64_t interval_ms);
/* Offers a user's permissions for those passes, until the store is removed. Takes no reference. */
void sweeper_add_store(struct store *store);
void sweeper_remove_store(struct store *store);
/* Suspends. For a graceful shutdown: finishes the queued work without the grace period, but returns
 * when loop_monotonic_ms reaches the deadline. */
void sweeper_flush(uint64_t deadline_ms);

/* None of these suspends. Each copies its arguments, and may be ignored if too much is queued. */

/* Deletes a page that is known to be garbage, after a grace period for readers of the previous head. */
void sweeper_delete_row(struct store *store, struct bytes row_key);
/* Sweeps one key after that period. */
void sweeper_sweep_key(struct store *store, struct bytes head);
/* Reports a commit to a key that has pages. The sweeper checks it when `ttl_ms` has passed (0: no
 * TTL), and in each pass, even if no user may scan its database. */
void sweeper_track_key(struct store *store, struct bytes head, uint64_t ttl_ms);
/* Reports a hash's earliest field deadline. The sweeper then purges the hash. */
void sweeper_track_fields(struct store *store, struct bytes head, int64_t unix_ms);
/* Reports a write that did not read the key. If the key is tracked, it is swept. */
void sweeper_key_replaced(struct store *store, struct bytes head);

#endif
