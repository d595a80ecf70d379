/* Estimated sizes of shards and ranges on disk (store/space/size_estimate.h). One thread. */
#ifndef SHARDKV_MACHINE_READ_KV_SIZES_H
#define SHARDKV_MACHINE_READ_KV_SIZES_H

#include "shardkv/machine/kv_machine.h"

struct kv_sizes;

/* gives; NULL while the store is being replaced. A replacement waits until it is closed. */
struct kv_sizes *kv_sizes_open(struct kv_machine *machine);
void kv_sizes_close(struct kv_sizes *sizes); /* NULL is fine */

uint64_t kv_sizes_of_hash_shard(const struct kv_sizes *sizes, uint32_t shard);
uint64_t kv_sizes_of_range(const struct kv_sizes *sizes, struct key_interval keys);
/* The keys and values of all ranges that are only in memory. */
uint64_t kv_sizes_unflushed(const struct kv_sizes *sizes);
/* Sets `out` to a short split key for the range. Empty: there is none. */
void kv_sizes_median(const struct kv_sizes *sizes, struct key_interval keys, struct buf *out);

#endif
