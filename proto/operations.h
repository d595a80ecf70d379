/* Every operation on a key, a row each. All else follows from the row: how operations and results
 * are packed (command.h), what a client's router does with them, which gRPC methods there are, the
 * function of shardkv/machine that runs it, and the commands of shardctl. Who adds a row is told by
 * the compiler what is missing; docs/development/contributing.md says it beforehand.
 *
 *   NAME, number   OP_<NAME> = number: it stands in blocks and in the log, and never changes
 *   word           shardctl's command, and the library's skv_<word>
 *   Method         of the gRPC service Kv: METHOD_KV_<NAME>
 *   access         READ: linearizable, never in the log, and its result has a value. A function
 *                  read_<word> of shardkv/machine answers it.
 *                  WRITE: through the log, exactly once; its result has a version and no value, as
 *                  the client's session keeps it. A function run_<word> does it.
 *   arguments      KEY, KEY_VALUE, KEY_VERSION_VALUE, KEY_TTL or KEY_TTL_VALUE: what skv_<word>
 *                  takes, and a block has. The method's request is a GetRequest, PutRequest or
 *                  CompareAndSetRequest, or a message with the same fields and numbers (a time to
 *                  live stands in the version's place); a READ answers with a GetResponse, a WRITE
 *                  with a WriteResponse.
 *   level          of a group's members (node_level.h), from which on a WRITE may stand in its
 *                  log: an older replica takes it for nothing, and would have another state. Until
 *                  then it is refused. Of a READ: the level with which it came, so that it is never
 *                  asked for together with older ones, which an older replica would refuse with it.
 *   others         words that people type for it, each behind a blank
 *   help, more     a line, and what only `shardctl <word> --help` adds to it */
#ifndef PROTO_OPERATIONS_H
#define PROTO_OPERATIONS_H

#include "proto/node_level.h"

#include <assert.h>
#include <stdbool.h>
#include <stdint.h>

/* clang-format off */
#define OPERATIONS(OPERATION)                                                                      \
    OPERATION(GET, 1, get, Get, READ, KEY, NODE_LEVEL_V0_1, "",                                    \
              "print a key's value", "")                                                           \
    OPERATION(PUT, 2, put, Put, WRITE, KEY_VALUE, NODE_LEVEL_V0_1, " set",                         \
              "set a key", "")                                                                     \
    OPERATION(APPEND, 3, append, Append, WRITE, KEY_VALUE, NODE_LEVEL_V0_1, "",                    \
              "append to a key's value", "")                                                       \
    OPERATION(DELETE, 4, delete, Delete, WRITE, KEY, NODE_LEVEL_V0_1, " del rm",                   \
              "delete a key", "; succeeds even if the key does not exist")                         \
    OPERATION(CAS, 5, cas, CompareAndSet, WRITE, KEY_VERSION_VALUE, NODE_LEVEL_V0_1, "",           \
              "set a key if its version matches (compare-and-set)",                                \
              ".\nget --json shows the version. Version 0 means that the key must not exist.")     \
    OPERATION(PUT_TTL, 7, put_ttl, PutTtl, WRITE, KEY_TTL_VALUE, NODE_LEVEL_V0_2, " setex psetex", \
              "set a key with a time to live (TTL)", "; the same as put --ttl=TIME")               \
    OPERATION(TTL, 8, ttl, Ttl, READ, KEY, NODE_LEVEL_V0_2, " pttl",                               \
              "print a key's remaining TTL",                                                       \
              " in milliseconds, or 'never' if it does not expire")                                \
    OPERATION(TOUCH, 9, touch, Touch, WRITE, KEY_TTL, NODE_LEVEL_V0_2, " expire pexpire",          \
              "set or renew a key's TTL", "")                                                      \
    OPERATION(PERSIST, 10, persist, Persist, WRITE, KEY, NODE_LEVEL_V0_2, "",                      \
              "remove a key's TTL", "")
/* On several keys of one shard: libraries and shardctl have functions of their own for these, and the key is
 * the first of them. The value is described in proto/transaction.h. */
#define OPERATIONS_ON_MANY(OPERATION)                                                              \
    OPERATION(TXN, 6, txn, Transact, WRITE, KEY_VALUE, NODE_LEVEL_V0_2, "", "", "")

/* What a transaction over several shards is made of: the library starts these, and no program. The key is any of
 * the shard that is meant. The value is described in proto/transaction.h. */
