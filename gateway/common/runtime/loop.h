/* The gateway's event loop. One thread runs it and all fibers, so the gateway's state needs no
 * locks. Every function in gateway/ belongs to that thread unless its comment says otherwise. */
#ifndef GATEWAY_RUNTIME_LOOP_H
#define GATEWAY_RUNTIME_LOOP_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/time.h>

struct event_base;

/* Zero it, and set `run` and `context`. It must stay valid while it is queued; `run` may free it. */
struct loop_task {
    void (*run)(void *context);
    void *context;
    struct loop_task *next;
    bool queued;
};

/* Makes the calling thread the loop's thread. */
void loop_init(void);
struct event_base *loop_base(void);
/* Returns after loop_stop, and may then be called again. */
void loop_run(void);
void loop_stop(void);

/* Runs the task outside any fiber, after the events and tasks that are ready now, and before the
 * loop polls again. Does nothing if the task is already queued. */
void loop_defer(struct loop_task *task);
/* The same from any thread. Use either loop_defer or loop_post for one task, not both. */
void loop_post(struct loop_task *task);
/* Defers the task after a positive delay. The loop has one alarm, so this replaces the previous one.
 * It is precise, whereas libevent's timers can be several milliseconds late. */
void loop_set_alarm(struct loop_task *task, uint64_t delay_ns);
bool loop_has_deferred(void);
/* How often the loop has polled the sockets. */
uint64_t loop_poll_count(void);

uint64_t loop_monotonic_ms(void);
int64_t loop_unix_ms(void);

static inline struct timeval loop_timeval(uint64_t duration_ms)
{
    return (struct timeval){(time_t)(duration_ms / 1000), (suseconds_t)(duration_ms % 1000 * 1000)};
}

#endif
