/* Rows, counted one by one: two replicas that have the same rows have the same sums. */
#ifndef SHARDKV_MACHINE_KV_SUMS_H
#define SHARDKV_MACHINE_KV_SUMS_H

#include "base/bytes.h"

struct kv_sums {
    uint64_t rows;
    uint64_t bytes;    /* of keys and values */
    uint64_t checksum; /* sum of move_row_hash(), whatever the order */
};
static inline bool kv_sums_equal(const struct kv_sums *a, const struct kv_sums *b)
{
    return a->rows == b->rows && a->bytes == b->bytes && a->checksum == b->checksum;
}

#endif
