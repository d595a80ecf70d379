/* How the KeyValue service charges its callers to budget_client_memory(). Any thread. */
#ifndef API_MEMORY_H
#define API_MEMORY_H

#include "base/limits/budget.h"

#define API_MEMORY_TEXT                                                                            \
    "the server's memory budget for this user is exhausted; read or close open streams, send "     \
    "fewer calls at a time, or raise --memory"

/* An empty charge. The cluster does not call this service, so a server's certificate has limits too. */
struct charge api_charge(struct budget *budget, uint64_t account);
/* As charge_set and charge_request, and they count a refusal in the metrics. */
bool api_charge_set(struct charge *charge, uint64_t amount) MUST_USE;
bool api_charge_request(struct charge *charge, uint64_t amount) MUST_USE;

/* Streams hold memory for long, so the heaviest account must leave a part of the budget available. */
enum api_headroom {
    API_HEADROOM_FOR_CALLS,
    API_HEADROOM_FOR_CHANGES, /* so that idle watches cannot block their own changes */
};
bool api_charge_stream(struct charge *charge, uint64_t bytes, enum api_headroom headroom) MUST_USE;

/* For a process without a store: derives the clients' limit from the process's budget, and logs it. */
void api_set_process_memory(uint64_t bytes);
uint64_t api_client_memory(uint64_t bytes); /* that limit */
uint64_t api_process_memory(void);

#endif
