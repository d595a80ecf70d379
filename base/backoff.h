/* Exponential backoff: how long to pause before a retry. These functions only compute, in any unit
 * of time. The caller counts its failures and waits in its own way (a timer, fiber_sleep_ms or
 * thread_sleep_ns), so simulated code can use them too. */
#ifndef BASE_BACKOFF_H
#define BASE_BACKOFF_H

#include "base/rng.h"

#include <stdint.h>

/* Returns `first` doubled `doublings` times, but at most `max`. No argument causes an overflow.
 * A caller that stores its last pause instead of a count calls backoff_delay(last, max, 1). */
uint64_t backoff_delay(uint64_t first, uint64_t max, uint64_t doublings);

/* Returns a random pause from `delay` / 2 to `delay`, both included, so that callers that failed
 * together do not retry together. Advances `rng` as one call of rng_between does. */
uint64_t backoff_jitter(struct rng *rng, uint64_t delay);

#endif
