/* Range shards in the state machine (docs/internals/ordered-prefixes.md). Internal to the machine.
 * Apply thread. A returned error is the store's. */
#ifndef SHARDKV_MACHINE_RANGES_KV_RANGES_H
#define SHARDKV_MACHINE_RANGES_KV_RANGES_H

#include "shardkv/machine/kv_machine_internal.h"
#include "shardkv/machine/ranges/range_config.h"

/* kv_bounds.c. Call it before reading a range shard repeatedly. The write buffer then keeps the rows of
 * all ranges sorted, so that it need not compare each of them with the bounds. Any thread. */
void kv__sort_buffered_ranges(struct kv_machine *machine, uint32_t shard);

/* ---- kv_transfer.c: the steps of applying a config, in this order ---- */

struct config_step kv__config_step(const struct kv_machine *machine, const struct config *config);
/* After a barrier. *answer is ERR_BUSY if the config must be proposed again. */
int kv__ranges_prepare(struct kv_machine *machine, const struct config *config, int *answer);
/* After kv__grow. Performs the transfers, and starts the shard of a new prefix. */
int kv__ranges_change(struct kv_machine *machine, const struct config *config, uint64_t clock_us);
/* After the shards have their new states. Gives new copies their bounds. */
void kv__ranges_finish(struct kv_machine *machine, const struct config *config, uint64_t clock_us);

/* `keys` may borrow from the present bounds. */
void kv__set_bounds(struct kv_machine *machine, uint32_t shard, struct key_interval keys);
/* In a repair, the caller has already set the donor's bounds. */
void kv__transfer_keys(struct kv_machine *machine, const struct config *config,
                       const struct key_transfer *transfer);

/* ---- kv_repair.c ---- */

/* Whether the config must wait for a transaction in a copy that is being served. */
bool kv__repair_waits(struct kv_machine *machine, const struct config *config);
int kv__repair_copies(struct kv_machine *machine, const struct config *config, uint64_t clock_us);
/* Drops the frozen rest of a repaired copy, unless another shard still inherits from it. */
void kv__repair_continue(struct kv_machine *machine, uint32_t shard);

/* ---- kv_inherit.c ---- */

void kv__inherit_begin(struct kv_machine *machine, const struct key_transfer *transfer);
int kv__apply_inherit(struct kv_machine *machine, const struct kv_command *command);
/* The shard that still has state of this phase for `shard`; 0: none. */
static inline uint32_t kv__donor(const struct kv_machine *machine, uint32_t shard,
                                 enum inherit_phase phase)
{
    const struct inheritance *inheritance = &machine->shards[shard].inheritance;
    return inheritance->phase != INHERIT_NONE && inheritance->phase <= phase ? inheritance->partner
                                                                             : 0;
}
/* Moves an entry of the expiry index to the receiver, if `shard` has transferred its key. */
bool kv__pass_expiry(struct kv_machine *machine, uint32_t shard, uint64_t end_ms, struct bytes key);
/* Lowers first_end_ms to that of the donor, which may still have entries of this shard. */
void kv__cover_donor_expiries(struct kv_machine *machine, uint32_t shard);

#endif
