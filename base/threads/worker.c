/* See worker.h. Each of a worker's threads is a routine, and a job goes to the first idle one.
 * Invariant: while a thread is idle, every queued job's account is at its limit of threads. */
#include "base/threads/worker.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/limits/budget.h"
#include "base/limits/fair_queue.h"
#include "base/metrics.h"
#include "base/threads/routine.h"
#include "base/threads/thread.h"

#include <stdlib.h>

METRIC(background_rests_count, COUNTER,
       "pauses of background work, such as checksums, in favor of client requests")

#define REST_MAX_NS (200 * NS_PER_MS) /* and so much later it ends when it is told to */

struct worker_thread { /* has a real one only while it has a job */
    struct worker *worker;
    struct routine *routine;
    struct job *job; /* NULL: idle */
};

struct worker {
    bool gives_way;
    uint32_t account_threads;
    struct budget slots;
    struct budget own_slots; /* separate, so that clients cannot use them up */
    pthread_mutex_t mutex;   /* guards the rest */
    pthread_cond_t idled;    /* a thread has become idle while stopping */
    struct fair_queue jobs;
    bool stopping;
    uint32_t thread_count;
    struct worker_thread threads[];
};

struct job {
    struct fair_item item;
    struct charge slot;
    worker_job_fn run;
    void *context;
};

/* With the mutex held, which it releases while the job runs. takes `job` */
static void run_slice(struct worker *worker, struct job *job)
{
    bool stopping = worker->stopping;
    pthread_mutex_unlock(&worker->mutex);
    uint64_t begun_ns = clock_now_ns(clock_system());
    bool done = job->run(job->context, stopping);
    uint64_t took_ns = clock_now_ns(clock_system()) - begun_ns;
    if (worker->gives_way && !done && !stopping) {
        metric_add(&background_rests_count, 1);
        thread_rest(WORKER_RESTS_TIMES * took_ns, REST_MAX_NS);
    }
    pthread_mutex_lock(&worker->mutex);
    fair_queue_bill(&worker->jobs, job->item.account, took_ns);
    if (done) {
        charge_release(&job->slot);
        free(job);
    } else {
        fair_queue_push(&worker->jobs, &job->item);
    }
}

/* fair_ready_fn */
static bool is_below_limit(const void *context, uint64_t account)
{
    const struct worker *worker = context;
    uint32_t count = 0;
    for (uint32_t i = 0; i < worker->thread_count; i++) {
        const struct job *job = worker->threads[i].job;
        count += job != NULL && job->item.account == account;
    }
    return count < worker->account_threads;
}

/* With the mutex held. False: the thread is idle. */
static bool assign_job(struct worker_thread *thread)
{
    thread->job = NULL; /* its last job no longer counts */
    struct fair_item *item =
        fair_queue_pop_ready(&thread->worker->jobs, is_below_limit, thread->worker);
    thread->job = item != NULL ? item->context : NULL;
    return item != NULL;
}

/* With the mutex held. */
static void dispatch(struct worker *worker)
{
    uint32_t i = 0;
    while (i < worker->thread_count && worker->threads[i].job != NULL) {
        i++;
    }
    if (i < worker->thread_count && assign_job(&worker->threads[i])) {
        routine_wake(worker->threads[i].routine);
    }
}

/* routine_fn */
static uint64_t run_jobs(void *context)
{
    struct worker_thread *thread = context;
    struct worker *worker = thread->worker;
    pthread_mutex_lock(&worker->mutex);
    while (thread->job != NULL) {
        run_slice(worker, thread->job);
        (void)assign_job(thread);
    }
    if (worker->stopping) {
        pthread_cond_signal(&worker->idled);
    }
    pthread_mutex_unlock(&worker->mutex);
    return ROUTINE_WHEN_WOKEN;
}

static int create(struct worker_pool_size size, bool gives_way, struct worker **out)
{
    struct worker *worker =
        mem_calloc(1, sizeof(*worker) + size.threads * sizeof(*worker->threads));
    worker->gives_way = gives_way;
    worker->account_threads = size.account_threads;
    worker->slots = (struct budget)BUDGET_INITIALIZER(WORKER_JOBS_MAX);
    worker->own_slots = (struct budget)BUDGET_INITIALIZER(WORKER_JOBS_MAX);
    pthread_mutex_init(&worker->mutex, NULL);
    pthread_cond_init(&worker->idled, NULL);
    for (; worker->thread_count < size.threads; worker->thread_count++) {
        struct worker_thread *thread = &worker->threads[worker->thread_count];
        thread->worker = worker;
        const struct routine_options options = {
            .name = "kv-worker", .run = run_jobs, .context = thread, .gives_way = gives_way};
        int error = routine_create(&options, &thread->routine);
        if (error != 0) {
            worker_destroy(worker);
            return error;
        }
    }
    *out = worker;
    return 0;
}

int worker_create(struct worker **out)
{
    return create((struct worker_pool_size){1, 1}, false, out);
}

int worker_create_pool(struct worker_pool_size size, struct worker **out)
{
    ASSERT_CMP(size.account_threads, >, 0);
    ASSERT_CMP(size.account_threads, <, size.threads);
    return create(size, false, out);
}

int worker_create_background(struct worker **out)
{
    return create((struct worker_pool_size){1, 1}, true, out);
}

int worker_add(struct worker *worker, worker_job_fn run, void *context)
{
    return worker_add_for(worker, ACCOUNT_CLUSTER, run, context);
}

int worker_add_for(struct worker *worker, uint64_t account, worker_job_fn run, void *context)
{
    /* The process's own jobs are limited too. */
    uint64_t payer = account != ACCOUNT_CLUSTER ? account : account_of_address(BYTES_EMPTY);
    struct budget *slots = account != ACCOUNT_CLUSTER ? &worker->slots : &worker->own_slots;
    struct job *job = mem_alloc(sizeof(*job));
    *job = (struct job){.item = {.account = account, .context = job},
                        .slot = {.budget = slots, .account = payer},
                        .run = run,
                        .context = context};
    pthread_mutex_lock(&worker->mutex);
    int error = worker->stopping ? ERR_SHUTDOWN : charge_set(&job->slot, 1) ? 0 : ERR_BUSY;
    if (error == 0) {
        fair_queue_push(&worker->jobs, &job->item);
        dispatch(worker);
    } else {
        free(job);
    }
    pthread_mutex_unlock(&worker->mutex);
    return error;
}

void worker_destroy(struct worker *worker)
{
    if (worker == NULL) {
        return;
    }
    pthread_mutex_lock(&worker->mutex);
    worker->stopping = true;
    for (uint32_t i = 0; i < worker->thread_count; i++) {
        while (worker->threads[i].job != NULL) {
            pthread_cond_wait(&worker->idled, &worker->mutex);
        }
    }
    pthread_mutex_unlock(&worker->mutex);
    for (uint32_t i = 0; i < worker->thread_count; i++) {
        routine_destroy(worker->threads[i].routine);
    }
    ASSERT_CMP(worker->jobs.count, ==, 0);
    fair_queue_deinit(&worker->jobs);
    pthread_cond_destroy(&worker->idled);
    pthread_mutex_destroy(&worker->mutex);
    free(worker);
}
