/* See reclaim_policy.h. A pass may rewrite the whole store. The thresholds bound what it writes for
 * each byte that it frees, and the pauses bound its share of the time. Under load RocksDB's own
 * compactions do most of the work. A replica is quiet at up to 20 log entries per second. */
#include "shardkv/service/space/reclaim_policy.h"

#include "base/backoff.h"

enum {
    GARBAGE_BYTES_MIN = 4 * 1024 * 1024,
    QUIET_SHARE = 10, /* of the store */
    BUSY_SHARE = 4,
    URGENT_RESERVE_SHARE = 8,
    URGENT_PAUSE_MS = 1000,
    QUIET_PAUSE_MS = 20 * 1000,
    BUSY_PAUSE_MS = 120 * 1000,
    BUSY_PAUSE_PASSES = 10,
    BACKOFF_DOUBLINGS_MAX = 4,
};

static uint64_t larger(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

bool reclaim_is_urgent(const struct store_space *space)
{
    return space->free_bytes < 2 * space->reserve_bytes;
}

uint64_t reclaim_threshold_bytes(const struct reclaim_state *state)
{
    uint64_t bytes = larger(GARBAGE_BYTES_MIN,
                            state->space.file_bytes / (state->is_quiet ? QUIET_SHARE : BUSY_SHARE));
    uint64_t urgent_bytes = state->space.reserve_bytes / URGENT_RESERVE_SHARE + 1;
    return reclaim_is_urgent(&state->space) && urgent_bytes < bytes ? urgent_bytes : bytes;
}

/* No quota covers stale expiry index entries, and their tombstones are as large as they are. */
static bool is_bloated(const struct reclaim_state *state)
{
    return state->stale_bytes >= larger(GARBAGE_BYTES_MIN, state->space.file_bytes / BUSY_SHARE);
}

static uint64_t pause_ms(const struct reclaim_state *state)
{
    if (reclaim_is_urgent(&state->space) || state->space.backlogged || is_bloated(state)) {
        uint64_t first_ms = larger(URGENT_PAUSE_MS, state->last_pass_ms);
        return backoff_delay(first_ms, first_ms << BACKOFF_DOUBLINGS_MAX, state->failures);
    }
    return state->is_quiet && state->failures == 0
               ? larger(QUIET_PAUSE_MS, state->last_pass_ms)
               : larger(BUSY_PAUSE_MS, state->last_pass_ms * BUSY_PAUSE_PASSES);
}

bool reclaim_is_due(const struct reclaim_state *state)
{
    return state->rested_ms >= pause_ms(state) &&
           (state->space.backlogged || is_bloated(state) ||
            state->space.garbage_bytes >= reclaim_threshold_bytes(state));
}
