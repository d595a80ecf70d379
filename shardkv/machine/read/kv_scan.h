/* A client's scan request as a range for kv_machine_scan. Any thread. */
#ifndef SHARDKV_MACHINE_READ_KV_SCAN_H
#define SHARDKV_MACHINE_READ_KV_SCAN_H

#include "proto/messages/messages.h"
#include "shardkv/machine/kv_machine.h"

/* Borrows from `request`. */
struct kv_range kv_range_of_request(const struct msg_scan_request *request);
/* shard_map_check for a range with `checks_map`. `bounds` are those of the copy that is read. */
int kv_range_check(const struct kv_range *range, const struct shard_map *map, uint32_t shard,
                   const struct blob *bounds) MUST_USE;

#endif
