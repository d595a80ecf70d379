#include "base/threads/condition.h"

#include "base/assert.h"
#include "base/clock.h"

#include <errno.h>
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

bool condition_wait_until(pthread_cond_t *condition, pthread_mutex_t *mutex, uint64_t deadline_ns)
{
    const struct timespec until = {.tv_sec = (time_t)(deadline_ns / NS_PER_S),
                                   .tv_nsec = (long)(deadline_ns % NS_PER_S)};
    int failed = deadline_ns == UINT64_MAX ? pthread_cond_wait(condition, mutex)
                                           : pthread_cond_timedwait(condition, mutex, &until);
    ASSERT(failed == 0 || failed == ETIMEDOUT);
    return failed == 0;
}

void condition_wait_for(pthread_cond_t *condition, pthread_mutex_t *mutex, uint64_t wait_ns)
{
    const uint64_t day_ns = NS_PER_S * 24 * 3600; /* a bound that cannot overflow */
    uint64_t until_ns = clock_now_ns(clock_system()) + (wait_ns < day_ns ? wait_ns : day_ns);
    (void)condition_wait_until(condition, mutex, until_ns);
}
