/* Keeps transactions whole when the journal is cut at a point in time (past.h).
 *
 * The caller reads the journal in order. It *includes* a prefix of each shard's changes, and *defers* the later ones.
 * It stops at a consistent point (journal_file.h) that covers every included change. All changes of an included
 * transaction have then been read, and txn_cut_complete selects the smallest set of deferred changes such that
 *
 *   1. a transaction with one restored change has all of its changes restored,
 *   2. a restored change of a key follows every transaction that changed the key before it, and
 *   3. a transaction in the consistent point is restored if all keys that it changes were locked at the cut.
 *
 * Changes on different sides of a consistent point are of different transactions, even if a client reused an ID.
 *
 * A transaction locks its keys before it makes its first change. So rule 2 selects a further transaction only if the
 * servers' clocks disagree. No clock affects rules 1 and 2.
 *
 * Rules 2 and 3 matter only for journals from before version 0.4; time_cut.h satisfies both for later ones.
 *
 * Rule 3 is for a transaction whose coordinator shard has only conditions. Its commit makes no change, and the client
 * may acknowledge it long before a participant makes one. If the participant restarted in between, it cannot tell when it
 * locked the keys. They then count as locked, so that no acknowledged transaction is omitted. Pure; one thread. */
#ifndef CLIENT_CTL_BACKUP_TXN_CUT_H
#define CLIENT_CTL_BACKUP_TXN_CUT_H

#include "backup/files/journal_file.h"
#include "base/containers/array.h"

/* A change of a key, read from the journal. Its value is stored in a temporary file. */
struct past_change {
    uint32_t shard;        /* that made it */
    uint32_t backup_shard; /* that has its key in the backup */
    uint32_t key_size;
    uint32_t value_size;
    bool gone;
    uint64_t number;
    uint64_t time_ms;
    uint64_t ttl_ms; /* at that time; 0: none */
    uint64_t value_at;
    uint8_t key[];
};

struct txn_cut {
    uint32_t shard_count;
    /* [shard_count]: the newest included change whose transaction is unknown and may be incomplete; 0: none */
    uint64_t *unknown;
    ARRAY(struct included_change) included; /* of transactions that may be incomplete */
    ARRAY(struct deferred_change) deferred; /* of transactions */
    bool deferred_unknown;                  /* a change was deferred whose transaction is unknown */
    /* Set by txn_cut_complete: transactions that rule 3 selected although the time of a lock is unknown. */
    uint64_t undated_count;
};

/* Whether a transaction had prepared a change by the time of the cut. */
enum txn_cut_lock { TXN_CUT_UNLOCKED, TXN_CUT_LOCKED, TXN_CUT_LOCK_UNKNOWN };

void txn_cut_init(struct txn_cut *cut, uint32_t shard_count);
void txn_cut_deinit(struct txn_cut *cut);
/* Call it when the journal has gained shards. */
void txn_cut_grow(struct txn_cut *cut, uint32_t shard_count);

void txn_cut_include(struct txn_cut *cut, const struct journal_item *change);
/* Includes all changes up to `places`, without knowing their transactions. */
void txn_cut_include_unknown(struct txn_cut *cut, const struct watch_place *places);
/* takes `change`. `txn` is as journal_item.txn, but not CHANGE_TXN_NONE: such a change is never needed. */
void txn_cut_defer(struct txn_cut *cut, struct past_change *change, uint64_t txn,
                   enum txn_cut_lock lock);
/* Forgets the transactions that the consistent point shows to be complete. `versions`: [shard_count]. */
void txn_cut_pass_point(struct txn_cut *cut, const uint64_t *versions);

/* Takes the change. */
typedef void txn_cut_restore_fn(void *context, struct past_change *change);
/* Passes the selected changes to `restore`, in any order; call it once, at the end. Returns false if a transaction may
 * remain split because some changes do not identify theirs. `point`: [shard_count], the consistent point at which the
 * caller stopped; NULL: there is none, and rule 3 does not apply. */
bool txn_cut_complete(struct txn_cut *cut, const uint64_t *point, txn_cut_restore_fn *restore,
                      void *context) MUST_USE;

#endif
