#include "base/threads/semaphore.h"

#include "base/clock.h"

#include <errno.h>
#include <time.h>

/* The thread sanitizer does not know that sem_clockwait synchronizes. */
#define ANNOTATE_ACQUIRE(address) ((void)0)
#ifdef __has_feature
#if __has_feature(thread_sanitizer)
#include <sanitizer/tsan_interface.h>
#undef ANNOTATE_ACQUIRE
#define ANNOTATE_ACQUIRE(address) __tsan_acquire(address)
#endif
#endif

bool semaphore_wait_for(sem_t *semaphore, uint64_t wait_ns)
{
    uint64_t until_ns = clock_now_ns(clock_system()) + wait_ns;
    const struct timespec until = {.tv_sec = (time_t)(until_ns / NS_PER_S),
                                   .tv_nsec = (long)(until_ns % NS_PER_S)};
    while (sem_clockwait(semaphore, CLOCK_MONOTONIC, &until) != 0) {
        if (errno != EINTR) {
            return false;
        }
    }
    ANNOTATE_ACQUIRE(semaphore);
    return true;
}
