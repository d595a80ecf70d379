/* A set of key hashes, each with its deadline. It takes 20 to 30 bytes for each key while it
 * grows. A zeroed set is empty. A hash must not be 0. Not thread-safe. */
#ifndef SHARDKV_MACHINE_COUNT_KEY_SET_H
#define SHARDKV_MACHINE_COUNT_KEY_SET_H

#include "proto/keys/key_counts.h"

struct key_slot {
    uint64_t hash; /* 0: free */
    uint64_t deadline_ms;
};

struct key_totals {
    __uint128_t deadline_sum_ms; /* of the expiring keys */
    size_t count;
    size_t expiring_count;
    size_t undecided_count;
};

void key_totals_add(struct key_totals *totals, uint64_t deadline_ms, int64_t delta);

struct key_set {
    struct key_totals totals;
    struct key_slot *slots; /* linear probing */
    uint64_t *earliest_ms;  /* for each block of slots, a lower bound on its deadlines */
    size_t capacity;
};

void key_set_deinit(struct key_set *set);
size_t key_set_bytes(const struct key_set *set);

/* NULL: absent. Valid until the next change. */
const struct key_slot *key_set_find(const struct key_set *set, uint64_t hash);
void key_set_put(struct key_set *set, struct key_slot key);
void key_set_remove(struct key_set *set, uint64_t hash);

/* Reads only the blocks in which a deadline has passed, and returns the number of words read. */
size_t key_set_subtract_overdue(struct key_set *set, uint64_t unix_ms, struct key_totals *live);

#endif
