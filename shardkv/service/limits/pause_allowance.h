/* Limits the share of time for which one account's snapshots may pause writes.
 *
 * An account's long pauses may cover PAUSE_ALLOWANCE_MS of each PAUSE_PERIOD_MS. Further ones are
 * shortened to a few commits, which is enough for a client that does not stall. A pause that is too
 * short only makes the snapshot retry. Times are log times. Not thread-safe. */
#ifndef SHARDKV_SERVICE_LIMITS_PAUSE_ALLOWANCE_H
#define SHARDKV_SERVICE_LIMITS_PAUSE_ALLOWANCE_H

#include "base/containers/array.h"

#include <stdint.h>

enum { PAUSE_PERIOD_MS = 5000, PAUSE_ALLOWANCE_MS = 1000, PAUSE_SHORT_MS = 20 };

struct pause_use {
    uint64_t account;
    uint64_t used_ms;
    uint64_t until_ms; /* the end of its pauses; overlapping ones count once */
};

struct pause_allowance { /* zeroed: unused */
    uint64_t commit_ms;  /* the latency of a recent commit; the caller sets it */
    uint64_t period;
    ARRAY(struct pause_use) uses; /* in that period */
};

struct pause_request {
    uint64_t account;
    uint64_t now_ms;
    uint32_t pause_ms;
};

/* Returns how long the pause may last. */
uint32_t pause_allowance_grant(struct pause_allowance *allowance, struct pause_request request);
void pause_allowance_deinit(struct pause_allowance *allowance);

#endif
