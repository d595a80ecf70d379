/* A transaction's steps, packed: the value of OP_TXN.
 *
 *     varint count             1 .. TXN_STEPS_MAX
 *     count x { u8 kind, sized key, TXN_IF_VERSION: varint version, TXN_IF_VALUE, TXN_PUT, TXN_APPEND: sized value,
 *               TXN_PUT_TTL and later kinds: varint time to live in milliseconds, sized value }
 *
 * All conditions look at the rows as they were before the transaction, wherever they stand. When one does not
 * hold, or a value would grow too large, or those that are appended to are too large together, nothing is done, and the
 * result's version is the number of that step. Otherwise the changes are made in their order, in one entry of the log.
 * All keys are of one shard, except with OP_OPTION_GROUP_TXN. Such a group transaction ends with INVALID if a key is
 * locked, or if its shard is migrating or in another group. The session records that result, so no retry can execute.
 *
 * The value of OP_TXN_PART: what one shard has to do with a transaction over several (docs/internals/transactions.md tells the
 * protocol). One of them is the transaction's home, whose log decides.
 *
 *     u8 verb, u64 id, u64 id, then
 *     PREPARE   varint owner's time in milliseconds, sized key of the home, steps as above
 *     DECIDE    varint epoch, varint count, count x sized key: one of each shard, the home's first; steps as above.
 *               A range shard that has prepared its own steps gets none
 *     RESOLVE   varint code of a failure, or 0; varint index of the failed step
 *     others    nothing
 *
 *     verb      at      does                                                result's version
 *     PREPARE   others  judges the conditions, and locks the keys           of the step in the way
 *     DECIDE    home    judges its own, and makes its changes: decided      that of OP_TXN; NOT_FOUND: the epoch, for
 *                                                                           the next attempt
 *     FINISH    others  makes the changes, gives the locks back             that of OP_TXN; 0: done before
 *     CANCEL    others  gives the locks back
 *     ASK       home    is it decided? If not, it never will be             1: it is
 *     FORGET    home    every other shard has finished                      the epoch; also with nothing to forget
 *     RESOLVE   any     returns the result recorded for its request tag;    the recorded one
 *                       if there is none, records the failure
 *
 * BUSY: a key is locked, or there is no room; it was not executed, and the same command may come again. Only PREPARE
 * and DECIDE must run once, and need a client's session; the others may come any number of times.
 *
 * A *large* transaction prepares each of its shards, the home too, in *chunks*. It holds a lease at the home instead
 * of an epoch. These commands add TXN_VERB_LARGE to the verb, and need OP_OPTION_LARGE_TXN. The ID is followed by a
 * u64 user and a u8 `yields`. The client sends zeros, and the leader overwrites them for the caller:
 *
 *     BEGIN     varint lease in milliseconds, sized key of the home. Takes the lease; needs a session
 *     RENEW     nothing. Extends the lease, also after DECIDE. NOT_FOUND: it is lost, or too old
 *     PREPARE   as above, with varint chunk index and u8 `reports_version` before the steps. NOT_FOUND: the previous
 *               chunk is gone, or (version RESULT_NO_LOCK_MEMORY) the locks do not fit; cancel and start again
 *     DECIDE    varint lease, and the keys as above (address keys for hash shards), with the home's again at the end; no steps.
 *               NOT_FOUND: the lease is lost
 *     ASK       as above, but it ignores the lease. Servers send it
 *     FINISH    as above, but the leader may delay it with BUSY
 *
 * A shard's chunks have the indexes 0, 1, ... and ascending keys. A chunk may repeat the greatest key of the previous
 * one only if it has no other key. FINISH applies one chunk, and CANCEL drops all. FORGET also gives up the lease.
 *
 * A small command with a user adds TXN_VERB_USER to the verb, has the u64 user after the ID, and also needs
 * OP_OPTION_LARGE_TXN. A command that meets another user's transaction gets DENIED, except that ASK answers
 * TXN_ABORTED, and a small DECIDE or a large PREPARE gets NOT_FOUND. User 0 matches every user.
 * TXN_VERB_YIELDS is the `yields` of a small command with a user.
 *
 * Interactive transactions add two small commands, which also need OP_OPTION_LARGE_TXN:
 *
 *     RESERVE   varint lease in milliseconds, sized key of this shard, u8 `extends`, spans (request/reservation.h).
 *               The ID is a secret nonzero number, and 0. It needs a session. With `extends`, it replaces and renews
 *               the reservation; NOT_FOUND: that is lost. CANCEL releases it, and then returns the version 1
 *     FENCE     nothing. As RESOLVE with VERSION_MISMATCH, but for a request with any fingerprint
 *
 * So does range deletion (docs/internals/ordered-prefixes.md). Its ID is 0:
 *
 *     DELETE_RANGE   varint token in `epoch`, one span without its end. Token 0 registers an intent, and returns its
 *                    token. That token then deletes the keys. VERSION_MISMATCH: the shard declines */
