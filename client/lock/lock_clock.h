/* The clock of lock deadlines. It is the same in all processes of a machine. */
#ifndef CLIENT_LOCK_LOCK_CLOCK_H
#define CLIENT_LOCK_LOCK_CLOCK_H

#include "base/clock.h"

#include <time.h>

/* Timed waits do not count system suspend, so a wait for a lock's deadline reads the clock at
 * least this often. */
enum { LOCK_CLOCK_CHECK_MS = 100 };

/* Counts system suspend, during which the lock's key keeps expiring. */
static inline uint64_t lock_clock_ms(void)
{
    struct timespec now;
    (void)clock_gettime(CLOCK_BOOTTIME, &now);
    return (uint64_t)now.tv_sec * 1000 + (uint64_t)now.tv_nsec / NS_PER_MS;
}

/* The time left until `deadline_ms`, from 0 to `max_ms`. */
static inline uint32_t lock_clock_left_ms(uint64_t deadline_ms, uint32_t max_ms)
{
    uint64_t now_ms = lock_clock_ms();
    uint64_t left_ms = deadline_ms > now_ms ? deadline_ms - now_ms : 0;
    return left_ms < max_ms ? (uint32_t)left_ms : max_ms;
}

#endif
