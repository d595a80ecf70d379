/* What becomes of locks, leases and decisions when the shard map changes
 * (docs/internals/ordered-prefixes.md). Commands find an entry by a key, so it must stay in the
 * shard of all its keys. Apply thread or apply lock, unless a function says otherwise. */
#ifndef SHARDKV_MACHINE_TRANSACTION_KV_TXN_RANGES_H
#define SHARDKV_MACHINE_TRANSACTION_KV_TXN_RANGES_H

#include "proto/command.h"
#include "proto/ranges/map_change.h"
#include "shardkv/machine/kv_machine.h"

/* False: an entry cannot follow its keys, so the config with the map `next` must wait. Call it for each
 * of the group's transfers. It changes no replicated state. */
bool kv_txns_may_transfer(struct kv_machine *machine, const struct key_transfer *transfer,
                          const struct shard_map *next);
/* The log time of the newest prepared entry that cannot follow; 0: none. Equal on all replicas. */
uint64_t kv_txns_newest_blocker_ms(const struct kv_machine *machine,
                                   const struct key_transfer *transfer);
/* Removes those entries from a suspect shard, which cannot finish them. The log that the recovery
 * discarded had finished them before this transfer. */
void kv_txns_drop_blockers(struct kv_machine *machine, const struct key_transfer *transfer);
/* Before the transfer of a repair, which cannot wait. Moves the large transactions within its keys,
 * and discards the prepared transactions on both sides. Returns the store's error. */
int kv_txns_prepare_repair(struct kv_machine *machine, const struct key_transfer *transfer);
/* kv_txn_chunk.c. Rewrites all of the entry's chunks in one batch. Returns the store's error. */
struct txn_entry;
int kv__chunks_move(struct kv_machine *machine, struct txn_entry *entry, uint32_t to);
/* Moves the entries and the epoch. machine->shard_count must include the receiver. */
void kv_txns_transfer(struct kv_machine *machine, const struct key_transfer *transfer,
                      const struct shard_map *next);
/* Whether `op` would prolong the wait of a config. The leader then answers SHARD_RANGE, so that the
 * client does not wait with its other locks. Any thread. */
bool kv_txns_would_block_transfer(struct kv_machine *machine, const struct op *op, uint64_t now_ms);

/* Whether an entry of this hash shard keeps `keys` from becoming ordered. */
bool kv_txns_use_keys(const struct kv_machine *machine, uint32_t shard, struct key_interval keys);
/* Whether `op` continues a transaction that has its key in this shard. A fence must not delay it. */
bool kv_txns_pass_fence(const struct kv_machine *machine, const struct op *op);
/* For a command whose keys do not fit `shard`: ERR_SHARD_RANGE if another map can explain that, or else
 * ERR_INVALID. */
int kv_txns_misplaced(const struct kv_machine *machine, uint32_t shard);

/* The epoch that a DECIDE in this shard must have. */
uint64_t kv_txns_epoch(const struct kv_machine *machine, uint32_t shard);
/* Ends that epoch for all of the shard's keys. */
void kv_txns_end_epoch(struct kv_machine *machine, uint32_t shard);

#endif
