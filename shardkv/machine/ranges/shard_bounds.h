/* The keys of one copy of a range shard, as a blob that records and marks share. NULL stands for a
 * hash shard, or for a range shard of which the group has no copy. Pure. */
#ifndef SHARDKV_MACHINE_RANGES_SHARD_BOUNDS_H
#define SHARDKV_MACHINE_RANGES_SHARD_BOUNDS_H

#include "proto/ranges/key_interval.h"

static inline struct blob *shard_bounds_create(struct key_interval keys) /* gives */
{
    struct buf packed = {0};
    key_interval_put(&packed, keys);
    return blob_take_buf(&packed);
}

/* Borrows from `bounds`. NULL has no keys. */
static inline struct key_interval shard_bounds_keys(const struct blob *bounds)
{
    if (bounds == NULL) {
        return KEY_INTERVAL_NONE;
    }
    struct reader reader = reader_of(blob_view(bounds));
    return key_interval_get(&reader);
}

#endif
