/* The Unix time by which keys expire. It follows the median of the controllers' clocks, so all gateways
 * agree on it, and one machine's wrong clock can neither expire keys early nor keep them alive.
 * Until the controllers have reported their time, it is the gateway's own. */
#ifndef REDIS_STORAGE_CLUSTER_TIME_H
#define REDIS_STORAGE_CLUSTER_TIME_H

#include "client/shardkv.h"

#include <stdbool.h>

int64_t cluster_time_us(void);
int64_t cluster_time_ms(void);

bool cluster_time_is_synchronized(void);
/* Suspends for up to a second, or 15 at startup. Call it before the first command, and then every
 * few seconds. */
void cluster_time_synchronize(struct skv_client *client);

#endif
