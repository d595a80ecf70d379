/* Bounds the unary calls that a server forwards at a time, and the memory that they hold. Any
 * thread. A zeroed struct is an unused budget. */
#ifndef API_BUDGET_H
#define API_BUDGET_H

#include "base/error.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>

enum {
    /* Below the RPC server's own limit, so that calls that wait for an unavailable shard cannot
     * lock out health checks, migrations and administrators. */
    API_CALLS_MAX = 3072,
    API_BYTES_MAX = 128 * 1024 * 1024,
};

struct api_budget {
    atomic_size_t calls;
    atomic_size_t bytes;
};

/* False: a limit would be exceeded, and nothing was reserved. */
bool api_budget_reserve(struct api_budget *budget, size_t calls, size_t bytes) MUST_USE;
void api_budget_release(struct api_budget *budget, size_t calls, size_t bytes);

#endif
