/* See yield.h. */
#include "base/threads/yield.h"

#include "base/clock.h"

#define LOOK_NS (100 * NS_PER_MS)

enum { FALLS_BY = 4, GROWS_BY = 16 }; /* a quarter, and a sixteenth, with each look */

static uint64_t next_rate(const struct yield *yield, uint64_t done, uint64_t least)
{
    uint64_t rate = yield->bytes_per_s;
    if (yield->strained) {
        uint64_t former = rate != 0 && rate < done ? rate : done;
        uint64_t less = former - former / FALLS_BY;
        return less > least ? less : least;
    }
    bool holds_back = done >= rate / 2;
    return holds_back ? rate + rate / GROWS_BY : rate;
}

bool yield_look(struct yield *yield, uint64_t least_bytes_per_s, uint64_t now_ns)
{
    if (yield->since_ns == 0) {
        yield->since_ns = now_ns;
    }
    uint64_t span_ns = now_ns - yield->since_ns;
    if (span_ns < LOOK_NS) {
        return false;
    }
    uint64_t done = (uint64_t)((double)yield->bytes * (double)NS_PER_S / (double)span_ns);
    *yield = (struct yield){.bytes_per_s = next_rate(yield, done, least_bytes_per_s),
                            .since_ns = now_ns};
    return true;
}
