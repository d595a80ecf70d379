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
/* Whether the controllers' version is unknown because the last attempt did not reach them. */
bool cluster_is_unreached(void);
/* The controllers' enum node_level, which they report with their time. 0 until then. */
uint32_t cluster_feature_level(void);
/* Suspends for up to a second, or 15 at startup. Call it before the first command, and then every
 * few seconds. */
void cluster_time_synchronize(struct skv_client *client);

#endif
