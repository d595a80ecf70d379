/* A **routine** is a function that runs when it is woken, or at the time that it last returned. It
 * replaces a thread that would mostly sleep: routines borrow the threads of one pool for the whole
 * process, which starts them on demand and ends them after ROUTINE_IDLE_NS without work.
 *
 * A routine may block for as long as it needs, because the pool has no limit. Its runs never
 * overlap, but may change threads. They are in the scope in which it was created (base/threads/scope.h),
 * and their priority does not depend on the thread that woke it. If the system refuses another
 * thread, the run waits until one is available. After fork(), the child may create routines, but must
 * not use those that it has inherited. */
#ifndef BASE_THREADS_ROUTINE_H
#define BASE_THREADS_ROUTINE_H

#include "base/clock.h"
#include "base/error.h"

#include <pthread.h>

#define ROUTINE_IDLE_NS    (5 * NS_PER_S)
#define ROUTINE_WHEN_WOKEN UINT64_MAX

struct routine;

/* Returns when to run again, on the monotonic clock, or ROUTINE_WHEN_WOKEN. Routines that are due
 * together share a thread, so a timed run may start some 10 ms late. */
typedef uint64_t (*routine_fn)(void *context);

struct routine_options {
    const char *name; /* of its thread while it runs; static, at most 15 characters */
    routine_fn run;
    void *context;
    bool gives_way;        /* see thread_give_way */
    uint64_t first_run_ns; /* 0: when it is woken */
};

/* gives *out. Errors are those of thread_start; it cannot fail while another routine exists. */
int routine_create(const struct routine_options *options, struct routine **out) MUST_USE;
/* Makes a run start now, or as soon as the one in progress returns. Several calls before a run
 * starts cause one run. Any thread; it does not block, and the caller may hold any lock. */
void routine_wake(struct routine *routine);
/* Waits for a run in progress. No other starts, even if it was due or woken. The routine itself must
 * not call it. */
void routine_stop(struct routine *routine);
/* takes. Stops it first. NULL is fine. */
void routine_destroy(struct routine *routine);

/* The next multiple of `interval_ns`. Periodic work that uses it wakes the process once for all
 * replicas. */
uint64_t routine_next_tick(uint64_t now_ns, uint64_t interval_ns);

/* Where the process keeps its pool. The simulator replaces it, to give each host its own. */
struct routine_pool **routine_pool_slot(void);
extern pthread_mutex_t routine_slot_mutex;

#endif
