/* Serves the gateway's metrics at --metrics, on a thread of its own. */
#ifndef REDIS_SERVER_METRICS_H
#define REDIS_SERVER_METRICS_H

#include "base/bytes.h"

bool gateway_metrics_open(char *why, size_t why_size);
/* Publishes the event loop's counters, which are not atomic, to that thread. */
void gateway_metrics_update(void);

#endif
