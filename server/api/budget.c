/* See budget.h. */
#include "server/api/budget.h"

#include "base/metrics.h"

METRIC(api_overload_count, COUNTER,
       "times that the KeyValue service reached its limit of calls or memory")

bool api_budget_reserve(struct api_budget *budget, size_t calls, size_t bytes)
{
    size_t calls_after = atomic_fetch_add(&budget->calls, calls) + calls;
    size_t bytes_after = atomic_fetch_add(&budget->bytes, bytes) + bytes;
    if ((calls == 0 || calls_after <= API_CALLS_MAX) && bytes_after <= API_BYTES_MAX) {
        return true;
    }
    api_budget_release(budget, calls, bytes);
    metric_add(&api_overload_count, 1);
    return false;
}

void api_budget_release(struct api_budget *budget, size_t calls, size_t bytes)
{
    atomic_fetch_sub(&budget->bytes, bytes);
    atomic_fetch_sub(&budget->calls, calls);
}
