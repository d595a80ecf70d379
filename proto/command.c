/* Packed operations and results: the format is in command.h.
 *
 * Thread: any; a reader has one owner. Invariant of a block_reader: read_count operations were
 * taken, and reader stands at the next one; after an error it gives the same error class again,
 * because a failed reader stays failed. */
#include "proto/command.h"

#include "base/assert.h"
#include "base/mutant.h"
#include "proto/shard_hash.h"
#include <string.h>

#define BLOCK_VERSION 1
/* Kind, sequence, shard, and a key of one byte with its size. */
#define OPERATION_BYTES_MIN 5
#define VARINT_BYTES_MAX    10

/* One largest operation travels alone: its kind, options, sequence, shard, expected version and two sizes,
 * after a header of a version, a client id and three varints. */
static_assert(1 + 8 + 3 * VARINT_BYTES_MAX + 1 + 6 * VARINT_BYTES_MAX + KEY_BYTES_MAX +
                      REQUEST_TAG_BYTES + VALUE_BYTES_MAX <=
                  BLOCK_BYTES_MAX,
              "the largest operation fits a block");

static_assert((int)OP_KINDS_END <= (int)OP_KIND_HAS_OPTIONS, "the bit is not part of any kind");
static_assert(BLOCK_OPERATIONS_MAX * (19 + RESULT_TTL_BYTES) + VALUE_BYTES_MAX + 16 <
                  RESULTS_BYTES_MAX,
              "every result of the fullest block can carry a TTL");

static size_t varint_bytes(uint64_t value)
{
    size_t count = 1;
    while (value >= 0x80) {
        value >>= 7;
        count++;
    }
    return count;
}

/* ---- blocks ---- */

void block_put_header(struct buf *out, const struct block_header *header)
{
    ASSERT_CMP(header->count, >, 0);
    ASSERT_CMP(header->count, <=, BLOCK_OPERATIONS_MAX);
    put_u8(out, BLOCK_VERSION);
    put_u64(out, header->client_id);
    put_varint(out, header->acked_below);
    put_varint(out, header->age_ms);
    put_varint(out, header->count);
}

static uint8_t *store_varint(uint8_t *at, uint64_t value)
{
    while (value >= 0x80) {
        *at++ = (uint8_t)(value | 0x80);
        value >>= 7;
    }
    *at++ = (uint8_t)value;
    return at;
}

static uint8_t *store_sized(uint8_t *at, struct bytes bytes)
{
    at = store_varint(at, bytes.size);
    if (bytes.size > 0) {
        memcpy(at, bytes.data, bytes.size);
    }
    return at + bytes.size;
}

static size_t tag_bytes(enum op_kind kind)
{
    return kind == OP_TXN_PART ? REQUEST_TAG_BYTES : REQUEST_ID_BYTES;
}

static uint64_t wire_options(const struct op *op)
{
    return op->options | (op->request != NULL ? OP_OPTION_REQUEST : 0) |
           (op->overdraft ? OP_OPTION_OVERDRAFT : 0) | (op->as_parts ? OP_OPTION_AS_PARTS : 0);
}

/* Makes room once and stores the fields there: a client does this for every command. */
void block_put_op(struct buf *out, const struct op *op)
{
    ASSERT(op_is_known(op->kind));
    ASSERT_CMP(op->key.size, >, 0);
    ASSERT_CMP(op->key.size, <=, KEY_BYTES_MAX);
    bool has_value = op_is(op->kind, OP_TAKES_VALUE);
    size_t value_bytes = has_value ? op->value.size : 0;
    ASSERT_CMP(value_bytes, <=, op_value_bytes_max(op->options));
    size_t bytes_max = 1 + 6 * VARINT_BYTES_MAX + REQUEST_TAG_BYTES + op->key.size + value_bytes;
    uint8_t *start = buf_reserve(out, bytes_max);
    uint8_t *at = start;
    *at++ = (uint8_t)op->kind;
    if (wire_options(op) != 0) {
        *start |= OP_KIND_HAS_OPTIONS;
        at = store_varint(at, wire_options(op));
        if (op->request != NULL) {
            memcpy(at, op->request, tag_bytes(op->kind));
            at += tag_bytes(op->kind);
        }
    }
    at = store_varint(at, op->sequence);
    at = store_varint(at, op->shard);
    at = store_sized(at, op->key);
    if (op_is(op->kind, OP_TAKES_NUMBER)) {
        at = store_varint(at, op->expected_version);
    }
    if (has_value) {
        at = store_sized(at, op->value);
    }
    ASSERT_CMP(at - start, <=, bytes_max);
    out->size += (size_t)(at - start);
}

size_t block_op_bytes(const struct op *op)
{
    size_t bytes = 1 + varint_bytes(op->sequence) + varint_bytes(op->shard) +
                   varint_bytes(op->key.size) + op->key.size;
    if (wire_options(op) != 0) {
        bytes += varint_bytes(wire_options(op)) + (op->request != NULL ? tag_bytes(op->kind) : 0);
    }
    if (op_is(op->kind, OP_TAKES_NUMBER)) {
        bytes += varint_bytes(op->expected_version);
    }
    if (op_is(op->kind, OP_TAKES_VALUE)) {
        bytes += varint_bytes(op->value.size) + op->value.size;
    }
    return bytes;
}

