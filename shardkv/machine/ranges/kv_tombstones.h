/* Range deletion in the state machine (docs/internals/ordered-prefixes.md). Apply thread, unless a
 * function says otherwise. A returned error is the store's. */
#ifndef SHARDKV_MACHINE_RANGES_KV_TOMBSTONES_H
#define SHARDKV_MACHINE_RANGES_KV_TOMBSTONES_H

#include "proto/command.h"
#include "proto/ranges/map_change.h"
#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/ranges/tombstones.h"

/* TXN_DELETE_RANGE */
void kv__delete_range(struct kv_machine *machine, uint32_t shard, const struct txn_part *part,
                      struct op_result *result);
/* For each write to a shard that has intents. */
void kv__cancel_intents(struct kv_machine *machine, uint32_t shard, struct bytes key);
/* After both shards have their new bounds. */
void kv__transfer_tombstones(struct kv_machine *machine, const struct key_transfer *transfer);
/* After a barrier. */
int kv__apply_sweep(struct kv_machine *machine, const struct kv_command *command);

/* kv_rows.c */
/* Makes the row absent if a tombstone hides it. Apply lock held. */
void kv__row_apply_tombstones(const struct kv_machine *machine, uint32_t shard, struct bytes key,
                              struct kv_row_view *row);
/* As kv__remove_if_ended, for a hidden row. */
int kv__remove_if_hidden(struct kv_machine *machine, const struct kv_row_change *write);

/* kv_barrier.c */
void kv__barriers_note_tombstone(struct kv_machine *machine, uint32_t shard);

#endif
