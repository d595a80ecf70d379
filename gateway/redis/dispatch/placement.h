/* Which replica groups serve which keys. Groups fail independently, so the dispatcher keeps commands
 * for different groups apart. A set of groups is a bit mask; beyond 64 groups, some share a bit. */
#ifndef REDIS_DISPATCH_PLACEMENT_H
#define REDIS_DISPATCH_PLACEMENT_H

#include "gateway/redis/storage/store.h"

/* A recent copy of the client's shard map, valid until the next call or until the fiber suspends.
 * NULL: one group serves all shards, or `store` is NULL. */
const struct placement *placement_of(const struct store *store);

/* These return the group's bit, or 0 if `placement` is NULL. */
uint64_t placement_row_group(const struct placement *placement, struct bytes row_key);
uint64_t placement_key_group(const struct placement *placement, uint32_t db, struct bytes key);

#endif
