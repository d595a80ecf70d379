/* The watch history that shards brought along from other groups; a part of change_log.h, under its mutex.
 *
 * Each shard has one range of consecutive changes. Shards arrive one after the other, so the order of import
 * says nothing about age. When the budget is exceeded, the change with the earliest time is evicted. */
#ifndef SHARDKV_MACHINE_IMPORTED_CHANGES_H
#define SHARDKV_MACHINE_IMPORTED_CHANGES_H

#include "base/containers/array.h"
#include "shardkv/machine/watch/change_log.h"

/* A shard's changes after number `gone` and up to `last`; none if the two are equal. */
struct kept_range {
    uint64_t gone;
    uint64_t last;
};

struct imported_changes { /* zeroed, with bytes_max set: empty */
    uint64_t bytes_max;
    uint64_t bytes;
    ARRAY(struct imported_shard) shards;
};

void imported_changes_clear(struct imported_changes *imported); /* frees all memory */
void imported_changes_forget(struct imported_changes *imported, uint32_t shard);
/* Copies the change, unless its number is not after the shard's range. After a gap, the range starts again. */
void imported_changes_add(struct imported_changes *imported, const struct kept_change *change);
struct kept_range imported_changes_range(const struct imported_changes *imported, uint32_t shard);
/* Whether a marker skipped `number`, which must be in the shard's range. */
bool imported_changes_skipped(const struct imported_changes *imported, uint32_t shard,
                              uint64_t number);
/* Fills the empty piece `out` from the change after number `after` on, which must be in the shard's range. */
void imported_changes_read(const struct imported_changes *imported, uint32_t shard, uint64_t after,
                           struct change_piece *out);

#endif