int block_open(struct bytes block, struct block_reader *out)
{
    if (block.size > LOG_BLOCK_BYTES_MAX) {
        return ERR_TOO_LARGE;
    }
    struct reader reader = reader_of(block);
    uint8_t version = get_u8(&reader);
    if (reader.failed) {
        return ERR_PROTOCOL;
    }
    if (version != BLOCK_VERSION) {
        return ERR_UNSUPPORTED;
    }
    struct block_header header;
    header.client_id = get_u64(&reader);
    header.acked_below = get_varint(&reader);
    header.age_ms = get_varint(&reader);
    uint64_t count = get_varint(&reader);
    if (reader.failed || count == 0) {
        return ERR_PROTOCOL;
    }
    if (count > BLOCK_OPERATIONS_MAX) {
        return ERR_TOO_LARGE;
    }
    /* So that a small block cannot make anyone prepare for many operations. */
    if (count > reader_left(&reader) / OPERATION_BYTES_MIN) {
        return ERR_PROTOCOL;
    }
    header.count = (uint32_t)count;
    header.level = 0;
    *out = (struct block_reader){.reader = reader, .header = header, .read_count = 0};
    return 0;
}

/* A sized run of bytes; tells one that is over its limit from one that is cut off. */
static int read_sized(struct reader *reader, size_t size_max, struct bytes *out)
{
    uint64_t size = get_varint(reader);
    if (reader->failed) {
        return ERR_PROTOCOL;
    }
    if (size > size_max) {
        return ERR_TOO_LARGE;
    }
    *out = get_bytes(reader, (size_t)size);
    return reader->failed ? ERR_PROTOCOL : 0;
}

static bool options_are_valid(enum op_kind kind, uint64_t options)
{
    if (kind == OP_GET) {
        return options == OP_OPTION_RETURN_TTL;
    }
    if (kind == OP_TXN || kind == OP_TXN_PART) {
        return options == OP_OPTION_V0_3_STEPS ||
               options == (kind == OP_TXN ? OP_OPTION_GROUP_TXN : OP_OPTION_LARGE_TXN);
    }
    uint64_t ttl_ms = options >> OP_OPTION_TTL_SHIFT;
    return (kind == OP_PUT || kind == OP_CAS || kind == OP_INCR) && options != 0 &&
           ttl_ms <= TTL_MS_MAX &&
           options == op_ttl_options(ttl_ms, (options & OP_OPTION_KEEP_TTL) != 0);
}

static int read_op(struct reader *reader, struct op *out)
{
    enum op_kind kind = (enum op_kind)get_u8(reader);
    uint64_t options = 0;
    const uint8_t *request = NULL;
    bool overdraft = false;
    bool as_parts = false;
    if (!op_is_known(kind)) {
        kind = (enum op_kind)((unsigned)kind ^ OP_KIND_HAS_OPTIONS);
        options = get_varint(reader);
        if ((options & OP_OPTION_REQUEST) != 0 && op_is(kind, OP_IS_WRITE)) {
            options ^= OP_OPTION_REQUEST;
            request = get_bytes(reader, tag_bytes(kind)).data;
        }
        if ((options & OP_OPTION_OVERDRAFT) != 0 && op_is(kind, OP_IS_WRITE)) {
            options ^= OP_OPTION_OVERDRAFT;
            overdraft = true;
        }
        if (options == (OP_OPTION_GROUP_TXN | OP_OPTION_AS_PARTS)) {
            options = OP_OPTION_GROUP_TXN;
            as_parts = true;
        }
        if (((request == NULL && !overdraft) || options != 0) &&
            !options_are_valid(kind, options)) {
            return ERR_PROTOCOL;
        }
    }
    uint64_t sequence = get_varint(reader);
    uint64_t shard = get_varint(reader);
    if (reader->failed || shard > UINT32_MAX) {
        return ERR_PROTOCOL;
    }
    struct bytes key;
    int error = read_sized(reader, KEY_BYTES_MAX, &key);
    if (error != 0) {
        return error;
    }
    if (key.size == 0) {
        return ERR_INVALID;
    }
    uint64_t number = op_is(kind, OP_TAKES_NUMBER) ? get_varint(reader) : 0;
    if (reader->failed || !op_number_is_right(kind, number)) {
        return reader->failed ? ERR_PROTOCOL : ERR_INVALID;
    }
    struct bytes value = BYTES_EMPTY;
    if (op_is(kind, OP_TAKES_VALUE)) {
        error = read_sized(reader, op_value_bytes_max(options), &value);
        if (error != 0) {
            return error;
        }
    }
    out->kind = kind;
    out->overdraft = overdraft;
    out->as_parts = as_parts;
    out->options = options;
    out->request = request;
    out->sequence = sequence;
    out->shard = (uint32_t)shard;
    out->expected_version = number;
    out->key = key;
    out->value = value;
    return 0;
}

