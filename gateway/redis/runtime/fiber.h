/* Cooperative threads on the event loop. They let commands and scripts wait for the cluster in
 * ordinary sequential code. A function marked "Suspends" must be called in a fiber, and other fibers
 * and event handlers run before it returns. */
#ifndef REDIS_RUNTIME_FIBER_H
#define REDIS_RUNTIME_FIBER_H

#include <stdint.h>

enum { FIBER_STACK_BYTES = 8 * 1024 * 1024 }; /* address space; only used pages take memory */

struct fiber;
typedef void (*fiber_fn)(void *context);

/* The fiber starts as a deferred task, never inside this call. */
void fiber_start(fiber_fn run, void *context);
struct fiber *fiber_current(void); /* NULL outside a fiber */

/* Suspends until fiber_wake. */
void fiber_suspend(void);
/* Any thread. Call it exactly once for each fiber_suspend; it may come before that call. */
void fiber_wake(struct fiber *fiber);
/* Suspends. With 0, it only lets the loop poll once. */
void fiber_sleep_ms(uint64_t duration_ms);
/* Suspends while a pool thread runs a blocking function, which must not use the gateway's state. */
void fiber_offload(fiber_fn run, void *context);

#endif
