/* Lua scripts. A script runs in the gateway, inside the transaction of its EVAL command. */
#ifndef REDIS_SCRIPT_SCRIPT_H
#define REDIS_SCRIPT_SCRIPT_H

#include <stdint.h>

/* Sets the limits of one script. Call it at startup. */
void script_configure(uint64_t timeout_ms, uint64_t memory_bytes);

/* The number of scripts in this gateway's memory. */
uint64_t script_cached_count(void);

#endif
