/* Serves the gateway's metrics at --metrics, on a thread of its own. */
#ifndef GATEWAY_PROCESS_METRICS_H
#define GATEWAY_PROCESS_METRICS_H

#include "base/bytes.h"

bool gateway_metrics_open(char *why, size_t why_size);

#endif
