/* The thread that runs the steps of all locks of a client. It starts with the first lock, and stops
 * when the client closes. See lock_internal.h. */
#include "client/lock/lock_internal.h"

#include "base/assert.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include "client/client_internal.h"

#include <stdlib.h>

struct lock_scheduler {
    pthread_t thread;
    atomic_uint reference_count; /* the client and its locks */

    pthread_mutex_t mutex; /* guards all below */
    pthread_cond_t changed;
    struct timers due; /* on the clock of lock_clock.h */
    bool closing;
};

void lock__schedule(struct skv_lock *lock, uint64_t at_ms)
{
    struct lock_scheduler *scheduler = lock->scheduler;
    if (lock->finished || at_ms == UINT64_MAX ||
        (lock->timer.place != 0 && lock->timer.at_ns <= at_ms * NS_PER_MS)) {
        return;
    }
    timers_set(&scheduler->due, &lock->timer, at_ms * NS_PER_MS);
    if (timers_first(&scheduler->due) == &lock->timer) {
        pthread_cond_signal(&scheduler->changed);
    }
}

void lock__wake_at(struct skv_lock *lock, uint64_t at_ms)
{
    pthread_mutex_lock(lock->mutex);
    lock__schedule(lock, at_ms);
    pthread_mutex_unlock(lock->mutex);
}

void lock__sleep(struct skv_lock *lock, uint64_t until_ms, lock_step_fn step)
{
    ASSERT(lock->request.then == NULL);
    lock->sleeping = step;
    lock__wake_at(lock, until_ms);
}

void lock__finish(struct skv_lock *lock)
{
    lock__sleep(lock, UINT64_MAX, lock__finish);
}

static void deliver(struct lock_request *request)
{
    if (atomic_exchange(&request->answered, false)) {
        lock_result_fn then = request->then;
        request->then = NULL;
        then(request->lock, request->code);
    }
}

static void advance(struct skv_lock *lock)
{
    deliver(&lock->touch);
    lock_step_fn step = lock->sleeping;
    lock->sleeping = NULL;
    if (step != NULL) {
        step(lock);
    } else {
        deliver(&lock->request);
    }
    ASSERT((lock->sleeping != NULL) != (lock->request.then != NULL));
    lock__queue_stay(lock);
}

/* Mutex held. The application may free the lock as soon as the mutex is unlocked. */
static void retire(struct skv_lock *lock)
{
    if (lock->state == LOCK_ACQUIRING) {
        lock->state = LOCK_FAILED;
        lock->acquire_code = lock->final_code;
    }
    lock->release_code = lock->state == LOCK_FAILED ? SKV_OK : lock->final_code;
    lock->finished = true;
    timers_clear(&lock->scheduler->due, &lock->timer);
    lock__announce(lock);
}

/* Mutex held. NULL: the client is closing. */
static struct skv_lock *take_due(struct lock_scheduler *scheduler)
{
    while (!scheduler->closing) {
        struct timer_node *first = timers_first(&scheduler->due);
        if (first == NULL) {
            pthread_cond_wait(&scheduler->changed, &scheduler->mutex);
            continue;
        }
        uint32_t wait_ms = lock_clock_left_ms(first->at_ns / NS_PER_MS, LOCK_CLOCK_CHECK_MS);
        if (wait_ms == 0) {
            timers_clear(&scheduler->due, first);
            return (struct skv_lock *)first;
        }
        condition_wait_for(&scheduler->changed, &scheduler->mutex, wait_ms * NS_PER_MS);
    }
    return NULL;
}

static void *run(void *context)
{
    struct lock_scheduler *scheduler = context;
    pthread_mutex_lock(&scheduler->mutex);
    for (struct skv_lock *lock; (lock = take_due(scheduler)) != NULL;) {
        pthread_mutex_unlock(&scheduler->mutex);
        advance(lock);
        pthread_mutex_lock(&scheduler->mutex);
        if (lock->sleeping == lock__finish && lock->touch.then == NULL) {
            retire(lock);
        } else if (lock__remaining_ms(lock) > 0) {
            lock__schedule(lock, lock->deadline_ms); /* to announce a loss during a renewal */
        }
    }
    pthread_mutex_unlock(&scheduler->mutex);
    return NULL;
}

static void unref(struct lock_scheduler *scheduler)
{
    if (atomic_fetch_sub(&scheduler->reference_count, 1) == 1) {
        timers_deinit(&scheduler->due);
        pthread_cond_destroy(&scheduler->changed);
        pthread_mutex_destroy(&scheduler->mutex);
        free(scheduler);
    }
}

static struct lock_scheduler *create(void)
{
    struct lock_scheduler *scheduler = mem_calloc(1, sizeof(*scheduler));
    atomic_init(&scheduler->reference_count, 1);
    pthread_mutex_init(&scheduler->mutex, NULL);
    condition_init(&scheduler->changed);
    timers_init(&scheduler->due);
    if (thread_start(&scheduler->thread, "skv-locks", run, scheduler) != 0) {
        unref(scheduler);
        return NULL;
    }
    return scheduler;
}

bool lock__attach(struct skv_lock *lock)
{
    struct skv_client *client = lock->client;
    pthread_mutex_lock(&client->mutex);
    if (client->locks == NULL) {
        client->locks = create();
    }
    lock->scheduler = client->locks;
    pthread_mutex_unlock(&client->mutex);
    if (lock->scheduler == NULL) {
        return false;
    }
    atomic_fetch_add(&lock->scheduler->reference_count, 1);
    lock->mutex = &lock->scheduler->mutex;
    lock__sleep(lock, lock_clock_ms(), lock__acquire);
    return true;
}

void lock__detach(struct skv_lock *lock)
{
    unref(lock->scheduler);
}

void client__locks_close(struct skv_client *client)
{
    struct lock_scheduler *scheduler = client->locks;
    if (scheduler == NULL) {
        return;
    }
    pthread_mutex_lock(&scheduler->mutex);
    scheduler->closing = true;
    pthread_cond_signal(&scheduler->changed);
    pthread_mutex_unlock(&scheduler->mutex);
    pthread_join(scheduler->thread, NULL);
    unref(scheduler);
}
