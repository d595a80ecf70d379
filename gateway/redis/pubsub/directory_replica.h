/* An in-memory copy of the other gateways' directory rows (directory.h), kept current by a watch.
 * Of a row that does not fit in memory, it keeps only the key: the row is uncached. */
#ifndef REDIS_PUBSUB_DIRECTORY_REPLICA_H
#define REDIS_PUBSUB_DIRECTORY_REPLICA_H

#include "base/limits/budget.h"
#include "gateway/common/runtime/wait_queue.h"
#include "gateway/redis/pubsub/directory.h"
#include "gateway/redis/storage/row_watch.h"

enum { DIRECTORY_BUCKETS = 128 };

/* Zero it, and set `store`, `space`, the index of `tallies` and the account of `charge`. */
struct directory_replica {
    struct store *store;
    const struct channel_space *space;
    struct row_listener *listener; /* NULL: not started, or failed */
    bool scanning;                 /* a fiber uses the replica, so it must not be freed */
    bool loaded;
    uint64_t wait_until_ms;
    uint64_t retry_at_ms;
    int code; /* of the last failure */
    struct wait_queue waiters;
    struct charge charge;
    struct hash_table rows;
    size_t uncached_count;
    struct topic_table tallies; /* of the cached rows */
    struct pattern_index patterns;
    uint64_t move_count; /* of rows into or out of the cache */
};

/* The bucket of a topic. All gateways must agree on it. */
size_t directory_bucket_index(struct bytes name);

/* Suspends at the first use. NULL: the rows are denied or unavailable, or their keys do not fit. */
const struct topic_table *directory_replica_read(struct directory_replica *replica);
/* Suspends. Counts the channel's receivers in the uncached rows, which it reads from the cluster. */
int64_t directory_replica_count_uncached(const struct directory_replica *replica, struct tx *tx,
                                         struct topic channel, topic_receives_fn receives);
/* Suspends. Counts the other gateways' receivers without a replica, for when not even its keys fit. */
int64_t directory_count_by_scan(struct tx *tx, struct topic channel, topic_receives_fn receives);
/* Closes the watch, and frees the copy. */
void directory_replica_reset(struct directory_replica *replica);

#endif
