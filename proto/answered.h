/* The operations of a block beside their results, for whoever counts each of them: kind, shard, key and how
 * it ended. Only for a block that block_check has passed, and for the results that this process has made of
 * it: no limit is checked again and nothing else is read, so it takes a fraction of the time of block_next
 * and results_next. Whatever the bytes are, nothing outside them is read. */
#ifndef PROTO_ANSWERED_H
#define PROTO_ANSWERED_H

#include "proto/command.h"

struct answered_op {
    enum op_kind kind;
    uint32_t shard;
    struct bytes key; /* a view into the block */
    int error;
};

static inline uint64_t answered__number(struct reader *reader)
{
    uint64_t value = 0;
    for (unsigned shift = 0; reader->at < reader->end && shift < 64; shift += 7) {
        uint8_t part = *reader->at++;
        value |= (uint64_t)(part & 0x7f) << shift;
        if (part < 0x80) {
            return value;
        }
    }
    reader->failed = true;
    return 0;
}

static inline void answered__pass_number(struct reader *reader)
{
    while (reader->at < reader->end && *reader->at >= 0x80) {
        reader->at++;
    }
    reader->failed |= reader->at == reader->end;
    reader->at += reader->at < reader->end;
}

static inline struct bytes answered__sized(struct reader *reader)
{
    uint64_t size = answered__number(reader);
    if (size > (uint64_t)(reader->end - reader->at)) {
        reader->failed = true;
        return BYTES_EMPTY;
    }
    const uint8_t *data = reader->at;
    reader->at += size;
    return bytes_of(data, (size_t)size);
}

/* False: there is none left. `operations` is the reader of a block that block_open has opened, `results` that
 * of results_open, or NULL: all ended well. */
static inline bool answered_next(struct reader *operations, struct reader *results,
                                 struct answered_op *out)
{
    if (operations->at == operations->end || (results != NULL && results->at == results->end)) {
        return false;
    }
    uint8_t kind = *operations->at++;
    out->kind = (enum op_kind)(kind & ~OP_KIND_HAS_OPTIONS);
    if ((kind & OP_KIND_HAS_OPTIONS) != 0) {
        answered__pass_number(operations);
    }
    answered__pass_number(operations); /* its sequence */
    out->shard = (uint32_t)answered__number(operations);
    out->key = answered__sized(operations);
    if (op_is(out->kind, OP_TAKES_NUMBER)) {
        answered__pass_number(operations);
    }
    if (op_is(out->kind, OP_TAKES_VALUE)) {
        (void)answered__sized(operations);
    }
    out->error = 0;
    if (results == NULL) {
        return !operations->failed && op_is_known(out->kind);
    }
    uint64_t code = answered__number(results);
    out->error = code == 0 ? 0 : err_from_wire((unsigned)code);
    answered__pass_number(results); /* its version */
    if (op_reads(out->kind)) {
        (void)answered__sized(results);
    }
    return !operations->failed && !results->failed && op_is_known(out->kind);
}

#endif
