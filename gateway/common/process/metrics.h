/* Serves the gateway's metrics at --metrics, on a thread of its own. */
#ifndef GATEWAY_PROCESS_METRICS_H
#define GATEWAY_PROCESS_METRICS_H

#include "base/bytes.h"

/* `append` adds the metrics that have labels, and may be NULL. */
bool gateway_metrics_open(void (*append)(struct buf *out), char *why, size_t why_size);

#endif
