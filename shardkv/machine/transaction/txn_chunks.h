/* The prepared chunks of one large transaction in one shard (proto/transaction.h).
 *
 * Each chunk is a row of the store. Only its keys are in memory, as locks. The chunks' keys ascend,
 * so all locks form one sorted array. Chunks are added at the end and removed from the front.
 *
 * Row key:   that of a transaction with the role TXN_ROLE_CHUNK (keys.h), u32 index (big-endian)
 * Row value: u64 since_ms, u64 judged_ms, u8 written, u8 found, varint size, varint ttl_ms,
 *            COUNTER_BYTES_MAX bytes of text, the PREPARE with resolved steps */
#ifndef SHARDKV_MACHINE_TRANSACTION_TXN_CHUNKS_H
#define SHARDKV_MACHINE_TRANSACTION_TXN_CHUNKS_H

#include "base/containers/array.h"
#include "proto/counter.h"
#include "proto/transaction.h"
#include "shardkv/machine/keys.h"

enum { TXN_ROLE_CHUNK = 5 };

/* A key as it will be after a step. */
struct txn_key_state {
    size_t size;
    uint64_t ttl_ms;                 /* 0: none */
    uint8_t text[COUNTER_BYTES_MAX]; /* the value, if it fits */
    bool found;
};

/* The greatest key so far, on which the next chunk may have more steps. */
struct txn_last_key {
    bool written; /* false: `state` is zeroed */
    struct txn_key_state state;
};

struct txn_chunk_row {
    uint64_t since_ms;  /* log time */
    uint64_t judged_ms; /* shard time */
    struct txn_last_key last;
    struct txn_part part;
};

struct txn_chunk {
    uint32_t index;
    uint32_t lock_count;
    size_t step_bytes;
    uint64_t reservation; /* txn_reservation_of its steps */
    struct buf keys;      /* the locks point into it */
    /* The row, while the store may not have it: until txn_table.sweep_count exceeds `sweep`. */
    struct bytes unwritten;
    uint64_t sweep;
};

struct txn_chunks {
    ARRAY(struct txn_chunk) list;
    ARRAY(struct txn_step) locks;
    ARRAY(uint64_t) put_totals; /* for each lock: the bytes that steps store, up to its key */
    size_t first;               /* the chunks before it have been removed, */
    size_t first_lock;          /* and these locks */
    struct txn_last_key last;
    uint64_t lock_bytes; /* the memory of the remaining locks; equal on all replicas */
    uint64_t step_bytes; /* the packed size of the remaining steps */
};

void txn_chunk_key(uint32_t shard, struct txn_id id, uint32_t index, struct store_key *out);
bool txn_is_chunk_key(struct bytes store_key);
void txn_chunk_row_encode(const struct txn_chunk_row *row, struct buf *out);
/* Views into `value`. Does not read the steps. ERR_CORRUPT. */
int txn_chunk_row_decode(struct bytes value, struct txn_chunk_row *out) MUST_USE;
/* Also checks the steps, and that the key belongs to the value. */
bool txn_chunk_row_is_valid(struct bytes store_key, struct bytes value);

struct txn_chunks *txn_chunks_create(void); /* gives */
void txn_chunks_destroy(struct txn_chunks *chunks);
/* Copies the keys of `row`, whose steps must be valid. */
void txn_chunks_add(struct txn_chunks *chunks, const struct txn_chunk_row *row);
void txn_chunks_remove_first(struct txn_chunks *chunks);
/* One step for each key of each remaining chunk: TXN_PUT if the chunk writes it, else
 * TXN_IF_PRESENT. Valid until the next change. */
struct txn_step *txn_chunks_locks(const struct txn_chunks *chunks, uint32_t *count);
/* The index among those of the first lock that is not below `key`. */
uint32_t txn_chunks_seek(const struct txn_chunks *chunks, struct bytes key);
/* The key and value bytes that the remaining chunks store under `prefix`. */
uint64_t txn_chunks_put_bytes(const struct txn_chunks *chunks, struct bytes prefix);

#endif
