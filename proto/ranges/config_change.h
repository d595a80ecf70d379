/* Which changes between two configs a group must not skip (docs/internals/migration.md). Pure. */
#ifndef PROTO_RANGES_CONFIG_CHANGE_H
#define PROTO_RANGES_CONFIG_CHANGE_H

#include "proto/config.h"

/* The shard's owner, or else the group that keeps it frozen; 0: none, or there is no such shard. */
uint64_t config_holder(const struct config *config, uint32_t shard);
/* Whether a shard of `after` had another owner, holder or keys. */
bool config_changes_shard(const struct config *before, const struct config *after, uint32_t shard);

#endif
