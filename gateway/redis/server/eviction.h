/* Charges connections to their users, and disconnects clients that exceed a memory limit. */
#ifndef REDIS_SERVER_EVICTION_H
#define REDIS_SERVER_EVICTION_H

#include "gateway/redis/server/connection.h"

/* What the connection holds apart from its session, once its buffers have grown by `more` bytes. */
size_t eviction_cost_of(const struct redis_connection *connection, size_t more);
/* Charges that, at the expense of the user's largest clients. False: this one is closed. */
bool eviction_charge(struct redis_connection *connection, size_t more);
/* Applies --client-memory and --total-client-memory after the buffers have grown. */
void eviction_enforce_limits(struct redis_connection *connection);
void eviction_disconnect(struct redis_connection *connection, const char *limit);
/* An accounting_evict_fn. */
size_t eviction_reclaim(uint64_t account);
uint64_t eviction_count(void);

#endif
