/* Watches for the states in which a source would take the mere connection of an import for a replica:
 * it waits for replicas before a shutdown, or it has too few for min-replicas-to-write. */
#ifndef REDIS_IMPORT_REPLICA_PRESENCE_H
#define REDIS_IMPORT_REPLICA_PRESENCE_H

#include "gateway/redis/import/remote.h"

/* What an import announces as its address. A name with an empty label fails to resolve without a DNS
 * query, which would block Sentinel. */
#define PRESENCE_ADDRESS ".shardkv-import"

struct presence {
    const struct endpoint *endpoint;
    int timeout_ms;
    bool misleads; /* the result of the last check */

    /* Private. */
    struct remote *remote;
    uint64_t replica_count_max;
};

/* Asks the source, on a connection of its own. Passes a failure on with remote_throw. */
void presence_check(struct presence *presence);
void presence_disconnect(struct presence *presence); /* after a failure, and at the end */

#endif
