/* Charges memory to the user of a store. */
#ifndef REDIS_STORAGE_ACCOUNTING_H
#define REDIS_STORAGE_ACCOUNTING_H

#include "gateway/common/memory/accounting.h"
#include "gateway/redis/storage/store.h"

#define ERROR_NO_MEMORY                                                                            \
    "OOM the gateway has too little memory left for this user; try again, process the data in "    \
    "parts, or raise --memory"

/* An empty charge of the store's user. NULL stands for all clients that are not authenticated. */
static inline struct charge accounting_charge_of(const struct store *store)
{
    return (struct charge){.budget = budget_client_memory(),
                           .account = store != NULL ? store_account(store)
                                                    : account_of_address(BYTES_EMPTY)};
}

#endif
