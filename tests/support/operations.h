/* The table of operations (proto/operations.h) as generators and recorders of tests need it: a new
 * operation takes part without a word here. */
#ifndef TESTS_LIB_OPERATIONS_H
#define TESTS_LIB_OPERATIONS_H

#include "proto/command.h"

#define OP_IF_READ_READ(NAME) OP_##NAME,
#define OP_IF_READ_WRITE(NAME)
#define OP_IF_WRITE_READ(NAME)
#define OP_IF_WRITE_WRITE(NAME) OP_##NAME,
#define OP_IF_READ(NAME, number, word, Method, access, arguments, level, others, help, more)       \
    OP_IF_READ_##access(NAME)
#define OP_IF_WRITE(NAME, number, word, Method, access, arguments, level, others, help, more)      \
    OP_IF_WRITE_##access(NAME)

static const enum op_kind op_reads_all[] = {OPERATIONS(OP_IF_READ)};
static const enum op_kind op_writes_all[] = {OPERATIONS(OP_IF_WRITE)};
enum {
    OP_READS_COUNT = sizeof(op_reads_all) / sizeof(op_reads_all[0]),
    OP_WRITES_COUNT = sizeof(op_writes_all) / sizeof(op_writes_all[0]),
};

/* Without what its kind does not take. */
static inline struct op op_stripped(struct op op)
{
    op.value = op_is(op.kind, OP_TAKES_VALUE) ? op.value : BYTES_EMPTY;
    op.expected_version = op_is(op.kind, OP_TAKES_NUMBER) ? op.expected_version : 0;
    return op;
}

#endif
