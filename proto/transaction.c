/* Packing of transactions. Pure. */
#include "proto/transaction.h"

#include "base/assert.h"
#include "proto/command.h"
#include "proto/counter.h"
#include "proto/limits.h"
#include "proto/request/reservation.h"

#include <stdlib.h>

static bool has_value(enum txn_step_kind kind)
{
    return kind == TXN_IF_VALUE || kind == TXN_PUT || kind == TXN_APPEND || kind >= TXN_PUT_TTL;
}

static bool has_number(enum txn_step_kind kind)
{
    return kind == TXN_IF_VERSION || kind == TXN_IF_RESERVED || kind >= TXN_PUT_TTL;
}

static bool is_known(unsigned kind)
{
    return (kind >= TXN_IF_VERSION && kind <= TXN_IF_RESERVED) ||
           (kind >= TXN_PUT && kind <= TXN_INCR_KEEP_TTL);
}

bool txn_step_is_valid(const struct txn_step *step)
{
    int64_t delta = 0;
    return is_known(step->kind) && step->key.size > 0 &&
           (step->kind < TXN_PUT_TTL || step->ttl_ms <= TTL_MS_MAX) &&
           (step->kind != TXN_PUT_TTL || step->ttl_ms > 0) &&
           (!txn_step_increments(step) || counter_parse(step->value, &delta) == 0);
}

static bool read_step(struct reader *reader, struct txn_step *step)
{
    step->kind = (enum txn_step_kind)get_u8(reader);
    step->key = get_sized(reader, KEY_BYTES_MAX);
    step->version = has_number(step->kind) ? get_varint(reader) : 0;
    step->value = has_value(step->kind) ? get_sized(reader, VALUE_BYTES_MAX) : BYTES_EMPTY;
    return !reader->failed && txn_step_is_valid(step);
}

uint64_t txn_reservation_of(const struct txn_step *steps, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        if (steps[i].kind == TXN_IF_RESERVED) {
            return steps[i].version;
        }
    }
    return 0;
}

static bool needs_v0_4(const struct txn_part *part)
{
    return part->large || part->user != 0 || part->verb >= TXN_RESERVE;
}

uint64_t txn_op_options(enum op_kind kind, struct bytes value)
{
    struct txn_part part;
    if (kind == OP_TXN_PART && txn_part_read(value, &part) == 0) {
        if (needs_v0_4(&part)) {
            return OP_OPTION_LARGE_TXN;
        }
        value = part.steps;
    } else if (kind != OP_TXN) {
        return 0;
    }
    struct reader reader = reader_of(value);
    struct txn_step step;
    for (uint64_t left = get_varint(&reader); left > 0 && read_step(&reader, &step); left--) {
        if (step.kind >= TXN_PUT_KEEP_TTL) {
            return OP_OPTION_V0_3_STEPS;
        }
    }
    return 0;
}

void txn_put(struct buf *out, const struct txn_step *steps, uint32_t count)
{
    ASSERT_CMP(count, >, 0);
    ASSERT_CMP(count, <=, TXN_LARGE_STEPS_MAX);
    put_varint(out, count);
    for (uint32_t i = 0; i < count; i++) {
        put_u8(out, (uint8_t)steps[i].kind);
        put_sized(out, steps[i].key);
        if (has_number(steps[i].kind)) {
            put_varint(out, steps[i].version);
        }
        if (has_value(steps[i].kind)) {
            put_sized(out, steps[i].value);
        }
    }
}

int txn_read(struct bytes packed, struct txn_step *steps, uint32_t *count)
{
    struct reader reader = reader_of(packed);
    uint64_t wanted = get_varint(&reader);
    if (reader.failed || wanted == 0 || wanted > TXN_STEPS_MAX) {
        return ERR_INVALID;
    }
    for (uint64_t i = 0; i < wanted; i++) {
        if (!read_step(&reader, &steps[i])) {
            return ERR_INVALID;
        }
    }
    *count = (uint32_t)wanted;
    return reader_done(&reader) ? 0 : ERR_INVALID;
}

