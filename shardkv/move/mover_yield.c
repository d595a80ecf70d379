/* Copies for jobs give way to programs. Nobody waits for them, and a disk that has all it can take makes every command
 * wait. While neither group's programs wait longer than usual, copies are as fast as they can be. When some do, the
 * copies go slower than they just went, and then faster again, bit by bit, until somebody waits. So they find out what
 * the disks have left, whatever else is going on there. */
#include "shardkv/move/mover_internal.h"

#define LOOK_NS (100 * NS_PER_MS)

enum {
    /* Slower they never get, in bytes a second: a move ends some time also where it is always in somebody's way. */
    RATE_MIN = 2 * 1024 * 1024,
    GROWS_BY = 16, /* a sixteenth with each look */
    PIECES_A_SECOND = 64,
};

void mover__yield_begin(struct mover *mover)
{
    mover->yield = (struct copy_yield){0};
}

void mover_set_strained(struct mover *mover, bool strained)
{
    mover->strained = strained;
    mover->yield.strained = mover->yield.strained || strained;
}

void mover__source_strained(struct mover *mover, bool strained)
{
    mover->yield.strained = mover->yield.strained || strained;
}

static uint64_t next_rate(uint64_t rate, uint64_t copied, bool strained)
{
    if (strained) {
        uint64_t former = rate != 0 && rate < copied ? rate : copied;
        uint64_t less = former - former / 4;
        return less > RATE_MIN ? less : RATE_MIN;
    }
    return copied >= rate / 2 ? rate + rate / GROWS_BY
                              : rate; /* else it is not what holds them up */
}

uint64_t mover__yield_until_ns(struct mover *mover, uint64_t now_ns)
{
    struct copy_yield *yield = &mover->yield;
    if (yield->since_ns == 0) {
        yield->since_ns = now_ns;
    }
    uint64_t span_ns = now_ns - yield->since_ns;
    if (span_ns >= LOOK_NS) {
        uint64_t copied = (uint64_t)((double)yield->bytes * (double)NS_PER_S / (double)span_ns);
        yield->pace.limit = next_rate(yield->pace.limit, copied, yield->strained);
        yield->since_ns = now_ns;
        yield->bytes = 0;
        yield->strained = mover->strained;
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
    mover->yield.bytes += bytes;
    mover__pace_count(&mover->yield.pace, bytes, now_ns);
}