#ifndef PROTO_TRANSACTION_H
#define PROTO_TRANSACTION_H

#include "base/bytes.h"
#include "base/codec.h"
#include "base/error.h"
#include "proto/operations.h"

enum {
    TXN_STEPS_MAX = 1024, /* of one command */
    TXN_LARGE_STEPS_MAX = 4 * 1024 * 1024,
    TXN_LARGE_BYTES_MAX = 1024 * 1024 * 1024, /* keys and values */
    /* What the values that are appended to may have together before the transaction: each replica has all of them
     * in memory at once, however short the appends are. */
    TXN_APPENDED_BYTES_MAX = 16 * 1024 * 1024,
    TXN_SHARDS_MAX = 256, /* of a transaction that is not large */
    TXN_LEASE_MS = 5000,
    TXN_LEASE_MS_MAX = 80 * 1000,
    RESULT_NO_LOCK_MEMORY = 1,
    /* The version that comes with UNSUPPORTED if a command for a hash shard has a step on an ordered key.
     * The session records it. To a client that knows ordered prefixes, it means SHARD_RANGE. */
    RESULT_ORDERED_STEP = 3,
    /* For so long its owner is let alone with it; then the shards' leaders bring it to an end. */
    TXN_OWNER_MS = 2000,
    /* The version that comes with BUSY when an operation meets a locked key: it is worth waiting a little. Of a read it
     * would otherwise mean that the answer was full, and that asking again at once makes progress. */
    RESULT_LOCKED = 1,
    TXN_OWNER_MS_MAX =
        10000, /* what PREPARE may ask for: one shard after the other takes its time */
};

/* Added to the version that FINISH returns if the shard has more chunks of the transaction. */
#define RESULT_MORE_CHUNKS (1ull << 63)

/* Set in every epoch of a range shard. It is also the first epoch of a prefix. */
#define TXN_RANGE_EPOCH (1ull << 62)

/* The version that ASK returns. */
enum txn_fate {
    TXN_ABORTED = 0,
    TXN_COMMITTED = 1,
    TXN_LEASED = 2, /* its client is still at work: ask again later */
};

enum txn_step_kind {
    TXN_IF_VERSION = 1, /* the key's version is this one; 0: it is absent */
    TXN_IF_VALUE = 2,   /* the key is there, with this value */
    TXN_IF_PRESENT = 3,
    /* The key's shard has the reservation with the number in `version`. That reservation does not block this
     * transaction, stays while it is prepared, and ends with its commit. It belongs in a shard's first chunk. */
    TXN_IF_RESERVED = 4,
    TXN_PUT = 16,
    TXN_APPEND = 17,
    TXN_DELETE = 18,
    TXN_PUT_TTL = 19, /* from when the change is made */
    /* These need OP_OPTION_V0_3_STEPS, and their ttl_ms may be 0. With _KEEP_TTL it applies only to a
     * key that has no TTL. */
    TXN_PUT_KEEP_TTL = 20,
    TXN_INCR = 21, /* the value is the delta, as a counter (counter.h); ttl_ms 0 keeps the TTL */
    TXN_INCR_KEEP_TTL = 22,
};

struct txn_step {
    enum txn_step_kind kind;
    struct bytes key;
    struct bytes value;
    union {
        uint64_t version;
        uint64_t ttl_ms; /* TXN_PUT_TTL: 1 .. TTL_MS_MAX */
    };
};

static inline bool txn_step_writes(const struct txn_step *step)
{
    return step->kind >= TXN_PUT;
}