int txn_read_large(struct bytes packed, struct txn_step **steps, uint32_t *count)
{
    struct reader reader = reader_of(packed);
    uint64_t wanted = get_varint(&reader);
    if (reader.failed || wanted == 0 || wanted > reader_left(&reader)) {
        return ERR_INVALID;
    }
    if (wanted > TXN_LARGE_STEPS_MAX) {
        return ERR_TOO_LARGE;
    }
    struct txn_step *read = mem_calloc(wanted, sizeof(*read));
    uint64_t bytes = 0;
    bool valid = true;
    for (uint64_t i = 0; i < wanted && valid; i++) {
        valid = read_step(&reader, &read[i]);
        bytes += read[i].key.size + read[i].value.size;
    }
    valid = valid && reader_done(&reader);
    if (!valid || bytes > TXN_LARGE_BYTES_MAX) {
        free(read);
        return valid ? ERR_TOO_LARGE : ERR_INVALID;
    }
    *steps = read;
    *count = (uint32_t)wanted;
    return 0;
}

/* ---- parts of a transaction over several shards ---------------------------------------------- */

void txn_part_add_key(struct buf *keys, struct bytes key)
{
    put_sized(keys, key);
}

bool txn_part_key(struct bytes *keys, struct bytes *key)
{
    struct reader reader = reader_of(*keys);
    *key = get_sized(&reader, KEY_BYTES_MAX);
    *keys = get_bytes(&reader, reader_left(&reader));
    return !reader.failed && key->size > 0;
}

void txn_part_put(struct buf *out, const struct txn_part *part)
{
    unsigned form = part->large ? TXN_VERB_LARGE : part->user != 0 ? TXN_VERB_USER : 0;
    form += form == TXN_VERB_USER && part->yields ? TXN_VERB_YIELDS : 0;
    put_u8(out, (uint8_t)(part->verb + form));
    put_u64(out, part->id.part[0]);
    put_u64(out, part->id.part[1]);
    if (form != 0) {
        put_u64(out, part->user);
    }
    if (part->large) {
        put_u8(out, part->yields);
    }
    if (part->verb == TXN_PREPARE || part->verb == TXN_BEGIN) {
        put_varint(out, part->owner_ms);
        put_sized(out, part->home);
        if (part->verb == TXN_PREPARE && part->large) {
            put_varint(out, part->chunk);
            put_u8(out, part->reports_version);
        }
    } else if (part->verb == TXN_DECIDE) {
        put_varint(out, part->large ? part->owner_ms : part->epoch);
        put_varint(out, part->key_count);
        buf_append_bytes(out, part->keys);
    } else if (part->verb == TXN_RESOLVE) {
        put_varint(out, err_to_wire(part->failure));
        put_varint(out, part->failed_step);
    } else if (part->verb == TXN_RESERVE) {
        put_varint(out, part->owner_ms);
        put_sized(out, part->home);
        put_u8(out, part->extends);
        buf_append_bytes(out, part->spans);
    } else if (part->verb == TXN_DELETE_RANGE) {
        put_varint(out, part->epoch);
        buf_append_bytes(out, part->spans);
    }
    buf_append_bytes(out, part->steps);
}

static bool read_keys(struct reader *reader, struct txn_part *out)
{
    uint64_t count = get_varint(reader);
    uint64_t count_max = out->large ? SHARD_COUNT_MAX + 1 : TXN_SHARDS_MAX;
    const uint8_t *start = reader->at;
    for (uint64_t i = 0; i < count && !reader->failed; i++) {
        if (i == count_max || get_sized(reader, KEY_BYTES_MAX).size == 0) {
            return false;
        }
    }
    out->key_count = (uint32_t)count;
    out->keys = reader->failed ? BYTES_EMPTY : bytes_of(start, (size_t)(reader->at - start));
    return count > 0;
}

