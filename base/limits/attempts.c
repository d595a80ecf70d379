/* See attempts.h. Each limit is a leaky bucket, stored as the time at which it will be empty. */
#include "base/limits/attempts.h"

#include "base/clock.h"
#include "base/min_max.h"

#include <pthread.h>

enum { BUCKET_COUNT = 1021, ACCOUNT_PER_S = 20, TOTAL_PER_S = 100 };
#define BURST_NS (3 * NS_PER_S)

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static uint64_t accounts_ns[BUCKET_COUNT];
static uint64_t total_ns;

bool attempts_allow(uint64_t account, uint32_t weight, uint64_t now_ns)
{
    pthread_mutex_lock(&mutex);
    uint64_t *own_ns = &accounts_ns[account % BUCKET_COUNT];
    bool is_quiet = *own_ns + BURST_NS <= now_ns;
    bool is_allowed =
        *own_ns < now_ns + BURST_NS && total_ns < now_ns + (is_quiet ? 2 * BURST_NS : BURST_NS);
    *own_ns = max_of(*own_ns, now_ns);
    if (is_allowed) {
        *own_ns += weight * NS_PER_S / ACCOUNT_PER_S;
        total_ns = max_of(total_ns, now_ns) + weight * NS_PER_S / TOTAL_PER_S;
    }
    pthread_mutex_unlock(&mutex);
    return is_allowed;
}
