#include "base/rpc/limits/bursts.h"

#include "base/clock.h"
#include "base/limits/budget.h"

#include <stdatomic.h>

enum { CONNECTIONS_MAX = 4096, BURST_CALLS = 1024 };

#define STALL_NS     (100 * NS_PER_MS)
#define PAUSE_MAX_NS NS_PER_S

static struct rpc__burst {
    _Atomic uint32_t count;
    uint32_t baseline;
    uint32_t previous_count; /* at the previous check */
    uint64_t paused_ns;      /* when the pause began; 0: not paused */
    uint64_t progress_ns;
} bursts[CONNECTIONS_MAX];

static struct rpc__burst *burst_of(const char *peer)
{
    uint64_t hash = account_of_address(bytes_of_string(peer));
    return &bursts[(hash >> 2) % CONNECTIONS_MAX]; /* the two lowest bits are constant */
}

struct rpc__burst *rpc__burst_begin(const char *peer)
{
    struct rpc__burst *burst = burst_of(peer);
    atomic_fetch_add_explicit(&burst->count, 1, memory_order_relaxed);
    return burst;
}

void rpc__burst_finish(struct rpc__burst *burst)
{
    if (burst != NULL) {
        atomic_fetch_sub_explicit(&burst->count, 1, memory_order_relaxed);
    }
}

bool rpc__burst_must_pause(const char *peer, uint64_t now_ns)
{
    struct rpc__burst *burst = burst_of(peer);
    uint32_t count = atomic_load_explicit(&burst->count, memory_order_relaxed);
    if (burst->paused_ns == 0) {
        burst->paused_ns = now_ns;
        burst->progress_ns = now_ns;
    } else if (count != burst->previous_count) { /* also up: gRPC is still parsing the last read */
        burst->progress_ns = now_ns;
    }
    burst->previous_count = count;
    if (count < burst->baseline || now_ns - burst->progress_ns >= STALL_NS ||
        now_ns - burst->paused_ns >= PAUSE_MAX_NS) {
        burst->baseline = count;
    }
    if (count - burst->baseline <= BURST_CALLS) {
        burst->paused_ns = 0;
    }
    return burst->paused_ns != 0;
}
