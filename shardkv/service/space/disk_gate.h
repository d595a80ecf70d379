/* Admits the writes that growth.h allows while a group's disks are nearly full. Even those need
 * space until the next compaction, so they are paced, and stop if the disk keeps filling.
 * Thread-safe. */
#ifndef SHARDKV_SERVICE_SPACE_DISK_GATE_H
#define SHARDKV_SERVICE_SPACE_DISK_GATE_H

#include "raft/runtime/node.h"
#include "shardkv/service/quota/quota.h"

struct disk_gate;

struct disk_gate *disk_gate_create(struct kv_machine *machine); /* gives */
void disk_gate_destroy(struct disk_gate *gate);

struct disk_check { /* of one block */
    struct node_space space;
    uint64_t account;
    uint64_t now_ms;
    uint64_t age_ms;
    uint64_t lookup_cost; /* starts at 0 */
};
/* Call it only while node_stores_more is false. Error 0: the operation is admitted. */
struct quota_refusal disk_gate_admit(struct disk_gate *gate, const struct op *op,
                                     struct disk_check *check);

#endif