static inline bool txn_step_increments(const struct txn_step *step)
{
    return step->kind == TXN_INCR || step->kind == TXN_INCR_KEEP_TTL;
}

/* Checks the kind, the TTL and the delta, and that the key is not empty. */
bool txn_step_is_valid(const struct txn_step *step);
/* The number in the first TXN_IF_RESERVED step, or 0. */
uint64_t txn_reservation_of(const struct txn_step *steps, uint32_t count);
/* The options (command.h) that an operation needs for the steps in its value, if it has any. */
uint64_t txn_op_options(enum op_kind kind, struct bytes value);

/* Whether the result's version is the index of the step that caused this error. */
static inline bool txn_is_step_failure(int error)
{
    return error == ERR_VERSION_MISMATCH || error == ERR_TOO_LARGE || error == ERR_NOT_INTEGER ||
           error == ERR_OVERFLOW;
}

void txn_put(struct buf *out, const struct txn_step *steps, uint32_t count);
/* Views into `packed`; room for TXN_STEPS_MAX. ERR_INVALID: an unknown step, a key that is none, too many or
 * none at all, or bytes that are not right. */
int txn_read(struct bytes packed, struct txn_step *steps, uint32_t *count) MUST_USE;
/* As txn_read, for up to TXN_LARGE_STEPS_MAX steps. gives *steps. ERR_TOO_LARGE: more steps than that, or more than
 * TXN_LARGE_BYTES_MAX. */
int txn_read_large(struct bytes packed, struct txn_step **steps, uint32_t *count) MUST_USE;

enum txn_verb {
    TXN_PREPARE = 1,
    TXN_DECIDE = 2,
    TXN_FINISH = 3,
    TXN_CANCEL = 4,
    TXN_ASK = 5,
    TXN_FORGET = 6,
    TXN_RESOLVE = 7, /* only with a request tag: docs/internals/transactions.md */
    TXN_BEGIN = 8,
    TXN_RENEW = 9,
    TXN_RESERVE = 10,
    TXN_FENCE = 11,
    TXN_DELETE_RANGE = 12,
};
enum { TXN_VERB_YIELDS = 0x20, TXN_VERB_USER = 0x40, TXN_VERB_LARGE = 0x80 };

struct txn_id { /* drawn at random for each attempt */
    uint64_t part[2];
};
static inline bool txn_id_equal(struct txn_id a, struct txn_id b)
{
    return a.part[0] == b.part[0] && a.part[1] == b.part[1];
}

struct txn_part {
    enum txn_verb verb;
    struct txn_id id;
    uint64_t owner_ms; /* PREPARE, and: */
    struct bytes home;
    uint64_t epoch;     /* DECIDE, and: */
    struct bytes keys;  /* as packed, for txn_part_key */
    uint32_t key_count; /* up to TXN_SHARDS_MAX, unless it is large */
    struct bytes steps; /* PREPARE, DECIDE: for txn_read */
    int failure;        /* RESOLVE: an enum err, or 0 to record nothing */
    uint64_t failed_step;
    bool large;           /* BEGIN and DECIDE then have their lease in owner_ms */
    uint64_t user;        /* whose transaction it is; 0: unknown */
    bool yields;          /* it read-locks a key that its user may not write */
    uint32_t chunk;       /* of a large PREPARE, and: */
    bool reports_version; /* its FINISH returns the version of its last write, and not 0 */
    bool extends;         /* RESERVE, and: */
    struct bytes spans;
};
/* Appends to the list that txn_part.keys is. */
void txn_part_add_key(struct buf *keys, struct bytes key);
/* The next key of the list, and *keys is the rest. False: there is none. */
bool txn_part_key(struct bytes *keys, struct bytes *key);
void txn_part_put(struct buf *out, const struct txn_part *part);
/* Views into `packed`. The steps are not looked at. ERR_INVALID as txn_read. */
int txn_part_read(struct bytes packed, struct txn_part *out) MUST_USE;
/* The same for an operation of the log. Like older replicas, it rejects a large part without its option. */
struct op;
int txn_part_of(const struct op *op, struct txn_part *out) MUST_USE;
/* Appends `op`, an OP_TXN_PART, to a block with `part` as its value. */
void txn_part_put_op(struct buf *block, const struct op *op, const struct txn_part *part);

#endif
