/* Operations, packed. The bytes that a client makes are replicated, stored in the log and applied
 * as they are, and never encoded again. This takes about 8 ns to pack an operation and 12 to read
 * it; nanopb would take 300 ns each way.
 *
 * Block (BatchRequest.operations; also one command of a shard group's log):
 *     u8  version = 1
 *     u64 client_id            0: no exactly-once protection
 *     varint acked_below       every sequence below it will never be sent again
 *     varint age_ms            of the oldest operation, since it was first sent
 *     varint count             1 .. BLOCK_OPERATIONS_MAX
 *     count x operation
 * Operation:
 *     u8 kind, with the bit OP_KIND_HAS_OPTIONS: varint options (not 0),
 *     OP_OPTION_REQUEST: a request tag (proto/request/request_id.h),
 *     varint sequence (0 with client_id 0 and with reads), varint shard, sized key,
 *     OP_TAKES_VERSION: varint expected_version, OP_TAKES_TTL: varint ttl_ms,
 *     OP_TAKES_DELTA: varint delta (two's complement), OP_TAKES_VALUE: sized value
 * Results (BatchResponse.results), in the order of the operations:
 *     varint count, count x { varint code, varint version, of a read: sized value }
 * Which kind has what, the table of operations says: proto/operations.h.
 * `varint` is LEB128, `sized` a varint size and the bytes, u64 little-endian (base/codec.h).
 *
 * A block holds either reads only, or no read at all. Reads have sequence 0. With a client id, the
 * sequences of a block's writes strictly ascend. So no command can be in a block twice, and the
 * reader proves it with one comparison an operation. A client that puts a retry into a block with
 * newer commands therefore has to sort them. */
#ifndef PROTO_COMMAND_H
#define PROTO_COMMAND_H

#include "base/codec.h"
#include "base/error.h"
#include "proto/limits.h"
#include "proto/operations.h"
#include "proto/ranges/shard_map.h"
#include "proto/request/request_id.h"

/* Options need NODE_LEVEL_V0_3. An older leader takes the kind for an unknown one and refuses the
 * block, so options never reach the log of a group whose replicas would disagree about them. */
enum {
    OP_KIND_HAS_OPTIONS = 0x40,
    OP_OPTION_KEEP_TTL = 1,   /* PUT, CAS, INCR: a key that has a TTL keeps it */
    OP_OPTION_RETURN_TTL = 2, /* GET: the result's value ends with a u64 TTL; 0: none */
    OP_OPTION_V0_3_STEPS = 4, /* TXN, TXN_PART: steps from TXN_PUT_KEEP_TTL on are valid */
    OP_OPTION_REQUEST = 8,    /* any write; block_next clears it and sets op.request */
    OP_OPTION_GROUP_TXN = 16, /* TXN, instead of V0_3_STEPS: keys may be in any shards of the group */
    OP_OPTION_LARGE_TXN = 32, /* TXN_PART, instead of V0_3_STEPS; needs NODE_LEVEL_V0_4 */
    OP_OPTION_OVERDRAFT = 64, /* any write, from NODE_LEVEL_V0_4; becomes op.overdraft */
    OP_OPTION_AS_PARTS = 128, /* with GROUP_TXN, from NODE_LEVEL_V0_4; becomes op.as_parts */
    OP_OPTION_TTL_SHIFT = 8,  /* PUT, CAS, INCR: the bits from here on are the TTL to set */
    RESULT_TTL_BYTES = 8,
};

enum {
    /* op.shard for a key of an ordered prefix; needs NODE_LEVEL_V0_4. The group finds the shard by the key,
     * so the operation and its fingerprint stay the same across splits and merges. */
    OP_SHARD_ORDERED = 0xffff,
    /* The version that comes with UNSUPPORTED if an operation for a hash shard has a key of an ordered
     * prefix. No attempt has executed there, and none will. */
    RESULT_ORDERED_KEY = 2,
};

struct op {
    enum op_kind kind;
    uint64_t sequence;
    uint32_t shard;
    bool overdraft; /* it is part of a removal, and may add a little to a full quota or disk */
    bool as_parts;  /* rate limits and request records treat it like a two-phase commit */
    union {
        uint64_t expected_version; /* OP_TAKES_VERSION */
        uint64_t ttl_ms;           /* OP_TAKES_TTL: 1 .. TTL_MS_MAX, from when it is executed */
        int64_t delta;             /* OP_TAKES_DELTA */
    };
    struct bytes key;
    struct bytes value; /* OP_TAKES_VALUE */
    uint64_t options;
    const uint8_t *request; /* the bytes of a request tag; NULL: the write has no request ID */
};

