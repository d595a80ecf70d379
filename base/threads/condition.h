/* Condition variables whose timeouts use the monotonic clock. */
#ifndef BASE_THREADS_CONDITION_H
#define BASE_THREADS_CONDITION_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

void condition_init(pthread_cond_t *condition);
/* Returns false if `deadline_ns` of the monotonic clock has passed; UINT64_MAX means no deadline.
 * As pthread_cond_wait, it may return true without a signal. */
bool condition_wait_until(pthread_cond_t *condition, pthread_mutex_t *mutex, uint64_t deadline_ns);
/* Waits for at most `wait_ns`. As pthread_cond_wait, it may return early. */
void condition_wait_for(pthread_cond_t *condition, pthread_mutex_t *mutex, uint64_t wait_ns);

#endif
