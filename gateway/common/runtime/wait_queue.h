/* A condition variable for fibers. A zeroed queue is empty. */
#ifndef GATEWAY_RUNTIME_WAIT_QUEUE_H
#define GATEWAY_RUNTIME_WAIT_QUEUE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

struct wait_queue {
    LIST_HEAD(, queued_fiber) fibers;
};

/* Suspends until a wake-up or about the deadline (loop_monotonic_ms; UINT64_MAX: none), so call it
 * in a loop. False, without suspending: the deadline has passed. */
bool wait_queue_wait(struct wait_queue *queue, uint64_t deadline_ms);
void wait_queue_wake_all(struct wait_queue *queue);

#endif
