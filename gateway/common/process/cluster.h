/* Connects to the cluster that the gateway's flags name. */
#ifndef GATEWAY_PROCESS_CLUSTER_H
#define GATEWAY_PROCESS_CLUSTER_H

#include "client/shardkv.h"

enum { GATEWAY_OUTSTANDING_MAX = 16384, GATEWAY_OUTSTANDING_BYTES_MAX = 256 * 1024 * 1024 };

/* For checks of credentials: --timeout, but at most ten seconds. Any thread. */
uint32_t gateway_login_timeout_ms(void);
/* As skv_open. It blocks, so offload it. A NULL `token` selects the gateway's own credentials. */
int gateway_open_client(const char *token, struct skv_client **out, char why[SKV_ERROR_TEXT_BYTES]);

#endif
