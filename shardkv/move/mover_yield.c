/* Copies for jobs give way to the programs of both groups (base/threads/yield.h). Nobody waits for them, and a disk that has all
 * it can take makes every command wait.
 *
 * The minimum rate is eight times the source's client writes, within 2 to 16 MiB/s, because no
 * copy rate lowers the latency of a saturated group. A client write waits for at most two chunks
 * of 64 to 256 KiB per shard. Copies pause for up to 5 seconds while the destination's flushes
 * lag. */
#include "shardkv/move/mover_internal.h"

#include "raft/runtime/node.h"
#include <assert.h>

enum {
    RATE_MIN = 2 * 1024 * 1024, /* bytes a second */
    /* Clients that saturate a group keep its latency high at any copy rate, and they need the new
     * group most. So the minimum grows with their writes, which are a measure of the group's
     * capacity. Compactions write each of those several times, and a copied row only once. */
    RATE_PER_WRITE = 8,
    BUSY_RATE_MIN = 16 * 1024 * 1024,
    WRITES_DECAY_BY = 8, /* an eighth, ten times a second */
    /* Each costs the destination's replicas a sync, however small it is. */
    PIECES_A_SECOND = 32,
};
static_assert(
    RATE_MIN / PIECES_A_SECOND > NODE_LARGE_ENTRY_BYTES,
    "a piece is not taken for a program's command, or copies would give way to themselves");

void mover__yield_begin(struct mover *mover)
{
    mover->yield = (struct copy_yield){0};
}

void mover_set_strained(struct mover *mover, bool strained)
{
    mover->strained = strained;
    mover->yield.left.strained = mover->yield.left.strained || strained;
}

void mover__source_strained(struct mover *mover, bool strained)
{
    mover->yield.left.strained = mover->yield.left.strained || strained;
}

void mover__source_writes(struct mover *mover, uint64_t bytes_per_s)
{
    if (bytes_per_s > mover->yield.write_bytes_per_s) {
        mover->yield.write_bytes_per_s = bytes_per_s;
    }
}

static uint64_t rate_min(uint64_t write_bytes_per_s)
{
    if (write_bytes_per_s >= BUSY_RATE_MIN / RATE_PER_WRITE) {
        return BUSY_RATE_MIN;
    }
    uint64_t rate = write_bytes_per_s * RATE_PER_WRITE;
    return rate > RATE_MIN ? rate : RATE_MIN;
}

uint64_t mover__yield_until_ns(struct mover *mover, uint64_t now_ns)
{
    struct copy_yield *yield = &mover->yield;
    if (yield_look(&yield->left, rate_min(yield->write_bytes_per_s), now_ns)) {
        yield->write_bytes_per_s -= yield->write_bytes_per_s / WRITES_DECAY_BY;
        yield->pace.limit = yield->left.bytes_per_s;
        yield->left.strained = mover->strained;
    }
    return yield->pace.limit != 0 ? yield->pace.next_ns : 0;
}

uint32_t mover__yield_piece_bytes(const struct mover *mover)
{
    uint64_t bytes = mover->yield.pace.limit / PIECES_A_SECOND;
    uint32_t most = mover->options.live_chunk_bytes;
    return bytes != 0 && bytes < most ? (uint32_t)bytes : most;
}

void mover__yield_count(struct mover *mover, uint64_t bytes, uint64_t now_ns)
{
    mover->yield.left.bytes += bytes;
    mover__pace_count(&mover->yield.pace, bytes, now_ns);
}
