/* The thread pool behind fiber_offload. It grows on demand, because its jobs wait for the network. */
#include "gateway/common/runtime/fiber.h"

#include "base/assert.h"
#include "base/threads/thread.h"
#include "gateway/common/runtime/permits.h"

#include <sys/queue.h>

enum { ACCOUNT_THREADS_MAX = 128 };

struct offloaded {
    STAILQ_ENTRY(offloaded) link;
    fiber_fn run;
    void *context;
    struct fiber *fiber;
};

static struct permits threads = {.budget = BUDGET_INITIALIZER(ACCOUNT_THREADS_MAX)};
static unsigned thread_count;
static unsigned unfinished_count;

static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER; /* protects the following */
static pthread_cond_t has_jobs = PTHREAD_COND_INITIALIZER;
static STAILQ_HEAD(, offloaded) jobs = STAILQ_HEAD_INITIALIZER(jobs);

static void *run_jobs(void *context)
{
    for (;;) {
        pthread_mutex_lock(&mutex);
        while (STAILQ_EMPTY(&jobs)) {
            pthread_cond_wait(&has_jobs, &mutex);
        }
        struct offloaded *job = STAILQ_FIRST(&jobs);
        STAILQ_REMOVE_HEAD(&jobs, link);
        pthread_mutex_unlock(&mutex);
        job->run(job->context);
        fiber_wake(job->fiber);
    }
    return context;
}

void fiber_offload(fiber_fn run, void *context)
{
    struct offloaded job = {.run = run, .context = context, .fiber = fiber_current()};
    pthread_t thread;
    permits_acquire(&threads);
    unfinished_count++;
    if (unfinished_count > thread_count && thread_start(&thread, "offload", run_jobs, NULL) == 0) {
        pthread_detach(thread);
        thread_count++;
    }
    ASSERT(thread_count > 0);
    pthread_mutex_lock(&mutex);
    STAILQ_INSERT_TAIL(&jobs, &job, link);
    pthread_mutex_unlock(&mutex);
    pthread_cond_signal(&has_jobs);
    fiber_suspend();
    unfinished_count--;
    permits_release(&threads);
}
