/* Limits the stored values that the blocks of one log entry make the apply thread read and copy.
 *
 * An operation's *cost* is the size of the values that it reads, less the size of the value that it
 * carries. When a block or its entry has reached its limit, the block is *cut*: its remaining
 * operations are not executed, and the leader proposes them again (service/limits/admission.h).
 * A value counts in full even if only its header is read, because that may miss the cache.
 * Any command other than a block resets the entry's cost.
 *
 * Every replica must cut at the same operation. So costs depend only on the log, never on caches or
 * on how entries are batched, and changing these rules needs a new cluster version. Apply thread. */
#ifndef SHARDKV_MACHINE_LIMITS_APPLY_COST_H
#define SHARDKV_MACHINE_LIMITS_APPLY_COST_H

#include "proto/command.h"

enum {
    APPLY_COST_BLOCK_MAX = 8 * 1024 * 1024,
    APPLY_COST_ENTRY_MAX = 2 * APPLY_COST_BLOCK_MAX,
    APPLY_COST_APPEND_SLOTS = 1024,
};

/* The rows that one operation has read. */
struct row_reads {
    uint64_t value_bytes;
    uint64_t last_version;
};

struct apply_cost {
    uint64_t entry_bytes;
    uint64_t block_bytes;
    /* The row versions that this entry's appends have created. A further append extends such a row
     * in place, so reading it is free. */
    bool has_appends;
    uint64_t appends[APPLY_COST_APPEND_SLOTS];
};

/* Whether the block is cut before `op`. A plain put reads nothing. */
static inline bool apply_cost_cuts(const struct apply_cost *cost, const struct op *op)
{
    return (cost->block_bytes >= APPLY_COST_BLOCK_MAX ||
            cost->entry_bytes >= APPLY_COST_ENTRY_MAX) &&
           (op->kind != OP_PUT || op->options != 0);
}

void apply_cost_reset(struct apply_cost *cost);
/* `watched`: the change log copies the whole value after each append. */
void apply_cost_add(struct apply_cost *cost, const struct op *op, const struct op_result *result,
                    struct row_reads reads, bool watched);

/* For a replay that starts within an entry. An empty reader decodes as no cost. */
void apply_cost_encode(const struct apply_cost *cost, struct buf *out);
void apply_cost_decode(struct reader *reader, struct apply_cost *out);

#endif
