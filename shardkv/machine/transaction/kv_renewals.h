/* Keeps guarded transactions from starving the renewal of a distributed lock (proto/keys/lock_key.h).
 *
 * A cross-shard transaction read-locks the key of its guard. If such transactions keep overlapping,
 * the key is never writable, and the lock expires. So after a write to a lock's key is refused, the
 * leader admits no new PREPARE on that key until the write's retry has run.
 *
 * Small transactions could likewise starve a chunk of a large one, which needs up to 1,024 keys at
 * once. So after a chunk is refused, the leader admits no conflicting small PREPARE until its retry
 * has run.
 *
 * Overlapping transactions of a user who may only read a key could starve its writer. So while
 * a write waits for such a transaction, the leader admits no further one that read-locks the key.
 * The wait is also charged to that user, who gets no such lock on any key while too far in debt.
 *
 * This only affects which commands enter the log. It is not replicated, and needs no feature
 * level. Lock keys that share a slot are paused together. Times are log times. */
#ifndef SHARDKV_MACHINE_TRANSACTION_KV_RENEWALS_H
#define SHARDKV_MACHINE_TRANSACTION_KV_RENEWALS_H

#include "shardkv/machine/read/kv_barrier.h"

enum { KV_RENEWAL_SLOTS = 256, KV_WANTED_SLOTS = 16384 };

struct kv_lock_debt {
    _Atomic uint64_t user;
    _Atomic uint64_t repaid_ms; /* when the debt will be zero */
    uint64_t charged_ms; /* waits are charged up to this time, so overlapping ones count once */
};

struct kv_renewals {
    _Atomic uint64_t until_ms[KV_RENEWAL_SLOTS]; /* by the key's hash; 0: no write is waiting */
    _Atomic uint64_t latest_ms;                  /* the maximum of those */
    /* The keys of refused chunks, by hash: the end of the pause, more bits of the hash, and whether
     * the chunk writes the key. */
    _Atomic uint64_t wanted[KV_WANTED_SLOTS];
    _Atomic uint64_t awaited[KV_WANTED_SLOTS];   /* the same for keys that such a write waits for */
    struct kv_lock_debt debts[KV_RENEWAL_SLOTS]; /* by user */
    _Atomic uint64_t wanted_until_ms;            /* no earlier than the latest of those */
};

/* Records the result of a single-shard transaction. Apply thread. */
void kv_renewals_note(struct kv_machine *machine, const struct op *op,
                      const struct op_result *result);
/* Records whether a chunk with these steps has met a lock. Apply thread. */
void kv_renewals_note_chunk(struct kv_machine *machine, const struct txn_step *steps,
                            uint32_t count, bool refused);
/* Records that a write has met a lock. It is a step of `own`, which may be NULL. Apply thread. */
struct txn_entry;
void kv_renewals_note_writer(struct kv_machine *machine, uint32_t shard, struct bytes key,
                             const struct txn_entry *own);
/* Records that a command has met this reservation. Apply thread. */
void kv_renewals_note_reservation(struct kv_machine *machine, struct txn_entry *reservation);
/* Nothing is paused from this time on; 0: nothing is now. Any thread. */
uint64_t kv_renewals_pause_until(struct kv_machine *machine);
/* Whether `op` is to be refused with BUSY, also for kv_waiters_pause. Any thread. */
bool kv_renewals_pause(struct kv_machine *machine, const struct op *op, struct kv_write_time time);

#endif
