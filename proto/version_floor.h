/* The version floor: where versions resume after an event that discards history.
 *
 * The versions issued in the discarded history are unknown, but they have an upper bound. A shard
 * starts at 0 or at an earlier floor and makes fewer than a million changes a second on average, so
 * its version stays below the Unix time in microseconds. That time is the floor. It stays below
 * 2^53, which JSON readers represent exactly, until the year 2200.
 *
 * No margin is added to a plausible clock. A margin would put versions ahead of the time, and a
 * second event soon after the first would then choose a floor that is too low.
 *
 * Thread: any; no state. */
#ifndef PROTO_VERSION_FLOOR_H
#define PROTO_VERSION_FLOOR_H

#include <stdbool.h>
#include <stdint.h>

/* A clock outside of this range is wrong: 2025-01-01, and some time in 2219. */
#define VERSION_CLOCK_MIN_US UINT64_C(1735689600000000)
#define VERSION_FLOOR_MAX    ((UINT64_C(1) << 53) - (UINT64_C(1) << 50))
/* With a wrong clock: how many changes of one shard the discarded history may have had. */
#define VERSION_MARGIN (UINT64_C(1) << 36)

static inline bool version_clock_is_plausible(uint64_t clock_us)
{
    return clock_us > VERSION_CLOCK_MIN_US && clock_us <= VERSION_FLOOR_MAX;
}

/* `known`: the highest version that is known to have been issued. The result is higher. */
static inline uint64_t version_floor(uint64_t known, uint64_t clock_us)
{
    if (version_clock_is_plausible(clock_us) && clock_us > known) {
        return clock_us;
    }
    return (known > VERSION_CLOCK_MIN_US ? known : VERSION_CLOCK_MIN_US) + VERSION_MARGIN;
}

#endif
