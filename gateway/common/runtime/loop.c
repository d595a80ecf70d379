#include "gateway/common/runtime/loop.h"

#include "base/assert.h"
#include "base/clock.h"

#include <event2/event.h>
#include <pthread.h>
#include <sys/eventfd.h>
#include <sys/timerfd.h>

struct task_queue {
    struct loop_task *first;
    struct loop_task *last;
};

static struct event_base *base;
static struct task_queue deferred;
static bool stopping;
static int wakeup_fd;
static int alarm_fd;
static struct loop_task *alarm_task;
static uint64_t poll_count;

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* protects the following */
static struct task_queue posted;
static bool sleeping;

static void push(struct task_queue *queue, struct loop_task *task)
{
    if (task->queued) {
        return;
    }
    task->queued = true;
    task->next = NULL;
    *(queue->first == NULL ? &queue->first : &queue->last->next) = task;
    queue->last = task;
}

static struct loop_task *pop(struct task_queue *queue)
{
    struct loop_task *task = queue->first;
    if (task != NULL) {
        queue->first = task->next;
        task->queued = false;
    }
    return task;
}

/* The event is edge-triggered, so the counter never has to be read. */
static void on_wakeup(evutil_socket_t fd, short events, void *context)
{
    (void)fd;
    (void)events;
    (void)context;
}

static void on_alarm(evutil_socket_t fd, short events, void *context)
{
    on_wakeup(fd, events, context);
    loop_defer(alarm_task);
}

void loop_set_alarm(struct loop_task *task, uint64_t delay_ns)
{
    ASSERT(delay_ns > 0);
    alarm_task = task;
    const struct itimerspec delay = {
        .it_value = {(time_t)(delay_ns / NS_PER_S), (long)(delay_ns % NS_PER_S)}};
    int error = timerfd_settime(alarm_fd, 0, &delay, NULL);
    ASSERT(error == 0);
}

void loop_init(void)
{
    struct event_config *config = event_config_new();
    ASSERT(config != NULL);
    event_config_require_features(config, EV_FEATURE_ET);
    event_config_set_flag(config, EVENT_BASE_FLAG_NOLOCK | EVENT_BASE_FLAG_IGNORE_ENV);
    base = event_base_new_with_config(config);
    event_config_free(config);
    ASSERT(base != NULL);
    wakeup_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    ASSERT(wakeup_fd >= 0);
    event_add(event_new(base, wakeup_fd, EV_READ | EV_PERSIST | EV_ET, on_wakeup, NULL), NULL);
    alarm_fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
    ASSERT(alarm_fd >= 0);
    event_add(event_new(base, alarm_fd, EV_READ | EV_PERSIST | EV_ET, on_alarm, NULL), NULL);
}

struct event_base *loop_base(void)
{
    return base;
}

/* Tasks that are posted meanwhile wait for the next iteration, so they cannot starve the sockets. */
static void run_posted(void)
{
    pthread_mutex_lock(&mutex);
    sleeping = false;
    struct task_queue ready = posted;
    posted.first = NULL;
    for (struct loop_task *task = pop(&ready); task != NULL; task = pop(&ready)) {
        pthread_mutex_unlock(&mutex);
        task->run(task->context);
        pthread_mutex_lock(&mutex);
    }
    pthread_mutex_unlock(&mutex);
}

void loop_run(void)
{
    for (;;) {
        run_posted();
        for (struct loop_task *task = pop(&deferred); task != NULL; task = pop(&deferred)) {
            task->run(task->context);
        }
        if (stopping) {
            stopping = false;
            return;
        }
        pthread_mutex_lock(&mutex);
        bool idle = posted.first == NULL;
        sleeping = idle;
        pthread_mutex_unlock(&mutex);
        event_base_loop(base, idle ? EVLOOP_ONCE : EVLOOP_ONCE | EVLOOP_NONBLOCK);
        poll_count++;
    }
}

uint64_t loop_poll_count(void)
{
    return poll_count;
}

bool loop_has_deferred(void)
{
    return deferred.first != NULL;
}

void loop_stop(void)
{
    stopping = true;
}

void loop_defer(struct loop_task *task)
{
    push(&deferred, task);
}

void loop_post(struct loop_task *task)
{
    pthread_mutex_lock(&mutex);
    push(&posted, task);
    bool must_wake = sleeping;
    sleeping = false;
    pthread_mutex_unlock(&mutex);
    if (must_wake) {
        (void)eventfd_write(wakeup_fd, 1);
    }
}

uint64_t loop_monotonic_ms(void)
{
    return clock_now_ns(clock_system()) / NS_PER_MS;
}

int64_t loop_unix_ms(void)
{
    return (int64_t)(clock_wall_ns(clock_system()) / NS_PER_MS);
}
