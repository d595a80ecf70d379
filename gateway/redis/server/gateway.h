/* The life of the gateway's process: startup, signals, metrics and shutdown. */
#ifndef REDIS_SERVER_GATEWAY_H
#define REDIS_SERVER_GATEWAY_H

#include <stdint.h>

#define GATEWAY_REDIS_VERSION "7.0.15" /* the release whose behavior the gateway follows */

/* After gateway_options_load and loop_init. Returns the exit code; other threads may still run. */
int redis_gateway_run(void);
uint64_t redis_gateway_uptime_ms(void);

#endif
