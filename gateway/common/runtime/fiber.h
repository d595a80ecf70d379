/* Cooperative threads on the event loop. They let commands and scripts wait for the cluster in
 * ordinary sequential code. A function marked "Suspends" must be called in a fiber, and other fibers
 * and event handlers run before it returns.
 *
 * Each fiber has an account (base/limits/budget.h), and accounts get equal shares of the thread. */
#ifndef GATEWAY_RUNTIME_FIBER_H
#define GATEWAY_RUNTIME_FIBER_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Address space; only used pages take memory. */
#ifdef __SANITIZE_ADDRESS__
enum { FIBER_STACK_BYTES = 4 * 1024 * 1024 };
#else
enum { FIBER_STACK_BYTES = 1024 * 1024 };
#endif

struct fiber;
typedef void (*fiber_fn)(void *context);

/* The fiber starts as a deferred task, never inside this call. It waits if no stack is left. */
void fiber_start(fiber_fn run, void *context);
/* The same for a client's work. */
void fiber_start_for(uint64_t account, fiber_fn run, void *context);
/* The same for work of which clients can cause any amount. Accounts share a part of the stacks for it,
 * so it must not wait for a request that has not started. */
void fiber_start_request(uint64_t account, fiber_fn run, void *context);
/* Lowers the number of requests that run at once. */
void fiber_limit_requests(size_t count);
uint64_t fiber_account(void);
struct fiber *fiber_current(void); /* NULL outside a fiber */

/* ---- stacks ---- */

/* How much of the current fiber's stack is in use. */
size_t fiber_stack_depth(void);
/* Returns the pages that deeper calls of the current fiber have used to the system. */
void fiber_shrink_stack(void);
/* Returns the stack memory of finished fibers to the system. */
void fiber_trim_stacks(void);
/* With the address sanitizer, ends the process if it has leaked memory. What a suspended fiber holds is
 * no leak. Call it before _exit(), which skips that check. */
void fiber_check_leaks(void);
/* Call it about once a second. It adapts to the address space, and starts waiting fibers. */
void fiber_tick(void);

/* ---- waiting ---- */

/* Suspends until fiber_wake. */
void fiber_suspend(void);
/* Any thread. Call it exactly once for each fiber_suspend; it may come before that call. */
void fiber_wake(struct fiber *fiber);
/* Suspends. With 0, it only lets the loop poll once. */
void fiber_sleep_ms(uint64_t duration_ms);
/* Suspends while a pool thread runs a blocking function, which must not use the gateway's state. */
void fiber_offload(fiber_fn run, void *context);

/* ---- long computations ---- */

/* If the fiber has used up its time slice, suspends and then runs its guard. It reads the clock.
 * Outside a fiber, it does nothing. */
void fiber_yield_if_due(void);
/* For tight loops: calls fiber_yield_if_due once enough work has accumulated. The unit is about a
 * nanosecond: a byte, or FIBER_ITEM_WORK for an element of a collection. */
void fiber_work(size_t amount);
enum { FIBER_ITEM_WORK = 128 };
/* A memset that yields. */
void fiber_fill(void *memory, int byte, size_t size);

/* Suspends, and returns on a pool thread, for steps that are too long for the loop. Until
 * fiber_attach, the fiber must not use the gateway's state, and may suspend only by yielding. An
 * account's detached fibers take turns, so they use one core. */
void fiber_detach(void);
/* Returns to the loop, and runs the guard. False: the fiber was not detached, and nothing happened. */
bool fiber_attach(void);

/* Cancels a computation by aborting its transaction (storage/tx.h). A zeroed guard does nothing. */
struct fiber_guard {
    fiber_fn check;
    void *context;
};
/* Returns the previous one. Outside a fiber, it does nothing. */
struct fiber_guard fiber_swap_guard(struct fiber_guard guard);

/* Only differences are meaningful. `used_ns` can decrease at a yield, which refunds the time in which
 * the kernel ran other threads. */
struct fiber_times {
    int64_t used_ns;
    int64_t waited_ns; /* suspended, except by a yield or fiber_detach */
};
struct fiber_times fiber_times(void);

#endif
