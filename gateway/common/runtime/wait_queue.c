#include "gateway/common/runtime/wait_queue.h"

#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"

#include <event2/event.h>

struct queued_fiber {
    LIST_ENTRY(queued_fiber) link;
    struct fiber *fiber; /* NULL once it has been woken */
};

static void wake(struct queued_fiber *queued)
{
    if (queued->fiber != NULL) {
        fiber_wake(queued->fiber);
        queued->fiber = NULL;
    }
}

static void on_deadline(evutil_socket_t fd, short events, void *queued)
{
    (void)fd;
    (void)events;
    wake(queued);
}

bool wait_queue_wait(struct wait_queue *queue, uint64_t deadline_ms)
{
    uint64_t now_ms = loop_monotonic_ms();
    if (now_ms >= deadline_ms) {
        return false;
    }
    struct queued_fiber queued = {.fiber = fiber_current()};
    struct event *timer = evtimer_new(loop_base(), on_deadline, &queued);
    if (deadline_ms != UINT64_MAX) {
        struct timeval delay = loop_timeval(deadline_ms - now_ms);
        evtimer_add(timer, &delay);
    }
    LIST_INSERT_HEAD(&queue->fibers, &queued, link);
    fiber_suspend();
    LIST_REMOVE(&queued, link);
    event_free(timer);
    return true;
}

void wait_queue_wake_all(struct wait_queue *queue)
{
    for (struct queued_fiber *at = LIST_FIRST(&queue->fibers); at != NULL;
         at = LIST_NEXT(at, link)) {
        wake(at);
    }
}
