/* How the gateway uses budget_client_memory(). It adds two rules to the budget's own:
 *
 * - A user at its limit can still run small commands, such as those that free its memory.
 * - A user that holds much less than the heaviest one takes memory back from that one's clients. */
#ifndef GATEWAY_MEMORY_ACCOUNTING_H
#define GATEWAY_MEMORY_ACCOUNTING_H

#include "base/limits/budget.h"

/* Disconnects the account's largest client, and returns its size. 0: all of them are small. */
typedef size_t (*accounting_evict_fn)(uint64_t account);

/* Divides the process's budget. If that is 0, clients get `fallback_bytes`. */
void accounting_init(uint64_t process_bytes, uint64_t fallback_bytes, accounting_evict_fn evict);
/* Call it about once a second. It keeps the clients' memory within the address space. */
void accounting_tick(void);
/* The size of a cache that all users share: `usual_bytes`, or less in a small budget. */
size_t accounting_cache_bytes(size_t usual_bytes);

/* As charge_set, with the rules above. It neither suspends nor frees a connection. */
bool accounting_set(struct charge *charge, uint64_t amount) MUST_USE;
/* The same for a connection's buffers. They are refused last, because that disconnects a client. */
bool accounting_set_buffers(struct charge *charge, uint64_t amount) MUST_USE;
/* Whether the account should stop reading ahead. */
bool accounting_is_tight(uint64_t account);
/* How many charges it has refused. */
uint64_t accounting_refusals(void);

#endif
