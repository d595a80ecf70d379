/* Runs jobs that read the disk, or take long for another reason, so that they do not block an RPC thread.
 * Accounts (base/limits/budget.h) get equal shares of the time. An account's jobs start in order; a long one
 * runs a slice and is queued again. A worker uses one thread at a time, unless it is a pool.
 *
 * It borrows its threads as routine.h describes: an idle worker has none, and its jobs run in the
 * scope in which it was created. */
#ifndef BASE_WORKER_H
#define BASE_WORKER_H

#include "base/error.h"
#include <stdbool.h>
#include <stdint.h>

struct worker;

enum { WORKER_JOBS_MAX = 1024, WORKER_RESTS_TIMES = 2 };

/* A job ends with true, or returns false to be run again after the others. It owns `context`.
 * `stopping`: the worker is being destroyed: the job must end now, with an answer that says so. */
typedef bool (*worker_job_fn)(void *context, bool stopping);

int worker_create(struct worker **out) MUST_USE; /* gives */
/* For slices that may be slow. An account runs on at most `account_threads` at once, which must leave some
 * for the others. The slices of one job never overlap, but may change threads. gives *out */
struct worker_pool_size {
    uint32_t threads;
    uint32_t account_threads;
};
int worker_create_pool(struct worker_pool_size size, struct worker **out) MUST_USE;
/* One whose jobs nobody waits for: see thread_give_way. After each slice of a long one it rests WORKER_RESTS_TIMES as
 * long as that took. gives *out */
int worker_create_background(struct worker **out) MUST_USE;
/* ERR_BUSY: too many jobs wait; ERR_SHUTDOWN: it is being destroyed; then `job` never runs. Any
 * thread. */
int worker_add(struct worker *worker, worker_job_fn job, void *context) MUST_USE;
/* The same for a client's job. WORKER_JOBS_MAX is a budget that the accounts share. */
int worker_add_for(struct worker *worker, uint64_t account, worker_job_fn job,
                   void *context) MUST_USE;
/* Waits: every job that was added gets to its end. */
void worker_destroy(struct worker *worker);

#endif
