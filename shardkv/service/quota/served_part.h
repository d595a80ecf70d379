/* Which of a group's shards matter to a quota. */
#ifndef SHARDKV_SERVICE_QUOTA_SERVED_PART_H
#define SHARDKV_SERVICE_QUOTA_SERVED_PART_H

#include "shardkv/machine/kv_machine.h"

/* Of the shards that can have keys with `prefix`, the fraction that this group serves. */
double served_part(const struct kv_table *table, struct bytes prefix);
/* Whether `shard` can have keys with `prefix`. True for a range that was merged into another. */
bool served_part_includes(const struct shard_map *map, uint32_t shard, struct bytes prefix);

#endif
