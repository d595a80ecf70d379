/* Whether a group can serve what an OBSERVE request names. Any thread. */
#ifndef SHARDKV_MACHINE_READ_BARRIER_SCOPE_H
#define SHARDKV_MACHINE_READ_BARRIER_SCOPE_H

#include "proto/messages/messages.h"
#include "shardkv/machine/kv_table.h"

/* ERR_SHARD_RANGE, ERR_UNSUPPORTED: as shard_map_check. ERR_BUSY: keys are fenced. ERR_WRONG_GROUP,
 * ERR_SHARD_MOVING: *shard says which. ERR_INVALID. */
int barrier_scope_check(const struct kv_table *table, const struct msg_snapshot_request *request,
                        uint32_t *shard) MUST_USE;

#endif
