/* See backoff.h. */
#include "base/backoff.h"

uint64_t backoff_delay(uint64_t first, uint64_t max, uint64_t doublings)
{
    if (first == 0) {
        return 0;
    }
    return doublings < 64 && first <= max >> doublings ? first << doublings : max;
}

uint64_t backoff_jitter(struct rng *rng, uint64_t delay)
{
    return rng_between(rng, delay / 2, delay);
}
