/* One leader's account of a storage quota.
 *
 * The controllers grant each group an *allowance* out of the free space (shardctrler/quota_sums.h).
 * The leader admits a write only if its allowance covers it, and *charges* it. A *count* of the
 * rows replaces the charges of the writes that were applied before it began, which returns the space
 * of overwritten and removed rows. So `used` is an upper bound of what the group stores, and
 *
 *     the sum over all groups of (used + allowance) <= the quota.
 *
 * A group keeps its part of half the free space as its allowance, so that a write seldom waits, and
 * the other half is there for the group that runs out. A write that has to wait causes a *shortage*:
 * all groups count again, and return their allowances if that helps. It is refused only if counted
 * rows leave no space for it.
 *
 * The rows of a shard that has left stay in `used` until all groups have counted again.
 *
 * Pure: time comes from outside, in ns. */
#ifndef SHARDKV_SERVICE_QUOTA_ALLOWANCE_H
#define SHARDKV_SERVICE_QUOTA_ALLOWANCE_H

#include "base/clock.h"
#include "cluster/policy/quota.h"
#include "proto/transaction.h"

struct allowance {
    uint64_t limit_bytes; /* the quota; 0: none */
    double part;          /* of the shards that can have its keys, this group's */
    uint64_t left_bytes;
    bool wants_exchange; /* with the controllers, before the next regular one */

    /* This group. The four sizes add up to `used`. */
    uint64_t row_bytes, prepared_bytes; /* as last counted */
    uint64_t charged_bytes;
    uint64_t departed_bytes;
    bool is_counted;
    uint64_t counted_ns; /* when the last count began */
    uint64_t shards_ns;  /* when the served shards last changed */
    uint64_t leaving_ns; /* when a shard was last leaving; 0: all groups have counted since */

    /* The count in progress; counting_ns is 0 if there is none. */
    uint64_t counting_ns, counting_charged_bytes;

    /* The shortage; needed_bytes is 0 if there is none. */
    uint64_t needed_bytes;   /* by the smallest waiting write */
    uint64_t waiting_bytes;  /* by all that have waited since the last report */
    uint64_t promised_bytes; /* granted for waiting writes that have not come back yet */
    uint64_t waited_ns;
    uint64_t full_since_ns, full_ns; /* the first and last time that counted rows left no space */
    struct {
        struct txn_id id;
        uint64_t since_ns, seen_ns;
    } turn; /* the transaction that the next counts decide about */

    struct {
        bool is_pending, is_answered;
        uint64_t at_ns, row_bytes, used_bytes, wanted_bytes;
    } report;

    struct {
        uint64_t row_bytes, used_bytes; /* of the other groups */
        uint64_t needed_bytes;
        uint64_t counted_ns; /* when the oldest count began; 0: one is missing */
        bool is_moving;
    } heard;
};

void allowance_set_limit(struct allowance *allowance, uint64_t limit_bytes);
/* Forgets all but the limit: the leader has changed, or the quota covers other keys. */
void allowance_reset(struct allowance *allowance);
/* Of all groups, as counted. */
uint64_t allowance_row_bytes(const struct allowance *allowance);

/* ---- writes ---- */

/* Whether to look up what a write of `bytes` replaces, and charge only its growth. */
bool allowance_is_tight(const struct allowance *allowance, uint64_t bytes);
/* `bytes` are at most left_bytes. */
void allowance_charge(struct allowance *allowance, uint64_t bytes);
/* For a write of more than left_bytes. True: it is to try again. False: the quota is too full.
 * `txn`: the transaction that the write prepares, which must also fit beside those prepared; or NULL. */
bool allowance_wait(struct allowance *allowance, uint64_t bytes, const struct txn_id *txn,
                    uint64_t now_ns);

/* ---- counts ---- */

void allowance_shards_changed(struct allowance *allowance, uint64_t now_ns);
void allowance_shard_leaves(struct allowance *allowance, uint64_t now_ns);
bool allowance_wants_count(const struct allowance *allowance, uint64_t now_ns);
/* The count must see every write that has been charged so far. */
void allowance_begin_count(struct allowance *allowance, uint64_t now_ns);
struct counted_bytes {
    uint64_t rows, prepared;
};
void allowance_end_count(struct allowance *allowance, struct counted_bytes counted);

/* ---- the controllers ---- */

/* Sets the storage fields of `out`, and returns the allowance that the group does not need. */
void allowance_report(struct allowance *allowance, uint64_t now_ns, struct quota_use *out);
struct allowance_answer {
    const struct quota_use *all;
    bool is_complete; /* no group is silent */
    bool has_grant;   /* false until the upgrade is finalized: the group takes what seems free */
};
void allowance_learn(struct allowance *allowance, struct allowance_answer answer);

#endif
