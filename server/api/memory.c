/* See memory.h. */
#include "server/api/memory.h"

#include "base/log.h"
#include "base/metrics.h"
#include "base/min_max.h"
#include "proto/limits.h"

#include <inttypes.h>
#include <stdatomic.h>

enum { IDLE_PROCESS_BYTES = 24 << 20, CLIENT_BYTES_MIN = 64 << 20 };
enum { CHANGE_BYTES_MAX = 2 * VALUE_BYTES_MAX + (1 << 20) }; /* a watch reserves two copies */

METRIC(api_overload_count, COUNTER,
       "times that the KeyValue service reached its limit of calls or memory")

struct charge api_charge(struct budget *budget, uint64_t account)
{
    return (struct charge){.budget = budget,
                           .account =
                               account != ACCOUNT_CLUSTER ? account : account_of_user(BYTES_EMPTY)};
}

static bool count_refusal(bool fits)
{
    if (!fits) {
        metric_add(&api_overload_count, 1);
    }
    return fits;
}

bool api_charge_set(struct charge *charge, uint64_t amount)
{
    return count_refusal(charge_set(charge, amount));
}

bool api_charge_request(struct charge *charge, uint64_t amount)
{
    return count_refusal(charge_request(charge, amount));
}

static uint64_t headroom_bytes(uint64_t limit, enum api_headroom headroom)
{
    uint64_t for_calls = limit / 8;
    return headroom == API_HEADROOM_FOR_CALLS ? for_calls
                                              : max_of(limit / 3, for_calls + CHANGE_BYTES_MAX);
}

bool api_charge_stream(struct charge *charge, uint64_t bytes, enum api_headroom headroom)
{
    struct budget *budget = charge->budget;
    if (bytes > charge->amount &&
        budget_available(budget, charge->account) <
            bytes - charge->amount + headroom_bytes(budget_limit(budget), headroom) &&
        budget_heaviest(budget) == charge->account) {
        metric_add(&api_overload_count, 1);
        return false;
    }
    return api_charge_set(charge, bytes);
}

static _Atomic uint64_t process_bytes;

uint64_t api_process_memory(void)
{
    return atomic_load(&process_bytes);
}

uint64_t api_client_memory(uint64_t bytes)
{
    /* Incomplete requests may take the last third (base/rpc/limits/intake.c). */
    return max_of((bytes - min_of(bytes, IDLE_PROCESS_BYTES)) / 3 * 2, CLIENT_BYTES_MIN);
}

void api_set_process_memory(uint64_t bytes)
{
    if (atomic_exchange(&process_bytes, bytes) == bytes) {
        return;
    }
    uint64_t limit = api_client_memory(bytes);
    budget_set_limit(budget_client_memory(), limit);
    log_event(LOG_INFO, "memory.budget", "bytes=%" PRIu64 " client_bytes=%" PRIu64, bytes, limit);
}
