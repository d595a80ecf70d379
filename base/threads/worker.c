/* A queue of jobs and one thread. */
#include "base/threads/worker.h"

#include "base/assert.h"
#include "base/bytes.h"
#include "base/clock.h"
#include "base/limits/budget.h"
#include "base/limits/fair_queue.h"
#include "base/metrics.h"
#include "base/threads/thread.h"

#include <stdlib.h>

METRIC(background_rests_count, COUNTER,
       "pauses of background work, such as checksums, in favor of client requests")

#define REST_MAX_NS (200 * NS_PER_MS) /* and so much later it ends when it is told to */

struct worker {
    pthread_t thread;
    bool gives_way;
    struct budget slots;
    struct budget own_slots; /* separate, so that clients cannot use them up */
    pthread_cond_t changed;
    pthread_mutex_t mutex; /* guards the rest */
    struct fair_queue jobs;
    bool stopping;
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

static void *worker_run(void *context)
{
    struct worker *worker = context;
    if (worker->gives_way) {
        thread_give_way();
    }
    pthread_mutex_lock(&worker->mutex);
    while (!worker->stopping || worker->jobs.count > 0) {
        struct fair_item *item = fair_queue_pop(&worker->jobs);
        if (item != NULL) {
            run_slice(worker, item->context);
        } else {
            pthread_cond_wait(&worker->changed, &worker->mutex);
        }
    }
    pthread_mutex_unlock(&worker->mutex);
    return NULL;
}

static void release(struct worker *worker)
{
    fair_queue_deinit(&worker->jobs);
    pthread_cond_destroy(&worker->changed);
    pthread_mutex_destroy(&worker->mutex);
    free(worker);
}

static int create(bool gives_way, struct worker **out)
{
    struct worker *worker = mem_calloc(1, sizeof(*worker));
    worker->gives_way = gives_way;
    worker->slots = (struct budget)BUDGET_INITIALIZER(WORKER_JOBS_MAX);
    worker->own_slots = (struct budget)BUDGET_INITIALIZER(WORKER_JOBS_MAX);
    pthread_cond_init(&worker->changed, NULL);
    pthread_mutex_init(&worker->mutex, NULL);
    int error = thread_start(&worker->thread, "kv-worker", worker_run, worker);
    if (error != 0) {
        release(worker);
        return error;
    }
    *out = worker;
    return 0;
}

int worker_create(struct worker **out)
{
    return create(false, out);
}

int worker_create_background(struct worker **out)
{
    return create(true, out);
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
        pthread_cond_signal(&worker->changed);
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
    pthread_cond_signal(&worker->changed);
    pthread_mutex_unlock(&worker->mutex);
    int failed = pthread_join(worker->thread, NULL);
    ASSERT(failed == 0);
    release(worker);
}
