/* Reads a shard's expiry index (`e` in keys.h), and removes its stale entries.
 *
 * A put without a TTL does not read the row that it replaces, so the index keeps that row's entry. Such an entry
 * is stale. The leader searches for stale entries in the background and proposes
 * KV_COMMAND_DROP_STALE_ENDS. Each replica checks the entries again when it applies the command. */
#ifndef SHARDKV_MACHINE_EXPIRY_INDEX_H
#define SHARDKV_MACHINE_EXPIRY_INDEX_H

#include "shardkv/machine/kv_command.h"
#include "shardkv/machine/kv_machine.h"

struct expiry_search {
    struct buf next;  /* the store key to continue at; empty: the search starts, or has finished */
    struct buf stale; /* the `rows` of the command for the last step */
    uint32_t stale_count;
};

/* One step: checks up to KV_ENDED_ROWS_MAX entries. Off the apply thread. ERR_BUSY: the store is
 * being replaced. */
int expiry_index_find_stale(struct kv_machine *machine, uint32_t shard,
                            struct expiry_search *search) MUST_USE;

/* Returns whether to continue. `key` is valid during the call. */
typedef bool (*expiry_entry_fn)(void *context, uint64_t end_ms, struct bytes key);

/* Visits the entries in order, from the shard's first_end_ms on. Apply thread, after a barrier. */
int kv__visit_ends(struct kv_machine *machine, uint32_t shard, expiry_entry_fn visit,
                   void *context);
int kv__apply_drop_stale_ends(struct kv_machine *machine, const struct kv_command *command,
                              int *answer);

#endif
