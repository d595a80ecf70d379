/* The flags that only the Redis gateway has. */
#ifndef REDIS_SERVER_OPTIONS_H
#define REDIS_SERVER_OPTIONS_H

#include "gateway/common/process/options.h"

struct redis_options {
    const char *key_prefix;
    bool allow_anonymous;
    uint64_t sweep_interval_ns;
    uint64_t client_bytes_max;
    uint64_t all_clients_bytes_max;
    uint64_t script_timeout_ns;
    uint64_t script_bytes_max;
};

extern const struct gateway_program redis_program;
/* Any thread; constant once loaded. */
const struct redis_options *redis_options(void);

#endif
