/* Whether a group can serve what an OBSERVE request names. Any thread. */
#ifndef SHARDKV_MACHINE_READ_BARRIER_SCOPE_H
#define SHARDKV_MACHINE_READ_BARRIER_SCOPE_H

#include "proto/messages/messages_snapshot.h"
#include "shardkv/machine/kv_table.h"

/* The errors are those of kv_barrier_raise. */
int barrier_scope_check(const struct kv_table *table, const struct msg_snapshot_request *request,
                        uint32_t *shard) MUST_USE;

#endif
