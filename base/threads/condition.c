#include "base/threads/condition.h"

#include "base/assert.h"
#include "base/clock.h"

#include <time.h>

void condition_init(pthread_cond_t *condition)
{
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    int failed = pthread_cond_init(condition, &attributes);
    ASSERT(failed == 0);
    pthread_condattr_destroy(&attributes);
}

void condition_wait_for(pthread_cond_t *condition, pthread_mutex_t *mutex, uint64_t wait_ns)
{
    const uint64_t day_ns = NS_PER_S * 24 * 3600; /* a bound that cannot overflow */
    uint64_t until_ns = clock_now_ns(clock_system()) + (wait_ns < day_ns ? wait_ns : day_ns);
    const struct timespec until = {.tv_sec = (time_t)(until_ns / NS_PER_S),
                                   .tv_nsec = (long)(until_ns % NS_PER_S)};
    (void)pthread_cond_timedwait(condition, mutex, &until);
}
