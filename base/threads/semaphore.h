/* Waiting for a semaphore, with a timeout on the monotonic clock. Unlike a condition variable, a
 * semaphore can be posted by a signal handler. */
#ifndef BASE_THREADS_SEMAPHORE_H
#define BASE_THREADS_SEMAPHORE_H

#include <semaphore.h>
#include <stdbool.h>
#include <stdint.h>

/* Decrements the semaphore, or returns false after `wait_ns`. A signal does not end the wait. */
bool semaphore_wait_for(sem_t *semaphore, uint64_t wait_ns);

#endif
