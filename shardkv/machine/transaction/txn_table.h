/* What the shards of a group have to do with transactions over several shards (proto/transaction.h), in memory. Each
 * entry is also a row of space `t`, from which this is loaded; docs/internals/transactions.md tells the protocol. One thread at a
 * time: apply, or who holds its lock.
 *
 *   PREPARED   the shard has judged its steps, and their keys are locked: those that will be changed for everybody,
 *              the others for who would change them
 *   DECIDED    the shard is the home, and the transaction is done; other shards may still have to finish
 *   EPOCH      no transaction: how often this home has said that an undecided one never will be decided. One that
 *              began under a former epoch cannot be decided any more
 *   OPEN       the shard is the home of an undecided large transaction, whose client holds a lease
 *   RESERVED   an interactive transaction has locked keys and ranges (kv_reservations.h). The functions on locks
 *              below ignore it
 *
 * A large transaction has one PREPARED entry in each shard, whose rows are its chunks (txn_chunks.h). */
#ifndef SHARDKV_MACHINE_TXN_TABLE_H
#define SHARDKV_MACHINE_TXN_TABLE_H

#include "base/containers/array.h"
#include "proto/transaction.h"

enum {
    /* of one shard's prepared transactions: each command may compare them all */
    TXN_LOCKED_STEPS_MAX = 4096,
    TXN_DECIDED_MAX = 4096,        /* of one shard */
    TXN_RESERVED_SPANS_MAX = 2048, /* the same */
    /* The homes of large transactions count only toward these. Only BEGIN is refused. Like the other
     * limits, these omit the other user who holds the most (user_usage.h). */
    TXN_SHARD_LEASES_MAX = 256,
    TXN_GROUP_LEASES_MAX = 1024,
    TXN_LEASE_AGE_MS_MAX = 2 * 3600 * 1000, /* an older lease is not renewed */
    TXN_YIELD_MS = 5000, /* how long the lease of a transaction that yields may delay a writer */
};
#define TXN_TABLE_BYTES_MAX (64ull * 1024 * 1024) /* of all shards; one transaction always fits */
/* A large transaction gets more locks while those of the other large ones take less memory than this. */
#define TXN_CHUNK_LOCK_BYTES_MAX (128ull * 1024 * 1024)

enum txn_role {
    TXN_ROLE_PREPARED = 1,
    TXN_ROLE_DECIDED = 2,
    TXN_ROLE_EPOCH = 3,
    TXN_ROLE_OPEN = 4,
    TXN_ROLE_RESERVED = 6, /* 5 is TXN_ROLE_CHUNK */
};
/* It was canceled, and stays only for the transactions that are already prepared. */
enum { TXN_REVOKED = 1 };

struct txn_entry {
    struct txn_entry *next; /* of its shard and role */
    uint32_t shard;
    enum txn_role role;
    struct txn_id id;       /* EPOCH: 0, 0 */
    uint64_t since_ms;      /* log time */
    /* PREPARED: the shard's time when it was judged. EPOCH: the epoch. A lease: its age in ms at `since_ms`.
     * RESERVED: 0 or TXN_REVOKED. */
    uint64_t number;
    struct blob *packed;    /* PREPARED, DECIDED: the value of the operation */
    struct txn_part part;   /* views into it */
    struct txn_step *steps; /* PREPARED */
    uint32_t step_count;
    uint64_t reservation;    /* PREPARED: the number of the one that it relies on, or 0 */
    struct lock_span *spans; /* RESERVED */
    uint32_t span_count;
    /* PREPARED and large; else NULL. Then `steps` are its remaining locks: sorted by key, and without values.
     * The times are those of the newest chunk. */
    struct txn_chunks *chunks;
    /* Only the leader's settler uses this, so replicas may differ. The log time when a write first met a read lock
     * of a transaction that yields; else 0. */
    uint64_t blocks_since_ms;
};

struct txn_shard {
    struct txn_entry *prepared;
    struct txn_entry *decided;
    struct txn_entry *epoch; /* NULL: 0 */
    struct txn_entry *open;
    struct txn_entry *reserved;
    uint32_t step_count;    /* without those of large transactions */
    uint32_t decided_count; /* the same */
};

struct txn_table { /* zeroed: empty */
    struct txn_shard *shards;
    uint32_t shard_count;
    uint32_t prepared_count; /* in all shards: while it is 0, no key is locked */
    uint32_t decided_count;  /* with the leases */
    uint32_t lease_count;
    uint32_t reserved_count;
    uint64_t bytes; /* without large transactions */
    struct txn_entry *removed; /* what the overlay may still borrow from, until txn_table_sweep */
    ARRAY(struct blob *) held; /* the same for rows of chunks */
    uint64_t sweep_count;
    uint64_t chunk_lock_bytes; /* of all large transactions; not part of `bytes` */
    uint64_t chunk_step_bytes; /* the same of their steps, which are in the store */
};

