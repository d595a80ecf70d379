/* Completes a block of writes that the state machine has cut (machine/limits/apply_cost.h).
 *
 * The remaining operations are proposed in *parts*, one at a time and in order. They keep their
 * bytes, so sessions recognize their retries. The results are joined as if the block had not been
 * cut. Times are log times. Not thread-safe. */
#ifndef SHARDKV_SERVICE_LIMITS_CUT_BLOCK_H
#define SHARDKV_SERVICE_LIMITS_CUT_BLOCK_H

#include "proto/command.h"

struct cut_block {
    struct block_reader rest; /* at the first operation without a result */
    struct buf answer;        /* as the state machine's, so far */
    uint32_t part_count;      /* operations in flight */
    uint32_t last_count;      /* results of the last part */
    uint64_t cut_ms;
};

/* gives. Borrows `block`, which is the first part in flight. */
struct cut_block *cut_block_create(struct bytes block, uint64_t now_ms);
void cut_block_destroy(struct cut_block *cut); /* accepts NULL */

/* Adds the answer to the part in flight. Returns whether every operation has a result. */
bool cut_block_add(struct cut_block *cut, struct bytes answer);
struct blob *cut_block_next_part(struct cut_block *cut, uint64_t now_ms); /* gives */
/* Completes the answer. The part in flight gets `error`, and later operations ERR_BUSY. */
void cut_block_fail(struct cut_block *cut, int error);

#endif
