/* Gives a migrating shard a clock when the destination is below NODE_LEVEL_V0_3.
 *
 * A prepared transaction finishes as of the shard time at which it was prepared. A shard without
 * expiring keys arrives without its clock, and takes the destination's log time. If that is
 * earlier, the transaction treats a key that it has just written with a TTL as expired.
 * KV_COMMAND_INSTALL_CLOCK prevents this, but older replicas cannot apply it.
 *
 * All versions set the shard's clock from a time in its version row (keys.h). So if a prepared
 * transaction writes a TTL, the destination's leader adds the time of the PREPARE to that row, and
 * corrects the source's totals for the change. Both steps follow from replicated state, so a new
 * leader can take the second. A leader of version 0.2 sees wrong totals and copies the shard again.
 *
 * The source is not involved, and the migration never waits for a transaction. Thread: any. */
#ifndef SHARDKV_MACHINE_KV_MOVE_CLOCK_H
#define SHARDKV_MACHINE_KV_MOVE_CLOCK_H

#include "base/bytes.h"
#include "shardkv/machine/checksum/kv_sums.h"
#include "shardkv/machine/kv_table.h"

/* Returns the rows to propose for a chunk: `rows`, or a changed copy in the empty `scratch`.
 * *seen_ms starts at 0, and remembers the chunks that the caller proposed but `table` lacks. */
struct bytes kv_move_clock_add(const struct kv_table *table, uint32_t shard, uint64_t *seen_ms,
                               struct bytes rows, struct buf *scratch);
/* Returns the source's totals, corrected if any leader added a time. `table` must show all chunks
 * of the shard as applied. */
struct kv_sums kv_move_clock_totals(const struct kv_table *table, uint32_t shard,
                                    struct kv_sums totals);

#endif
