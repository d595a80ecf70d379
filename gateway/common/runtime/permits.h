/* A semaphore that the fibers' accounts share as a budget. An account that holds no permit always
 * gets one, so it never waits for other accounts. */
#ifndef GATEWAY_RUNTIME_PERMITS_H
#define GATEWAY_RUNTIME_PERMITS_H

#include "base/limits/budget.h"
#include "gateway/common/runtime/fiber.h"

/* Initialize `budget` with the number of permits, and zero the rest. */
struct permits {
    struct budget budget;
    ARRAY(struct permit_holder *) holders;
};

/* Suspends. An account's fibers are served in order. */
void permits_acquire(struct permits *permits);
/* Call it in the same fiber. The waiting account with the fewest permits is served next. */
void permits_release(struct permits *permits);
/* Starts a fiber once the account has a permit, which is released when `run` returns. */
void permits_start(struct permits *permits, uint64_t account, fiber_fn run, void *context);

#endif