/* What follows the ID. */
static bool read_large_part(struct reader *reader, struct txn_part *out)
{
    out->user = get_u64(reader);
    out->yields = get_u8(reader) != 0;
    if (out->verb == TXN_RENEW || out->verb == TXN_ASK || out->verb == TXN_FINISH) {
        return true;
    }
    out->owner_ms = get_varint(reader);
    if (out->owner_ms > TXN_LEASE_MS_MAX) {
        return false;
    }
    if (out->verb == TXN_DECIDE) {
        return read_keys(reader, out);
    }
    out->home = get_sized(reader, KEY_BYTES_MAX);
    if (out->verb != TXN_PREPARE) {
        return out->verb == TXN_BEGIN && out->home.size > 0;
    }
    uint64_t chunk = get_varint(reader);
    out->chunk = (uint32_t)chunk;
    out->reports_version = get_u8(reader) != 0;
    out->steps = get_bytes(reader, reader_left(reader));
    return out->home.size > 0 && chunk < TXN_LARGE_STEPS_MAX;
}

static bool read_deleted_range(struct reader *reader, struct txn_part *out)
{
    out->epoch = get_varint(reader);
    out->spans = get_bytes(reader, reader_left(reader));
    struct bytes rest = out->spans;
    struct lock_span span;
    return span_next(&rest, &span) && rest.size == 0 && !span.includes_end && span.start.size > 0;
}

int txn_part_read(struct bytes packed, struct txn_part *out)
{
    struct reader reader = reader_of(packed);
    unsigned verb = get_u8(&reader);
    *out = (struct txn_part){.verb = (enum txn_verb)(verb % TXN_VERB_LARGE),
                             .large = verb >= TXN_VERB_LARGE};
    out->id.part[0] = get_u64(&reader);
    out->id.part[1] = get_u64(&reader);
    if (out->large) {
        return read_large_part(&reader, out) && reader_done(&reader) ? 0 : ERR_INVALID;
    }
    if (verb >= TXN_VERB_USER) {
        out->user = get_u64(&reader);
        out->yields = (verb & TXN_VERB_YIELDS) != 0;
        verb = out->user != 0 ? verb % TXN_VERB_YIELDS : verb;
        out->verb = (enum txn_verb)verb;
    }
    bool right = (verb >= TXN_PREPARE && verb <= TXN_FORGET) || verb == TXN_FENCE;
    if (verb == TXN_PREPARE || verb == TXN_RESERVE) {
        out->owner_ms = get_varint(&reader);
        out->home = get_sized(&reader, KEY_BYTES_MAX);
        right = out->home.size > 0 && out->owner_ms <= TXN_OWNER_MS_MAX;
    } else if (verb == TXN_DECIDE) {
        out->epoch = get_varint(&reader);
        right = read_keys(&reader, out);
    } else if (verb == TXN_RESOLVE) {
        uint64_t code = get_varint(&reader);
        out->failure = code == 0 ? 0 : err_from_wire((unsigned)code);
        out->failed_step = get_varint(&reader);
        right = code == 0 || (code <= UINT32_MAX && txn_is_step_failure(out->failure));
    }
    if (verb == TXN_PREPARE || verb == TXN_DECIDE) {
        out->steps = get_bytes(&reader, reader_left(&reader));
    } else if (verb == TXN_RESERVE) {
        out->extends = get_u8(&reader) != 0;
        out->spans = get_bytes(&reader, reader_left(&reader));
        right =
            right && out->id.part[0] != 0 && out->id.part[1] == 0 && spans_count(out->spans) > 0;
    } else if (verb == TXN_DELETE_RANGE) {
        right = read_deleted_range(&reader, out);
    }
    right = right && (out->user == 0 || packed.size <= VALUE_BYTES_MAX + sizeof(out->user));
    return right && reader_done(&reader) ? 0 : ERR_INVALID;
}

int txn_part_of(const struct op *op, struct txn_part *out)
{
    int error = txn_part_read(op->value, out);
    return needs_v0_4(out) == (op->options == OP_OPTION_LARGE_TXN) ? error : ERR_INVALID;
}

void txn_part_put_op(struct buf *block, const struct op *op, const struct txn_part *part)
{
    struct buf value = {0};
    txn_part_put(&value, part);
    struct op changed = *op;
    changed.value = buf_view(&value);
    changed.options = txn_op_options(op->kind, changed.value);
    block_put_op(block, &changed);
    buf_deinit(&value);
}
