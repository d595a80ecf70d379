/* Timers: one thread, one binary heap by deadline, one condition variable. The thread sleeps until
 * the first deadline or for ever when there is none.
 *
 * Invariants under the lock: `at` is a timer's index in the heap, or HEAP_NO_INDEX;
 * `running` is the timer whose `fire` is being called (without the lock), and only the thread sets
 * or clears it. A timer being destroyed is closing: it never enters the heap again. */
#include "base/containers/heap.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include "base/rpc/rpc_internal.h"

struct rpc_timer {
    struct rpc__timers *timers;
    void (*fire)(void *context);
    void *context;
    struct scope *scope;
    /* Under the lock. */
    uint64_t deadline_ns;
    size_t at;
    bool closing;
    bool free_after_fire; /* destroyed from within its own `fire` */
};

struct rpc__timers {
    pthread_t thread;
    pthread_mutex_t lock;
    pthread_cond_t changed;  /* the heap's first deadline, or stopping */
    pthread_cond_t finished; /* a `fire` returned */
    struct heap heap;
    size_t timer_count; /* created and not yet destroyed */
    struct rpc_timer *running;
    uint64_t wake_ns; /* the thread looks at the heap again by then */
    bool stopping;
};

static bool is_earlier(const void *left, const void *right)
{
    const struct rpc_timer *a = left, *b = right;
    return a->deadline_ns < b->deadline_ns;
}

static void set_index(void *timer, size_t index)
{
    ((struct rpc_timer *)timer)->at = index;
}

static void fire_locked(struct rpc__timers *timers, struct rpc_timer *timer)
{
    heap_remove(&timers->heap, timer->at);
    timers->running = timer;
    pthread_mutex_unlock(&timers->lock);
    struct scope *outer = scope_enter(timer->scope);
    timer->fire(timer->context);
    (void)scope_enter(outer);
    pthread_mutex_lock(&timers->lock);
    timers->running = NULL;
    if (timer->free_after_fire) {
        free(timer);
    }
    pthread_cond_broadcast(&timers->finished);
}

static void *timers_main(void *argument)
{
    struct rpc__timers *timers = argument;
    pthread_mutex_lock(&timers->lock);
    while (!timers->stopping) {
        struct rpc_timer *first = heap_first(&timers->heap);
        timers->wake_ns = first != NULL ? first->deadline_ns : UINT64_MAX;
        if (first == NULL) {
            pthread_cond_wait(&timers->changed, &timers->lock);
            continue;
        }
        if (first->deadline_ns > clock_now_ns(clock_system())) {
            (void)condition_wait_until(&timers->changed, &timers->lock, first->deadline_ns);
            continue;
        }
        fire_locked(timers, first);
    }
    pthread_mutex_unlock(&timers->lock);
    return NULL;
}

struct rpc__timers *rpc__timers_create(void)
{
    struct rpc__timers *timers = mem_calloc(1, sizeof(*timers));
    heap_init(&timers->heap, is_earlier, set_index);
    pthread_mutex_init(&timers->lock, NULL);
    condition_init(&timers->changed);
    pthread_cond_init(&timers->finished, NULL);
    int error = thread_start(&timers->thread, "rpc-timers", timers_main, timers);
    ASSERT_CMP(error, ==, 0); /* as rpc_create's */
    return timers;
}

void rpc__timers_destroy(struct rpc__timers *timers)
{
    pthread_mutex_lock(&timers->lock);
    ASSERT_CMP(timers->timer_count, ==, 0);
    timers->stopping = true;
    pthread_cond_signal(&timers->changed);
    pthread_mutex_unlock(&timers->lock);
    pthread_join(timers->thread, NULL);
    ASSERT(heap_first(&timers->heap) == NULL);
    pthread_cond_destroy(&timers->changed);
    pthread_cond_destroy(&timers->finished);
    pthread_mutex_destroy(&timers->lock);
    heap_deinit(&timers->heap);
    free(timers);
}

struct rpc_timer *rpc_timer_create(struct rpc *rpc, void (*fire)(void *context), void *context)
{
    struct rpc_timer *timer = mem_calloc(1, sizeof(*timer));
    timer->timers = rpc->timers;
    timer->fire = fire;
    timer->context = context;
    timer->scope = scope_current();
    timer->at = HEAP_NO_INDEX;
    pthread_mutex_lock(&rpc->timers->lock);
    rpc->timers->timer_count++;
    pthread_mutex_unlock(&rpc->timers->lock);
    return timer;
}

void rpc_timer_set(struct rpc_timer *timer, uint64_t deadline_ns)
{
    struct rpc__timers *timers = timer->timers;
    pthread_mutex_lock(&timers->lock);
    if (timer->at != HEAP_NO_INDEX) {
        heap_remove(&timers->heap, timer->at);
    }
    if (deadline_ns != UINT64_MAX && !timer->closing) {
        timer->deadline_ns = deadline_ns;
        heap_push(&timers->heap, timer);
        if (deadline_ns < timers->wake_ns) {
            pthread_cond_signal(&timers->changed);
        }
    }
    pthread_mutex_unlock(&timers->lock);
}

void rpc_timer_destroy(struct rpc_timer *timer)
{
    struct rpc__timers *timers = timer->timers;
    pthread_mutex_lock(&timers->lock);
    ASSERT(!timer->closing);
    timer->closing = true;
    if (timer->at != HEAP_NO_INDEX) {
        heap_remove(&timers->heap, timer->at);
    }
    timers->timer_count--;
    if (timers->running == timer && pthread_equal(pthread_self(), timers->thread)) {
        timer->free_after_fire = true;
        pthread_mutex_unlock(&timers->lock);
        return;
    }
    while (timers->running == timer) {
        pthread_cond_wait(&timers->finished, &timers->lock);
    }
    pthread_mutex_unlock(&timers->lock);
    free(timer);
}
