/* Counts the replicas that have the writes which were acknowledged before the first count. A key's
 * rows can be in any group, and can migrate, so it covers all groups that serve a shard. */
#ifndef CLIENT_REPLICATION_COPIES_H
#define CLIENT_REPLICATION_COPIES_H

#include "base/containers/array.h"
#include "client/shardkv.h"

#include <stdbool.h>

/* Zero it before the first count. One thread at a time may use it. */
struct copies {
    uint32_t count;   /* replicas that have synced the writes, in the group with the fewest */
    bool is_complete; /* it cannot grow, because all voters of that group have them */
    ARRAY(struct group_copies) groups;
};

/* Blocks, and asks the leaders. A group whose leader does not answer within `timeout_ms` counts as a
 * majority of its voters, which every acknowledgment requires. */
void client_count_copies(struct skv_client *client, uint32_t timeout_ms, struct copies *copies);
void copies_deinit(struct copies *copies);

#endif