void txn_table_deinit(struct txn_table *table);
/* The value of the entry's row; appends. */
void txn_entry_encode(const struct txn_entry *entry, struct buf *out);
/* Whether this can be such a row. */
bool txn_row_is_valid(struct bytes store_key, struct bytes value);
/* Appends the row as a migration sends and checksums it, which must be the same on replicas of 0.4.0. A step
 * that keeps a TTL sets the TTL that remained at the PREPARE, so the key expires later by the time that it was locked. */
int txn_row_downgrade(struct bytes store_key, struct bytes value, struct buf *out) MUST_USE;
/* The shard time of the latest PREPARE whose transaction writes a TTL; 0: there is none. */
uint64_t txn_table_ttl_prepared_ms(const struct txn_table *table, uint32_t shard);
/* Adds what the row says; `since_ms` 0: as it says. ERR_CORRUPT. A second row of the same key takes the place of the
 * first. */
int txn_table_load(struct txn_table *table, uint32_t shard_count, struct bytes store_key,
                   struct bytes value, uint64_t since_ms) MUST_USE;
/* The part must be right (txn_part_read, txn_read). NULL: there is no room. */
struct txn_entry *txn_table_add(struct txn_table *table, uint32_t shard_count,
                                const struct txn_entry *made, struct bytes packed);
/* Adds a valid chunk after the others of its transaction, and returns their entry. */
struct txn_chunk_row;
struct txn_entry *txn_table_add_chunk(struct txn_table *table, uint32_t shard_count, uint32_t shard,
                                      const struct txn_chunk_row *row);
/* Unlocks the entry's first chunk, which is not its last. */
void txn_table_remove_chunk(struct txn_table *table, struct txn_entry *entry);
/* Whether the large transaction of `part` may lock more keys. */
bool txn_table_admits_chunk(const struct txn_table *table, const struct txn_part *part);
/* takes `blob`, and keeps it until the next sweep. */
void txn_table_hold(struct txn_table *table, struct blob *blob);
struct txn_entry *txn_table_find(const struct txn_table *table, uint32_t shard, enum txn_role role,
                                 struct txn_id id);
/* The head of a shard's list, or NULL. */
struct txn_entry *txn_table_first(const struct txn_table *table, uint32_t shard,
                                  enum txn_role role);
/* Moves an entry to another shard, whatever that shard's limits. */
void txn_table_move(struct txn_table *table, uint32_t shard_count, struct txn_entry *entry,
                    uint32_t shard);
void txn_table_remove(struct txn_table *table, struct txn_entry *entry);
void txn_table_drop_shard(struct txn_table *table, uint32_t shard);
void txn_table_sweep(struct txn_table *table);
uint64_t txn_table_epoch(const struct txn_table *table, uint32_t shard);
static inline bool txn_table_has(const struct txn_table *table, uint32_t shard)
{
    return shard < table->shard_count &&
           (table->shards[shard].prepared != NULL || table->shards[shard].decided != NULL ||
            table->shards[shard].epoch != NULL || table->shards[shard].open != NULL ||
            table->shards[shard].reserved != NULL);
}
/* The size of the shard's prepared chunks in the store. */
uint64_t txn_table_chunk_bytes(const struct txn_table *table, uint32_t shard);
/* Whether the shard has rows that only version 0.4 can read: of a large transaction, with a user, or a reservation. */
bool txn_table_has_large(const struct txn_table *table, uint32_t shard);

enum txn_lock { TXN_FREE, TXN_READ_ONLY, TXN_LOCKED };
enum txn_lock txn_entry_lock(const struct txn_entry *entry, struct bytes key);
enum txn_lock txn_table_lock(const struct txn_table *table, uint32_t shard, struct bytes key);
/* The same without the locks of `own`, which may be NULL. */
enum txn_lock txn_table_lock_of_others(const struct txn_table *table, uint32_t shard,
                                       struct bytes key, const struct txn_entry *own);
/* How long a transaction that yields may delay a writer. */
static inline uint64_t txn_entry_yield_ms(const struct txn_entry *entry)
{
    return entry->part.large ? TXN_YIELD_MS : TXN_OWNER_MS;
}
/* The locked key that a reader meets first behind all that are `before`: the least (backward: the greatest) key in
 * [from, to), as keys of the store. False: there is none. */
bool txn_table_first_lock(const struct txn_table *table, uint32_t shard, struct bytes from,
                          struct bytes to, bool backward, struct bytes *key);

#endif
