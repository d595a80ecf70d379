/* Where everything lies in the store. Shards and keys in order, numbers big-endian so that they
 * sort as numbers.
 *
 *     m a                              what is applied (kv_machine.c)
 *     m c                              the config in force, as Config of shardkv.proto
 *     m s                              what the replicas found out about each other (scrub_state.h)
 *     m v <shard u16>                  what they agreed upon of a shard (scrub_state.h)
 *     m p <shard u16> <number u64>     a drop to be confirmed by the source of an installed shard
 *     m f                              u64: no shard is served before this config (kv_lifecycle.c)
 *     m r                              u64 time, u64 config: the last `recover` (kv_floor.c)
 *     m q                              u64 controllers' instance ID: a recovery is in progress (kv_recovery.c)
 *     m n                              empty; there: deletes take change numbers (kv_rows.c)
 *     m e                              empty; there: rows may have an end (kv_expiry.c)
 *     m w                              empty; there: changes of keys are kept for those who watch (kv_watch.c)
 *     h <shard u16>                    shard record (shard_record.h); none: ABSENT
 *     s <shard u16> <client u64>       session (raft/replica/session.h)
 *     d <shard u16> <key>              data_row.h. All range shards use KEY_SHARD_RANGES as their number here
 *     e <shard u16> <end u64> <key>    empty: the key expires then (kv_expiry.c)
 *     c <shard u16> <number u64>       a key that this change was made to, while its shard moves (kv_live.c)
 *     q <shard u16> <number u64>       the result of a write with a request ID (kv_requests.h)
 *     r <shard u16> <request ID>       the number of that record
 *     t <shard u16> <role u8> <id>     what the shard has to do with a transaction over several (txn_table.h)
 *     t <shard u16> 5 <id> <index u32> a prepared chunk of a large transaction (txn_chunks.h)
 *
 * A row of a move is a store key without its shard, so that the destination makes the same keys of
 * it:
 *
 *     d <key>          as stored
 *     s <0 u64> <number u64>   a request record: request_row_key in shard_record.h
 *     s <client u64>   as stored, but with its age for its time: move_rows.h
 *     t <role u8> <id> as stored, but its time begins anew
 *     v                the shard's version counter; behind it the shard's time, if rows of it have an end
 *
 * Rows of one shard sort as their store keys do: data, then sessions, then transactions, then the counter, which is
 * always the last. */
#ifndef SHARDKV_MACHINE_KEYS_H
#define SHARDKV_MACHINE_KEYS_H

#include "base/assert.h"
#include "base/bytes.h"
#include "proto/limits.h"
#include "proto/ranges/key_interval.h"

enum {
    KEY_PREFIX_BYTES = 3, /* space and shard */
    KEY_SHARD_RANGES = 0xfffe,
    END_BYTES = 8,
    STORE_KEY_BYTES_MAX = KEY_PREFIX_BYTES + END_BYTES + KEY_BYTES_MAX,
    SESSION_KEY_BYTES = KEY_PREFIX_BYTES + 8,
    CHANGE_KEY_BYTES = KEY_PREFIX_BYTES + 8,
    PENDING_KEY_BYTES = 2 + 2 + 8,
    TXN_KEY_BYTES = KEY_PREFIX_BYTES + 1 + 16,
    TXN_CHUNK_KEY_BYTES = TXN_KEY_BYTES + 4,
};
static_assert((int)SHARD_COUNT_MAX <= (int)KEY_SHARD_RANGES, "a shard fits the two bytes of a key");
static_assert((int)STORE_KEY_BYTES_MAX <= (int)MOVE_ROW_KEY_BYTES_MAX, "every row key may travel");

enum key_space {
    KEY_SPACE_CHANGE = 'c',
    KEY_SPACE_DATA = 'd',
    KEY_SPACE_END = 'e',
    KEY_SPACE_SHARD = 'h',
    KEY_SPACE_META = 'm',
    KEY_SPACE_REQUEST = 'q',
    KEY_SPACE_REQUEST_ID = 'r',
    KEY_SPACE_SESSION = 's',
    KEY_SPACE_TXN = 't',
    ROW_SPACE_VERSION = 'v', /* rows of a move only */
};

/* A key built in place. */
struct store_key {
    uint8_t data[STORE_KEY_BYTES_MAX + 1]; /* and a byte that makes "just after this key" */
    size_t size;
};
static inline struct bytes store_key_view(const struct store_key *key)
{
    return bytes_of(key->data, key->size);
}

void store_key_set(struct store_key *out, struct bytes key); /* copies; it must fit */

struct bytes key_applied(void); /* static storage */
struct bytes key_config(void);
struct bytes key_serves_from(void); /* u64: see kv_machine_internal.h */
struct bytes key_recovered(void);
struct bytes key_recovering(void); /* present until the recovery ends */
struct bytes key_scrub(void);
void key_of_agreed(uint32_t shard, struct store_key *out);
struct bytes key_deletes_numbered(void);
struct bytes key_rows_end(void);
struct bytes key_keeps_changes(void);
void key_of_pending(uint32_t shard, uint64_t number, struct store_key *out);
void key_of_shard(uint32_t shard, struct store_key *out);
void key_of_session(uint32_t shard, uint64_t client_id, struct store_key *out);
void key_of_change(uint32_t shard, uint64_t number, struct store_key *out);
/* `id`: two numbers, as struct txn_id has them. */
void key_of_txn(uint32_t shard, uint8_t role, const uint64_t id[2], struct store_key *out);
void key_of_request(uint32_t shard, uint64_t number, struct store_key *out);
void key_of_request_id(uint32_t shard, const uint64_t id[2], struct store_key *out);
/* For data rows, every function here takes a hash shard or KEY_SHARD_RANGES: see kv__data_shard. */
void key_of_data(uint32_t shard, struct bytes key, struct store_key *out);
/* An empty `key`: before all that end then. */
void key_of_end(uint32_t shard, uint64_t end_ms, struct bytes key, struct store_key *out);

/* The keys of one space and shard are [from, to). META: pass shard 0; pending drops are [from, to)
 * of key_range_pending. */
void key_range(enum key_space space, uint32_t shard, struct store_key *from, struct store_key *to);
/* Narrows [from, to), which is within the data of one shard, to `keys`. It may become empty. */
void key_range_clip(struct key_interval keys, struct store_key *from, struct store_key *to);
void key_range_pending(struct store_key *from, struct store_key *to);
void key_range_all_shards(struct store_key *from, struct store_key *to); /* of `h` */
void key_range_all_txns(struct store_key *from, struct store_key *to);   /* of `t` */

/* The opposite direction; false when the bytes are not such a key. */
bool key_parse_shard(struct bytes key, uint32_t *shard);
bool key_parse_session(struct bytes key, uint32_t *shard, uint64_t *client_id);
bool key_parse_change(struct bytes key, uint64_t *number);
bool key_parse_request(struct bytes key, uint64_t *number);
bool key_parse_txn(struct bytes key, uint32_t *shard, uint8_t *role, uint64_t id[2]);
bool key_parse_end(struct bytes store_key, uint64_t *end_ms, struct bytes *key); /* a view */
bool key_parse_pending(struct bytes key, uint32_t *shard, uint64_t *number);

/* `d`, `e`, `q`, `r`, `s`, `t` or `c` row key -> store key. False for anything else, the counter's row too. */
bool key_of_row(uint32_t shard, struct bytes row_key, struct store_key *out);
/* Store key of these spaces -> row key. */
void row_key_of(struct bytes store_key, struct store_key *out);

#endif
