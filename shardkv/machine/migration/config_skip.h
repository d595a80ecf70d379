/* Whether a group may skip configs (docs/internals/migration.md). Pure. */
#ifndef SHARDKV_MACHINE_MIGRATION_CONFIG_SKIP_H
#define SHARDKV_MACHINE_MIGRATION_CONFIG_SKIP_H

#include "shardkv/machine/shard_record.h"

/* `applied` is the group's config, or NULL, and `shards` are its records. The controllers keep what a
 * group needs, so the result is false only if the group has lost part of its log. */
bool config_skip_is_safe(const struct config_share *applied, const struct shard_record *shards,
                         const struct config *config, uint64_t group_id);

#endif