struct block_header {
    uint64_t client_id;
    uint64_t acked_below;
    uint64_t age_ms;
    uint32_t count;
    uint32_t level; /* not in the block: by block_check, the highest op_level_with() in it */
};

struct op_result {
    int error; /* enum err */
    uint64_t version;
    struct bytes value; /* of a read */
};

/* Of OP_TAKES_TTL there are numbers that are none; versions are all right. */
static inline bool op_number_is_right(enum op_kind kind, uint64_t number)
{
    return !op_is(kind, OP_TAKES_TTL) || (number > 0 && number <= TTL_MS_MAX);
}

static inline uint64_t op_ttl_options(uint64_t ttl_ms, bool keep_ttl)
{
    return ttl_ms << OP_OPTION_TTL_SHIFT | (keep_ttl ? OP_OPTION_KEEP_TTL : 0);
}

static inline uint32_t op_level_with(enum op_kind kind, uint64_t options)
{
    if ((options & (OP_OPTION_LARGE_TXN | OP_OPTION_OVERDRAFT | OP_OPTION_AS_PARTS)) != 0) {
        return NODE_LEVEL_V0_4;
    }
    return options != 0 ? NODE_LEVEL_V0_3 : op_level(kind);
}

static inline size_t op_value_bytes_max(uint64_t options)
{
    return (options & OP_OPTION_LARGE_TXN) != 0 ? TXN_CHUNK_BYTES_MAX : VALUE_BYTES_MAX;
}

/* The shard that executes `op`. It stays OP_SHARD_ORDERED, which no group serves, if `map` is NULL or does
 * not have the key's prefix yet. */
static inline uint32_t op_shard(const struct op *op, const struct shard_map *map)
{
    if (op->shard != OP_SHARD_ORDERED || map == NULL) {
        return op->shard;
    }
    uint32_t shard = shard_map_find(map, op->key);
    return shard_map_is_range(map, shard) ? shard : OP_SHARD_ORDERED;
}

void block_put_header(struct buf *out, const struct block_header *header);
void block_put_op(struct buf *out, const struct op *op);
/* Bytes block_put_op would add, for packing up to a limit. */
size_t block_op_bytes(const struct op *op);

/* Walks a block. Views point into `block`. */
struct block_reader {
    struct reader reader;
    struct block_header header;
    uint32_t read_count;
};
/* ERR_PROTOCOL, ERR_UNSUPPORTED (version) or 0. */
int block_open(struct bytes block, struct block_reader *out) MUST_USE;
/* The next operation; ERR_PROTOCOL when the bytes are not right, ERR_TOO_LARGE for a key or value
 * over its limit, ERR_INVALID for an empty key or a time to live out of its range, ERR_NOT_FOUND
 * after the last one (then all bytes were used). */
int block_next(struct block_reader *block, struct op *out) MUST_USE;
/* Checks a whole block, as a server does before it proposes it: format, limits, the kind of block, the
 * order of sequences, and that each shard is OP_SHARD_ORDERED or the key's hash shard. Errors as of
 * block_open and block_next; ERR_SHARD_RANGE for a shard not below hash_count; ERR_PROTOCOL for a
 * key that is not of its shard. `reads`: the block must be reads. */
int block_check(struct bytes block, bool reads, uint32_t hash_count,
                struct block_header *header) MUST_USE;

void results_put_count(struct buf *out, uint32_t count);
void results_put(struct buf *out, enum op_kind kind, const struct op_result *result);
/* For a get with OP_OPTION_RETURN_TTL that found its key. */
void results_put_with_ttl(struct buf *out, const struct op_result *result, uint64_t ttl_ms);
/* Bytes results_put would add, for answering up to RESULTS_BYTES_MAX. */
size_t results_bytes(enum op_kind kind, const struct op_result *result);

/* ERR_PROTOCOL, ERR_TOO_LARGE (more than RESULTS_BYTES_MAX) or 0. */
int results_open(struct bytes results, struct reader *reader, uint32_t *count) MUST_USE;
/* `kind` of the operation the next result belongs to. ERR_PROTOCOL also when there is none left;
 * the caller knows how many there are, and that reader_done() holds after the last. result.value is
 * a view into `results`. */
int results_next(struct reader *reader, enum op_kind kind, struct op_result *out) MUST_USE;

#endif
