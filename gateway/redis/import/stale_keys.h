/* The keys of a stream whose commands the target cannot replay, because they are too large or it lacks
 * them. Such a key is *stale* until refetch.c has copied its value from the source, and the replay has
 * reached the offset of that copy. Until then, the commands that use a stale key are dropped, which
 * makes the other keys that they write stale too. */
#ifndef REDIS_IMPORT_STALE_KEYS_H
#define REDIS_IMPORT_STALE_KEYS_H

#include "gateway/redis/import/batch.h"
#include "gateway/redis/import/key_set.h"

enum { STALE_UNIT_BYTES = 128 * 1024 * 1024 }; /* a larger unit is not even sent */

#define STALE_WHOLE_UNIT SIZE_MAX

struct stale_keys {
    struct key_set set;
    /* Whether the target has a copy of each, which was read between the entry's `offset` and
     * `last_offset`. A write in that range voids the copy. */
    bool is_copied;
    uint64_t last_offset;
    bool needs_snapshot; /* a command on whole databases has affected them */
};

/* Drops commands from the units that start at `first`. While `is_copied` is set, no unit may end after
 * `last_offset`. */
void stale_keys_filter(struct stale_keys *stale, struct import_batch *batch, size_t first);
/* Adds the keys that the command at offset `at` of the unit writes, or all its commands, and filters.
 * False: that has not made the unit smaller. */
bool stale_keys_add(struct stale_keys *stale, struct import_batch *batch, size_t unit, size_t at);

#endif
