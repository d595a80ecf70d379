/* Tells gateways that a forced recovery may have lost commits, by marking the head of each keyspace
 * (`struct key_marking`) before its shard serves again. Every read and commit of such a gateway involves
 * the head, so none can miss the mark. The mark migrates with the rows. Apply thread. */
#ifndef SHARDKV_MACHINE_KV_REWIND_H
#define SHARDKV_MACHINE_KV_REWIND_H

#include "shardkv/machine/kv_machine_internal.h"

/* The shard's heads are marked at the end of this command. */
void kv__rewind_note(struct kv_machine *machine, uint32_t shard);
/* The rows of all earlier commands must be in the store. An error is the store's. */
int kv__rewind_mark_heads(struct kv_machine *machine);
/* Adjusts a write of a prepared transaction, which may predate the mark and must not remove it.
 * `change` then borrows from `value`, until it is made. */
int kv__rewind_keep_mark(struct kv_machine *machine, struct kv_row_change *change,
                         struct buf *value);

#endif