int block_next(struct block_reader *block, struct op *out)
{
    ASSERT_CMP(block->read_count, <=, block->header.count);
    if (block->read_count == block->header.count) {
        return reader_done(&block->reader) ? ERR_NOT_FOUND : ERR_PROTOCOL;
    }
    int error = read_op(&block->reader, out);
    if (error == 0) {
        block->read_count++;
    } else {
        /* Nothing after a bad operation has a meaning. */
        block->reader.failed = true;
        block->reader.at = block->reader.end;
    }
    return error;
}

/* What a well-formed operation must be to stand at its place in its block. */
static int check_op(const struct op *op, const struct block_header *header, bool reads,
                    uint32_t hash_count, uint64_t sequence_before)
{
    if (op_reads(op->kind) != reads) {
        return ERR_PROTOCOL;
    }
    bool is_hashed = op->shard != OP_SHARD_ORDERED;
    if (is_hashed && op->shard >= hash_count) {
        return ERR_SHARD_RANGE;
    }
    if (is_hashed && op->shard != shard_of_key(op->key, hash_count) &&
        !MUTANT(key_in_wrong_shard_accepted)) {
        return ERR_PROTOCOL;
    }
    bool counted = !reads && header->client_id != 0;
    /* `sequence_before` starts at 0: ascending means nonzero too. */
    bool sequence_right =
        counted ? op->sequence > sequence_before || MUTANT(duplicate_sequence_accepted)
                : op->sequence == 0;
    return sequence_right ? 0 : ERR_PROTOCOL;
}

int block_check(struct bytes block, bool reads, uint32_t hash_count, struct block_header *header)
{
    ASSERT_CMP(hash_count, >, 0);
    struct block_reader reader;
    int error = block_open(block, &reader);
    if (error != 0) {
        return error;
    }
    struct op op;
    uint64_t sequence_before = 0;
    while ((error = block_next(&reader, &op)) == 0) {
        error = check_op(&op, &reader.header, reads, hash_count, sequence_before);
        if (error != 0) {
            return error;
        }
        sequence_before = op.sequence;
        uint32_t level = op.shard == OP_SHARD_ORDERED ? NODE_LEVEL_V0_4
                                                      : op_level_with(op.kind, wire_options(&op));
        reader.header.level = level > reader.header.level ? level : reader.header.level;
    }
    if (error != ERR_NOT_FOUND) {
        return error;
    }
    *header = reader.header;
    return 0;
}

/* ---- results ---- */

void results_put_count(struct buf *out, uint32_t count)
{
    ASSERT_CMP(count, >, 0);
    ASSERT_CMP(count, <=, BLOCK_OPERATIONS_MAX);
    put_varint(out, count);
}

void results_put(struct buf *out, enum op_kind kind, const struct op_result *result)
{
    put_varint(out, err_to_wire(result->error));
    put_varint(out, result->version);
    if (op_reads(kind)) {
        ASSERT_CMP(result->value.size, <=, VALUE_BYTES_MAX + RESULT_TTL_BYTES);
        put_sized(out, result->value);
    }
}

void results_put_with_ttl(struct buf *out, const struct op_result *result, uint64_t ttl_ms)
{
    put_varint(out, err_to_wire(result->error));
    put_varint(out, result->version);
    put_varint(out, result->value.size + RESULT_TTL_BYTES);
    buf_append_bytes(out, result->value);
    put_u64(out, ttl_ms);
}

size_t results_bytes(enum op_kind kind, const struct op_result *result)
{
    size_t bytes = varint_bytes(err_to_wire(result->error)) + varint_bytes(result->version);
    if (op_reads(kind)) {
        bytes += varint_bytes(result->value.size) + result->value.size;
    }
    return bytes;
}

int results_open(struct bytes results, struct reader *reader, uint32_t *count)
{
    if (results.size > RESULTS_BYTES_MAX) {
        return ERR_TOO_LARGE;
    }
    *reader = reader_of(results);
    uint64_t value = get_varint(reader);
    if (reader->failed || value == 0 || value > BLOCK_OPERATIONS_MAX) {
        return ERR_PROTOCOL;
    }
    *count = (uint32_t)value;
    return 0;
}

int results_next(struct reader *reader, enum op_kind kind, struct op_result *out)
{
    struct op_result result = {0};
    uint64_t code = get_varint(reader);
    result.version = get_varint(reader);
    if (reader->failed || code > UINT32_MAX) {
        return ERR_PROTOCOL;
    }
    result.error = code == 0 ? 0 : err_from_wire((unsigned)code);
    if (op_reads(kind)) {
        int error = read_sized(reader, VALUE_BYTES_MAX + RESULT_TTL_BYTES, &result.value);
        if (error != 0) {
            return error;
        }
    }
    *out = result;
    return 0;
}
