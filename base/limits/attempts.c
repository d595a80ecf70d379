/* See attempts.h. Each limit is a leaky bucket, stored as the time at which it will be empty. */
#include "base/limits/attempts.h"

#include "base/clock.h"
#include "base/min_max.h"

#include <pthread.h>

enum { BUCKET_COUNT = 1021, ACCOUNT_PER_S = 20, TOTAL_PER_S = 100 };
#define BURST_NS (3 * NS_PER_S)

#define HANDSHAKE_NS       (10 * NS_PER_MS) /* for its address; half as much for the total */
#define HANDSHAKE_BURST_NS (5 * NS_PER_S)
#define HANDSHAKE_WAIT_NS  (4 * NS_PER_S) /* well below the handshake timeout */

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static uint64_t accounts_ns[BUCKET_COUNT];
static uint64_t total_ns;
static uint64_t handshakes_ns[BUCKET_COUNT];
static uint64_t all_handshakes_ns;
static uint64_t admitted_accounts[BUCKET_COUNT];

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

uint64_t attempts_begin_handshake(uint64_t account, uint64_t now_ns)
{
    uint64_t free_ns = now_ns + HANDSHAKE_BURST_NS;
    uint64_t full_ns = free_ns + HANDSHAKE_WAIT_NS;
    pthread_mutex_lock(&mutex);
    uint64_t *own_ns = &handshakes_ns[account % BUCKET_COUNT];
    if (*own_ns + HANDSHAKE_NS <= full_ns) { /* so one address cannot fill the total */
        *own_ns = max_of(*own_ns, now_ns) + HANDSHAKE_NS;
        all_handshakes_ns = min_of(max_of(all_handshakes_ns, now_ns) + HANDSHAKE_NS / 2, full_ns);
    }
    uint64_t shared_ns =
        admitted_accounts[account % BUCKET_COUNT] == account ? 0 : all_handshakes_ns;
    uint64_t wait_ns = max_of(max_of(*own_ns, shared_ns), free_ns) - free_ns;
    pthread_mutex_unlock(&mutex);
    return wait_ns;
}

void attempts_refund_handshake(uint64_t account)
{
    pthread_mutex_lock(&mutex);
    uint64_t *own_ns = &handshakes_ns[account % BUCKET_COUNT];
    admitted_accounts[account % BUCKET_COUNT] = account;
    *own_ns -= min_of(*own_ns, HANDSHAKE_NS);
    all_handshakes_ns -= min_of(all_handshakes_ns, HANDSHAKE_NS / 2);
    pthread_mutex_unlock(&mutex);
}
