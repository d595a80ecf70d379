/* An in-memory copy of the other gateways' directory rows (directory.h), kept current by a watch. */
#ifndef REDIS_PUBSUB_DIRECTORY_REPLICA_H
#define REDIS_PUBSUB_DIRECTORY_REPLICA_H

#include "base/limits/budget.h"
#include "gateway/redis/pubsub/topic.h"
#include "gateway/redis/runtime/wait_queue.h"
#include "gateway/redis/storage/row_watch.h"

/* Zero it, and set `store` and the account of `charge`. */
struct directory_replica {
    struct store *store;
    struct row_listener *listener; /* NULL: not started, or failed */
    bool scanning;                 /* a fiber uses the replica, so it must not be freed */
    bool loaded;
    uint64_t wait_until_ms;
    uint64_t retry_at_ms;
    int code; /* of the last failure */
    struct wait_queue waiters;
    struct charge charge;
    struct hash_table rows;
    struct topic_table tallies;
};

/* The start of the keys of this gateway's rows. */
struct bytes directory_gateway_prefix(void);

/* As subscriber_directory_remote. */
const struct topic_table *directory_replica_read(struct directory_replica *replica);
/* Closes the watch, and frees the copy. */
void directory_replica_reset(struct directory_replica *replica);

#endif
