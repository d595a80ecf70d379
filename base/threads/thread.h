/* Starting a thread. */
#ifndef BASE_THREAD_H
#define BASE_THREAD_H

#include "base/error.h"
#include <pthread.h>
#include <stdint.h>

/* The thread takes no signals: those are for whoever waits for them in the program's main part.
 * `name`: what tools show, at most 15 characters. ERR_BUSY: the system has no room for another. */
int thread_start(pthread_t *thread, const char *name, void *(*run)(void *context),
                 void *context) MUST_USE;

/* The same, for a thread that serves the whole process: it does not inherit the caller's scope. */
int thread_start_shared(pthread_t *thread, const char *name, void *(*run)(void *context),
                        void *context) MUST_USE;

/* Calls `run` on a new thread without a scope, and waits for it. After `wait_ns` it returns, and the
 * thread continues. If the system refuses a thread, the caller runs the function itself. */
void thread_run_then_detach(const char *name, void *(*run)(void *context), void *context,
                            uint64_t wait_ns);

/* For threads whose work may wait for those that answer clients: from now on the calling one gets a tenth of a
 * processor that others want, too. It cannot be taken back. Without the right to, nothing changes. */
void thread_give_way(void);

/* A thread that wakes up takes the core from the calling one at once, not some milliseconds later; its share of the
 * core stays. Part of thread_give_way. Before Linux 6.12 nothing changes. */
void thread_let_others_in(void);

/* Sleeps for `duration_ns`. A signal handler ends the sleep early, so that the caller can check for a stop request. */
void thread_sleep_ns(uint64_t duration_ns);

/* The calling thread sleeps for `wanted_ns`, or for `max_ns` if that is less. A machine whose cores or
 * disks are busy makes everybody wait, however low the priority of some is. */
void thread_rest(uint64_t wanted_ns, uint64_t max_ns);

#endif
