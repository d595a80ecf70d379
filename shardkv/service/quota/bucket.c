/* See bucket.h. */
#include "shardkv/service/quota/bucket.h"

#include "base/assert.h"

enum { STEP_MS = 10 }; /* longer waits end together, so that who comes back makes few messages */

void bucket_set_rate(struct bucket *bucket, double operations_per_s)
{
    double slowest = (double)NS_PER_S / (double)BUCKET_SLOWEST_NS;
    double rate = operations_per_s > slowest ? operations_per_s : slowest;
    double cost_ns = (double)NS_PER_S / rate;
    bucket->cost_ns = cost_ns < 1 ? 1 : (uint64_t)(cost_ns + 0.5);
}

/* From when on tokens count, older ones having run over. */
static uint64_t spent_at(const struct bucket *bucket, uint64_t now_ns)
{
    uint64_t burst_ns = bucket->cost_ns > BUCKET_BURST_NS ? bucket->cost_ns : BUCKET_BURST_NS;
    uint64_t oldest_ns = now_ns > burst_ns ? now_ns - burst_ns : 0;
    return bucket->spent_ns > oldest_ns ? bucket->spent_ns : oldest_ns;
}

static double debt_at(const struct bucket *bucket, uint64_t now_ns)
{
    if (bucket->debt <= 0) {
        return 0;
    }
    double repaid = (double)(spent_at(bucket, now_ns) - bucket->spent_ns) / (double)bucket->cost_ns;
    return bucket->debt > repaid ? bucket->debt - repaid : 0;
}

bool bucket_has_token(const struct bucket *bucket, uint64_t now_ns)
{
    return bucket->cost_ns == 0 || spent_at(bucket, now_ns) + bucket->cost_ns <= now_ns;
}

void bucket_take(struct bucket *bucket, uint64_t now_ns)
{
    ASSERT(bucket_has_token(bucket, now_ns));
    bucket->debt = debt_at(bucket, now_ns);
    bucket->spent_ns = spent_at(bucket, now_ns) + bucket->cost_ns;
}

void bucket_borrow(struct bucket *bucket, uint32_t count, uint64_t now_ns)
{
    uint64_t spent_ns = spent_at(bucket, now_ns) + count * bucket->cost_ns;
    bucket->debt = debt_at(bucket, now_ns);
    bucket->spent_ns = spent_ns < now_ns + BUCKET_BURST_NS ? spent_ns : now_ns + BUCKET_BURST_NS;
}

void bucket_charge(struct bucket *bucket, uint32_t count, uint64_t now_ns)
{
    uint64_t due_ns = spent_at(bucket, now_ns) + count * bucket->cost_ns;
    bucket_borrow(bucket, count, now_ns);
    if (bucket->cost_ns > 0) {
        bucket->debt += (double)(due_ns - bucket->spent_ns) / (double)bucket->cost_ns;
    }
}

bool bucket_may_charge(const struct bucket *bucket, uint32_t count, uint64_t now_ns)
{
    return count * bucket->cost_ns <= BUCKET_BURST_NS || debt_at(bucket, now_ns) <= 0;
}

uint32_t bucket_wait_ms(struct bucket *bucket, uint64_t now_ns)
{
    uint64_t next_ns = spent_at(bucket, now_ns) + bucket->cost_ns;
    next_ns = next_ns > now_ns ? next_ns : now_ns;
    uint64_t turn_ns = bucket->told_ns + bucket->cost_ns;
    turn_ns = turn_ns > next_ns ? turn_ns : next_ns;
    if (turn_ns > now_ns + BUCKET_WAIT_MS_MAX * NS_PER_MS) {
        turn_ns = now_ns + BUCKET_WAIT_MS_MAX * NS_PER_MS;
    }
    bucket->told_ns = turn_ns;
    uint64_t wait_ms = (turn_ns - now_ns + NS_PER_MS - 1) / NS_PER_MS;
    if (wait_ms > STEP_MS) {
        wait_ms = (wait_ms + STEP_MS - 1) / STEP_MS * STEP_MS;
    }
    return wait_ms > 0 ? (uint32_t)wait_ms : 1;
}
