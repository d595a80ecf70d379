/* See thread.h. A new thread inherits the mask and the scope of the one that starts it. */
#include "base/threads/thread.h"

#include "base/bytes.h"
#include "base/clock.h"
#include "base/threads/scope.h"

#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Above the process's own, which may be -10: with a hundredth of a core a thread would hold its locks for long. */
#define NICENESS     10
#define LONG_TURN_NS (4 * 1000 * 1000)

struct start {
    void *(*run)(void *context);
    void *context;
    struct scope *scope;
};

static void *run_in_scope(void *argument)
{
    const struct start start = *(struct start *)argument;
    free(argument);
    (void)scope_enter(start.scope);
    return start.run(start.context);
}

int thread_start(pthread_t *thread, const char *name, void *(*run)(void *context), void *context)
{
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    struct start *start = mem_alloc(sizeof(*start));
    *start = (struct start){run, context, scope_current()};
    int failed = pthread_create(thread, NULL, run_in_scope, start);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (failed != 0) {
        free(start);
        return ERR_BUSY;
    }
    pthread_setname_np(*thread, name);
    return 0;
}

int thread_start_shared(pthread_t *thread, const char *name, void *(*run)(void *context),
                        void *context)
{
    struct scope *scope = scope_enter(NULL);
    int error = thread_start(thread, name, run, context);
    (void)scope_enter(scope);
    return error;
}

void thread_run_then_detach(const char *name, void *(*run)(void *context), void *context,
                            uint64_t wait_ns)
{
    pthread_t thread;
    if (thread_start_shared(&thread, name, run, context) != 0) {
        (void)run(context);
        return;
    }
    struct timespec now;
    (void)clock_gettime(CLOCK_REALTIME, &now); /* the clock of pthread_timedjoin_np */
    uint64_t offset_ns = (uint64_t)now.tv_nsec + wait_ns;
    const struct timespec deadline = {now.tv_sec + (time_t)(offset_ns / NS_PER_S),
                                      (long)(offset_ns % NS_PER_S)};
    if (pthread_timedjoin_np(thread, NULL, &deadline) != 0) {
        (void)pthread_detach(thread);
    }
}

void thread_give_way(void)
{
    id_t thread = (id_t)syscall(SYS_gettid);
    (void)setpriority(PRIO_PROCESS, thread, getpriority(PRIO_PROCESS, thread) + NICENESS);
    thread_let_others_in();
}

/* The scheduler lets who asks for shorter turns go before who asks for longer ones. */
void thread_let_others_in(void)
{
    struct { /* sched_attr, which the C library of Debian 12 lacks */
        uint32_t size, policy;
        uint64_t flags;
        int32_t nice;
        uint32_t priority;
        uint64_t runtime_ns, deadline_ns, period_ns;
    } attributes = {0};
    if (syscall(SYS_sched_getattr, 0, &attributes, sizeof(attributes), 0) == 0 &&
        attributes.policy == SCHED_OTHER) {
        attributes.runtime_ns = LONG_TURN_NS;
        (void)syscall(SYS_sched_setattr, 0, &attributes, 0);
    }
}

void thread_sleep_ns(uint64_t duration_ns)
{
    const struct timespec span = {(time_t)(duration_ns / NS_PER_S), (long)(duration_ns % NS_PER_S)};
    if (duration_ns > 0) {
        (void)nanosleep(&span, NULL);
    }
}

void thread_rest(uint64_t wanted_ns, uint64_t max_ns)
{
    thread_sleep_ns(wanted_ns < max_ns ? wanted_ns : max_ns);
}
