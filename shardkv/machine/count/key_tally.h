/* Counts the heads of one database in one shard. A zeroed tally is empty, and keeps a hash of each key.
 * A *compact* tally keeps only totals and a histogram of the nearest deadlines, so the caller must
 * supply the old deadline of each key that changes. Not thread-safe. */
#ifndef SHARDKV_MACHINE_COUNT_KEY_TALLY_H
#define SHARDKV_MACHINE_COUNT_KEY_TALLY_H

#include "base/containers/array.h"
#include "shardkv/machine/count/key_set.h"

struct head_change {
    uint64_t hash;
    uint64_t old_ms;
    uint64_t new_ms;
};

struct key_tally {
    struct key_set keys; /* a compact tally uses only its totals */
    bool is_compact;
    /* The histogram is complete between these Unix times, both exclusive. */
    uint64_t floor_ms;
    uint64_t horizon_ms;
    uint64_t overdue_count;                /* deadlines up to the floor; the totals omit them */
    ARRAY(struct deadline_chunk *) chunks; /* in order; none is empty */
};

struct key_tally key_tally_compact(uint64_t floor_ms);
void key_tally_deinit(struct key_tally *tally);
size_t key_tally_bytes(const struct key_tally *tally);

void key_tally_apply(struct key_tally *tally, struct head_change change);
/* Makes the tally compact with this floor, or else lowers its horizon. False: it is minimal. */
bool key_tally_shrink(struct key_tally *tally, uint64_t floor_ms);

static inline bool key_tally_reaches(const struct key_tally *tally, uint64_t unix_ms)
{
    return !tally->is_compact || unix_ms < tally->horizon_ms;
}

/* Adds the keys as of `unix_ms`, which the tally must reach, to `out`. Keys that were overdue at the
 * floor stay so. Returns the number of words read. */
size_t key_tally_count(struct key_tally *tally, uint64_t unix_ms, struct key_count *out);

#endif
