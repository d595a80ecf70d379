/* Checks a replica's store against the key samples (proto/keys/key_sample.h) in the replicated state.
 * Unlike a comparison of replicas, this also finds rows that every replica has lost. Any thread. */
#ifndef SHARDKV_MACHINE_KV_SAMPLE_H
#define SHARDKV_MACHINE_KV_SAMPLE_H

#include "proto/keys/key_sample.h"
#include "shardkv/machine/kv_machine.h"

/* The sample that `shard` had at the mark or hold in log entry `index`. Its state is the result of
 * this replica's check: TRACKED if the store matches, MISMATCH if not. OFF if there is no result:
 * the rows are not counted yet, the mark is gone, or the sample was not complete. */
struct key_sample kv_sample_check(struct kv_machine *machine, uint32_t shard, uint64_t index);

/* The sample to hand to the destination of `shard`, which froze under config `number`. OFF if it
 * is not complete, or if the shard is not frozen under that config. */
struct key_sample kv_sample_of_frozen(struct kv_machine *machine, uint32_t shard, uint64_t number);

/* The lowest shard from `from` on that this group holds and whose sample is in the MISMATCH state;
 * SHARD_COUNT_MAX if there is none. */
uint32_t kv_sample_next_mismatch(const struct kv_table *table, uint32_t from);
/* The same for served shards whose sample still needs a baseline. */
uint32_t kv_sample_next_incomplete(const struct kv_table *table, uint32_t from);

#endif
