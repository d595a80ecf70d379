/* See address_space.h. */
#include "gateway/common/memory/address_space.h"

#include "base/assert.h"
#include "base/limits/budget.h"
#include "base/min_max.h"

#include <pthread.h>
#include <sys/resource.h>

enum {
    THREAD_STACK_BYTES = 512 * 1024,
    FIXED_BYTES = 512 * 1024 * 1024, /* libraries, malloc's arenas and the stacks of threads */
};

void address_space_init(void)
{
#if !defined(__SANITIZE_ADDRESS__) && !defined(__SANITIZE_THREAD__) /* they need more stack */
    pthread_attr_t attributes;
    int error = pthread_attr_init(&attributes);
    error |= pthread_attr_setstacksize(&attributes, THREAD_STACK_BYTES);
    error |= pthread_setattr_default_np(&attributes);
    ASSERT(error == 0);
    pthread_attr_destroy(&attributes);
#endif
}

struct address_space address_space_read(void)
{
    struct rlimit all = {.rlim_cur = RLIM_INFINITY};
    struct rlimit data = all;
    (void)getrlimit(RLIMIT_AS, &all);
    (void)getrlimit(RLIMIT_DATA, &data);
    uint64_t limit = min_of(min_of(all.rlim_cur, data.rlim_cur), BUDGET_UNLIMITED);
    uint64_t shared = limit - min_of(limit / 4 * 3, FIXED_BYTES);
    /* A buffer is charged for the pages that it uses, and may have reserved twice as many. */
    return (struct address_space){.is_limited = limit < BUDGET_UNLIMITED,
                                  .stack_bytes = shared / 8 * 3,
                                  .client_bytes = shared / 4};
}
