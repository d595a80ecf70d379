/* Reservations: the locks that an interactive transaction takes before its commit
 * (docs/internals/transactions.md). They delay writes and other locks, but no read.
 *
 * Refused commands poll, so new reservations could overtake one forever. The leader therefore
 * remembers those that have waited long, and pauses younger commands that would lock their key.
 * That is not replicated. Apply thread, unless a function says otherwise. */
#ifndef SHARDKV_MACHINE_TRANSACTION_KV_RESERVATIONS_H
#define SHARDKV_MACHINE_TRANSACTION_KV_RESERVATIONS_H

#include "proto/request/reservation.h"
#include "shardkv/machine/read/kv_barrier.h"
#include "shardkv/machine/transaction/txn_table.h"

enum { KV_WAITER_SLOTS = 128 };

struct kv_waiters {
    _Atomic uint64_t until_ms;        /* the latest of the slots */
    pthread_mutex_t mutex;            /* protects the rest */
    const struct shard_map *next_map; /* of a config that waits (kv_txn_ranges.h), or NULL */
    struct kv_waiter {
        uint32_t shard;
        struct buf key;
        uint64_t reservation; /* that it wants; 0: it is a write or a PREPARE */
        /* If it has write permission and waits for a reservation without: the number of that one. */
        uint64_t reader;
        uint64_t since_ms; /* log times */
        uint64_t until_ms;
    } slots[KV_WAITER_SLOTS];
};
void kv_waiters_init(struct kv_waiters *waiters);
void kv_waiters_deinit(struct kv_waiters *waiters);
/* Whether `op` is to be refused with BUSY. Any thread. */
bool kv_waiters_pause(struct kv_machine *machine, const struct op *op, struct kv_write_time time);

void kv_reserve(struct kv_machine *machine, const struct op *op, const struct txn_part *part,
                struct op_result *result);
/* Releases or revokes it. False: it had already ended. */
bool kv_reservation_cancel(struct kv_machine *machine, uint32_t shard, const struct txn_part *part);
/* NULL: there is none. */
struct txn_entry *kv_reservation_find(const struct kv_machine *machine, uint32_t shard,
                                      uint64_t number);
/* The prepared transaction that relies on the reservation, which must then stay; or NULL. */
struct txn_entry *kv_reservation_pin(const struct kv_machine *machine,
                                     const struct txn_entry *reservation);
/* Whether a reservation other than `own` keeps `step` from writing or locking its key. */
bool kv_reservations_block(struct kv_machine *machine, uint32_t shard, const struct txn_step *step,
                           uint64_t own);

#endif
