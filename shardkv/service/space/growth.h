/* Which keys an operation touches, by how much it grows them, and whether a full quota or disk
 * admits that. Any thread.
 *
 *   in place   No row grows. Any number of these is safe.
 *   transfer   Some rows grow, and others shrink by at least as much. The leader measures before
 *              earlier writes are applied, so two transfers can spend the same bytes. The caller
 *              must therefore also limit them by the real usage.
 *   overdraft  The operation grows, but its client declares it part of a removal (op.overdraft).
 *              That cannot be verified, so all of these share a small allowance. */
#ifndef SHARDKV_SERVICE_SPACE_GROWTH_H
#define SHARDKV_SERVICE_SPACE_GROWTH_H

#include "proto/command.h"
#include "proto/transaction.h"
#include "shardkv/machine/kv_machine.h"

struct touched_key {
    struct bytes key;
    enum txn_step_kind kind;
    uint32_t index;
    uint64_t version; /* that a condition requires; 0: none */
    uint64_t grows;   /* by so many bytes at most; 0: it does not */
    /* The row's size. touched_measure sets these in one step of each key. */
    uint64_t bytes_before, bytes_after;
};

struct touched {
    uint32_t count;
    struct touched_key *keys;
    struct touched_key one;
    bool is_group_txn;
    bool as_parts;
    bool is_chunk;
    bool is_part;     /* of a two-phase commit, as each chunk is */
    struct txn_id id; /* of the part */
    bool overdraft;
    uint64_t account; /* the caller sets it */
    bool is_measured;
    bool will_fail; /* a version is outdated, or a shard is not served here */
};

/* `op` has passed block_check. The commands that end a transaction touch nothing. */
void touched_init(struct touched *touched, const struct op *op);
void touched_deinit(struct touched *touched);
uint64_t touched_written_bytes(const struct touched *touched);

/* Looks up the rows, and reorders the keys. `*cost` starts at 0 for each block, and limits its
 * lookups. False: the client has to send the operation again. */
bool touched_measure(struct touched *touched, struct kv_machine *machine, uint64_t *cost);

struct growth {
    uint64_t added_bytes; /* to the rows that grow */
    uint64_t freed_bytes; /* from those that shrink */
    bool overdraft;
    uint64_t account;
};
/* Of the measured keys with this prefix. */
struct growth growth_of(const struct touched *touched, struct bytes prefix);

struct overdraft {
    uint64_t used_bytes;
    uint64_t limit_bytes;
};
bool growth_is_allowed(struct growth growth, struct overdraft overdraft);
/* Adds the net growth to *bytes, which stays at least 0. */
void growth_apply(struct growth growth, uint64_t *bytes);
/* 0 if it frees as much as it adds. */
uint64_t growth_net_bytes(struct growth growth);

/* Keeps one account from using up a shared allowance. It tracks the account that has used more than
 * all others together (Boyer and Moore's majority vote). Its lead does not count for the others. */
struct top_account {
    uint64_t account;
    uint64_t lead;
};
void top_account_add(struct top_account *top, uint64_t account, uint64_t amount);
/* The part of `total` that counts for `account`. */
uint64_t top_account_discount(struct top_account top, uint64_t account, uint64_t total);

#endif
