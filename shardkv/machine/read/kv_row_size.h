/* The size of a stored row, for admission at a full quota or disk. */
#ifndef SHARDKV_MACHINE_READ_KV_ROW_SIZE_H
#define SHARDKV_MACHINE_READ_KV_ROW_SIZE_H

#include "shardkv/machine/kv_machine.h"

struct kv_row_size { /* all zero: there is no row */
    uint64_t bytes;  /* key and value */
    uint64_t version;
};

/* Any thread; may read the disk. Ignores locks, expiry and commands that are not applied yet.
 * ERR_BUSY while the store is being replaced; an error of the store is final. */
int kv_machine_row_size(struct kv_machine *machine, uint32_t shard, struct bytes key,
                        struct kv_row_size *out) MUST_USE;

#endif