#define OPERATIONS_INNER(OPERATION)                                                                \
    OPERATION(TXN_PART, 11, txn_part, TransactPart, WRITE, KEY_VALUE, NODE_LEVEL_V0_2, "", "", "")

/* All that have a method in the service Kv. */
#define OPERATIONS_ALL(OPERATION)                                                                  \
    OPERATIONS(OPERATION) OPERATIONS_ON_MANY(OPERATION) OPERATIONS_INNER(OPERATION)

/* Only Kv.Batch carries these. INCR's result has the counter's new value in place of a version, so
 * sessions keep it for retries in the format that every release can read. */
#define OPERATIONS_BATCH_ONLY(OPERATION)                                                           \
    OPERATION(INCR, 12, incr, , WRITE, KEY_DELTA, NODE_LEVEL_V0_3, "", "", "")
/* 13 to 15 are taken in enum skv_op, for operations with options. */

#define OPERATIONS_KNOWN(OPERATION) OPERATIONS_ALL(OPERATION) OPERATIONS_BATCH_ONLY(OPERATION)
/* clang-format on */

enum op_trait {
    OP_TAKES_VALUE = 1,   /* struct op: value */
    OP_TAKES_VERSION = 2, /* struct op: expected_version */
    OP_IS_READ = 4,       /* struct op_result: value */
    OP_IS_WRITE = 8,
    OP_TAKES_TTL = 16,   /* struct op: ttl_ms */
    OP_TAKES_DELTA = 32, /* struct op: delta */
    OP_TAKES_NUMBER = OP_TAKES_VERSION | OP_TAKES_TTL | OP_TAKES_DELTA,

    OP_HAS_KEY = 0, /* the arguments of the table */
    OP_HAS_KEY_VALUE = OP_TAKES_VALUE,
    OP_HAS_KEY_VERSION_VALUE = OP_TAKES_VERSION | OP_TAKES_VALUE,
    OP_HAS_KEY_DELTA = OP_TAKES_DELTA,
    OP_HAS_KEY_TTL = OP_TAKES_TTL,
    OP_HAS_KEY_TTL_VALUE = OP_TAKES_TTL | OP_TAKES_VALUE,
};

#define OPERATION_KIND(NAME, number, word, Method, access, arguments, level, others, help, more)   \
    OP_##NAME = (number),
enum op_kind { OPERATIONS_KNOWN(OPERATION_KIND) };
#undef OPERATION_KIND
enum { OP_KINDS_END = 64 }; /* above all of them */

/* `kind` may be any number. With a constant trait this is one test of a bit: it runs several times
 * for every command. */
static inline bool op_is(enum op_kind kind, enum op_trait trait)
{
#define OPERATION_BIT(NAME, number, word, Method, access, arguments, level, others, help, more)    \
    | (uint64_t)(((OP_IS_##access | OP_HAS_##arguments) & trait) != 0) << (number)
    const uint64_t kinds = 0 OPERATIONS_KNOWN(OPERATION_BIT);
#undef OPERATION_BIT
    return (unsigned)kind < OP_KINDS_END && (kinds >> kind & 1) != 0;
}

static inline bool op_reads(enum op_kind kind)
{
    return op_is(kind, OP_IS_READ);
}

static inline uint32_t op_level(enum op_kind kind)
{
    switch (kind) {
#define OPERATION_LEVEL(NAME, number, word, Method, access, arguments, level, others, help, more)  \
    case OP_##NAME:                                                                                \
        return (level);
        OPERATIONS_KNOWN(OPERATION_LEVEL)
#undef OPERATION_LEVEL
    }
    return 0;
}

static inline bool op_is_known(enum op_kind kind)
{
    return op_is(kind, OP_IS_READ | OP_IS_WRITE);
}

enum { OP_OF_FIRST_RELEASE_MAX = OP_CAS };

#define OPERATION_CHECK(NAME, number, word, Method, access, arguments, level, others, help, more)  \
    static_assert((number) > 0 && (number) < OP_KINDS_END, #NAME " is a bit of a word, and not "   \
                                                                 "0");                             \
    static_assert((level) <= NODE_LEVEL_NEWEST, #NAME " would always be refused: no such level");  \
    static_assert((level) > NODE_LEVEL_V0_1 || (number) <= OP_OF_FIRST_RELEASE_MAX,                \
                  #NAME " came after the first release: older replicas must never be given it, "   \
                        "so it needs the enum node_level that came with it");
OPERATIONS_KNOWN(OPERATION_CHECK)
#undef OPERATION_CHECK

#endif
