/* Converts the expiry times of one range to its neighbor's clock, so that a merge changes no TTL.
 * Apply thread, after a barrier. */
#ifndef SHARDKV_MACHINE_RANGES_TTL_SHIFT_H
#define SHARDKV_MACHINE_RANGES_TTL_SHIFT_H

#include "proto/ranges/map_change.h"
#include "shardkv/machine/kv_machine.h"

struct ttl_shift {
    uint32_t shard;     /* 0: neither range can be converted in one command */
    uint64_t time_ms;   /* by the neighbor's clock */
    struct buf entries; /* of the shard's expiry index */
};

/* Chooses the range that costs less, and changes nothing. The caller frees `entries`. */
int ttl_shift_plan(struct kv_machine *machine, const struct key_transfer *transfer,
                   struct ttl_shift *out) MUST_USE;
/* Rewrites the rows, and keeps their versions. In the same command, the caller must set the shard's
 * clock and perform the transfer, which resets the checksums. */
int ttl_shift_apply(struct kv_machine *machine, const struct ttl_shift *shift) MUST_USE;

#endif
