/* Tells the controllers whether a fenced prefix may become ordered. */
#ifndef SHARDKV_MACHINE_RANGES_KV_FENCE_H
#define SHARDKV_MACHINE_RANGES_KV_FENCE_H

#include "proto/messages/messages.h"

struct kv_machine;

/* Sets `fence` and `version` for status->shard, unless the group has left config `config_number`. Off
 * the apply thread; may read the disk. */
void kv_fence_report(struct kv_machine *machine, uint64_t config_number,
                     struct msg_shard_status *status);

#endif
