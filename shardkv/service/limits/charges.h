/* Empty charges (base/limits/budget.h) for the replica's handlers. */
#ifndef SHARDKV_SERVICE_LIMITS_CHARGES_H
#define SHARDKV_SERVICE_LIMITS_CHARGES_H

#include "base/limits/budget.h"

#define CLIENT_MEMORY_FULL_TEXT                                                                    \
    "the replica has no memory left for this user: send fewer requests at once, or raise --memory"

static inline struct charge charge_for_memory(uint64_t account)
{
    return (struct charge){.budget = budget_client_memory(), .account = account};
}

/* For a limit that also applies to the cluster's own servers, which share one account. */
static inline struct charge charge_for_slots(struct budget *budget, uint64_t account)
{
    return (struct charge){.budget = budget,
                           .account = account != ACCOUNT_CLUSTER ? account
                                                                 : account_of_address(BYTES_EMPTY)};
}

#endif
