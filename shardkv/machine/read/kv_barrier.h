/* Snapshot barriers: one group's part in a consistent snapshot (docs/internals/snapshots.md).
 *
 *   kv_barrier_raise -> kv_barrier_observe -> kv_barrier_validate, or kv_barrier_remove
 *          ^-------------------'
 *
 * From `observe` on, the barrier records whether a conflicting command is applied. That record alone
 * makes a snapshot safe. The barrier may also pause such commands before they enter the log, which
 * only helps the snapshot to succeed: a pause that ends early, or lets a write through, costs a
 * retry.
 *
 *   scope    conflicts, and is paused                    conflicts, and is not paused
 *   keys     a write to a key, or a PREPARE of one       its FINISH; its expiry
 *   shards   any PREPARE in the shards                   any FINISH in the shards
 *   both     a DECIDE in a coordinator shard             a shard is no longer served here
 *
 * A linearizable barrier on shards also conflicts with every other write to them. The service
 * defers those (deferral.h). Removing a row that has already expired is not a write.
 *
 * A barrier on many keys gets them from kv_barrier_add_keys, and keeps only their hashes. It does
 * not conflict with an expiry: the client pins a view first, and validates again afterward.
 *
 * Applying a PIN or RENEW with its id closes a barrier on shards: the snapshot is the state at that
 * command, so writes may follow it in the log at once.
 *
 * Barriers are not replicated state: they exist in the memory of the replica that was asked.
 * Times are log time. Any thread; `observe` and `validate` wait for an apply in progress. */
#ifndef SHARDKV_MACHINE_KV_BARRIER_H
#define SHARDKV_MACHINE_KV_BARRIER_H

#include "proto/command.h"
#include "proto/messages/messages.h"
#include "shardkv/machine/kv_machine.h"

/* The three limits omit the other user who holds the most (user_usage.h). */
enum {
    KV_BARRIERS_MAX = 1024,
    KV_BARRIERS_BYTES_MAX = 64 * 1024 * 1024,
    /* Apart from that, so that large key snapshots cannot keep a backup out. */
    KV_BARRIER_FILTERS_BYTES_MAX = 64 * 1024 * 1024,
    KV_BARRIER_ABANDONED_MS = 10 * 1000,
    /* A write that has waited this much longer than a barrier's pause passes that barrier, so that
     * overlapping snapshots cannot starve it. */
    KV_BARRIER_OVERTAKE_MS = 100,
};

/* Whether the request gets a linearizable barrier. That may delay every client's writes, so it
 * needs the permission to read all keys. */
bool kv_barrier_is_linearizable(const struct msg_snapshot_request *request);

struct kv_barrier_call {
    uint64_t now_ms;
    uint64_t user;
    uint64_t account; /* pays for the barrier's keys and shards (budget_client_memory) */
};

/* Creates the barrier `request->id` without shards, or adds keys to it. A repeated request has no
 * effect. *conflict: earlier keys are missing, as after a failover. ERR_INVALID: more keys than
 * `key_count`, or too many. ERR_BUSY: too many barriers. */
int kv_barrier_add_keys(struct kv_machine *machine, const struct msg_snapshot_request *request,
                        struct kv_barrier_call call, bool *conflict) MUST_USE;

/* Creates the barrier `request->id`, or replaces its scope. Its pause starts with the first request
 * that asks for one, and is never extended. ERR_INVALID: the lists are not ascending, or a key is
 * not in one of the shards. ERR_BUSY: too many barriers. ERR_SHARD_RANGE, ERR_WRONG_GROUP,
 * ERR_SHARD_MOVING: *shard says which. */
int kv_barrier_raise(struct kv_machine *machine, const struct msg_snapshot_request *request,
                     struct kv_barrier_call call, uint32_t *shard) MUST_USE;

/* Call it when an entry, at `index`, that was proposed after kv_barrier_raise has been applied.
 * Fills `observation`, `prepared`, `decided` and `linearizable`, or sets `conflict` if the barrier
 * is gone, lacks keys, or a shard has left. ERR_BUSY: too many transactions. */
int kv_barrier_observe(struct kv_machine *machine, uint64_t id, uint64_t index,
                       struct msg_snapshot_response *out) MUST_USE;

/* True if kv_barrier_validate is already certain to report a conflict. */
bool kv_barrier_has_conflict(struct kv_machine *machine,
                             const struct msg_snapshot_request *request);

/* Call it when an entry that was proposed after the request arrived has been applied. Fills
 * `conflict`, or `versions` and `values`, which point into `values`. Removes the barrier, unless
 * `keep` is set or not all values fit. For a barrier on many keys, the shards' versions are those
 * at `observe`, and a newer row was ingested since. ERR_INVALID: the request names what the barrier does not cover. Any other
 * error is the store's, and final. */
int kv_barrier_validate(struct kv_machine *machine, const struct msg_snapshot_request *request,
                        struct msg_snapshot_response *out, struct buf *values) MUST_USE;

bool kv_barrier_exists(struct kv_machine *machine, uint64_t id);
void kv_barrier_remove(struct kv_machine *machine, uint64_t id);

/* No write is paused from this time on; 0: none is now. */
uint64_t kv_barriers_pause_until(struct kv_machine *machine);

struct kv_write_time {
    uint64_t now_ms;
    uint64_t age_ms; /* since the client first sent the write */
};
/* Whether `op` is to be refused with BUSY. Reads never are. */
bool kv_barriers_pause(struct kv_machine *machine, const struct op *op, struct kv_write_time time);

#endif
