/* How groups divide a rate limit before they know their demand. */
#ifndef SHARDKV_SERVICE_QUOTA_SERVED_PART_H
#define SHARDKV_SERVICE_QUOTA_SERVED_PART_H

#include "shardkv/machine/kv_machine.h"

/* Of the shards that can have keys with `prefix`, the fraction that this group serves. */
double served_part(const struct kv_table *table, struct bytes prefix);

#endif
