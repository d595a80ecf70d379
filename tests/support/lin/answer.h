/* What a command of libshardkv and its answer say in a history. A write needs a kind of its own
 * here, and a model of what it does (model.h); a read that is no get says that the key was there,
 * at a version, and is checked by that. */
#ifndef TESTS_LIN_ANSWER_H
#define TESTS_LIN_ANSWER_H

#include "client/shardkv.h"
#include "support/lin/history.h"
#include "proto/operations.h"

/* What these do to a value, others do, too. That a key expires is an operation of its own in the history
 * (lin_expiry_of); a touch or persist that changed something appends nothing. */
#define LIN_PUT_TTL LIN_PUT
#define LIN_TOUCH   LIN_APPEND
#define LIN_PERSIST LIN_APPEND

static inline enum lin_kind lin_kind_of(enum skv_op op)
{
    switch ((enum op_kind)op) {
#define LIN_KIND_READ(NAME)  OP_##NAME == OP_GET ? LIN_GET : LIN_SEEN
#define LIN_KIND_WRITE(NAME) LIN_##NAME
#define LIN_KIND(NAME, number, word, Method, access, arguments, level, others, help, more)         \
    case OP_##NAME:                                                                                \
        return LIN_KIND_##access(NAME);
        OPERATIONS(LIN_KIND)
#undef LIN_KIND
    case OP_TXN: /* of many keys: no history of one has it */
    case OP_TXN_PART:
    case OP_INCR: /* returns no version; mixed/workloads/counters.py checks it */
        break;
    }
    return LIN_SEEN;
}

/* Fills what the answer adds to `op`, whose kind, times and arguments are there. False: it says
 * nothing, and is left out. Borrows the result. */
static inline bool lin_take_answer(struct lin_op *op, const struct skv_result *result)
{
    bool mismatch = result->code == SKV_VERSION_MISMATCH;
    bool read = op->kind == LIN_GET || op->kind == LIN_SEEN;
    if (result->outcome == SKV_UNKNOWN) {
        op->returned_ns = LIN_NEVER;
        return !read;
    }
    if (result->outcome == SKV_NOT_DONE && !mismatch) {
        return false;
    }
    if (op->kind == LIN_APPEND && !op->argument.present) {
        op->argument = lin_value_of("", 0);
    }
    op->version = op->kind == LIN_DELETE ? 0 : result->version;
    if (mismatch) { /* what stood in the way: a version, or that the key was absent */
        op->kind = LIN_SEEN;
        op->argument = LIN_ABSENT;
        op->expected = 0;
        op->observed = LIN_ABSENT;
    } else if (op->kind == LIN_GET && result->code == SKV_OK) {
        op->observed = lin_value_of(result->value, result->value_size);
    }
    if (op->kind == LIN_SEEN && op->version == 0) {
        op->kind = LIN_GET; /* of nothing */
    }
    return true;
}

/* The end of what `put` wrote, a value that nothing else writes: it may become absent once, at any moment from its
 * time on. So one that is seen absent too early, or there again, is no history. */
static inline struct lin_op lin_expiry_of(const struct lin_op *put, uint64_t ttl_ns)
{
    return (struct lin_op){.kind = LIN_CAS,
                           .process = put->process,
                           .called_ns = put->called_ns + ttl_ns,
                           .returned_ns = LIN_NEVER,
                           .key = put->key,
                           .argument = LIN_ABSENT,
                           .observed = put->argument};
}

#endif
