/* The checksum of the whole replicated state, for Admin.Status. */
#ifndef SHARDKV_MACHINE_CHECKSUM_KV_HASH_H
#define SHARDKV_MACHINE_CHECKSUM_KV_HASH_H

#include "shardkv/machine/kv_machine.h"

/* Called regularly. An error cancels the hash. */
typedef int (*kv_hash_check_fn)(void *context);

/* Reads every row, so call it on a worker. `check` may be NULL. ERR_BUSY: the store is being replaced. */
int kv_machine_hash(struct kv_machine *machine, kv_hash_check_fn check, void *context,
                    uint64_t *hash, struct raft_position *position) MUST_USE;

#endif
