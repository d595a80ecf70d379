/* See ticker.h. */
#include "base/threads/ticker.h"

#include "base/bytes.h"
#include "base/clock.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include <stdlib.h>

struct ticker {
    uint64_t interval_ns;
    void (*tick)(void *context);
    void *context;
    pthread_t thread;
    pthread_cond_t changed;
    pthread_mutex_t mutex;
    bool stopping;
    bool woken;
};

/* False: the ticker is being destroyed. */
static bool wait_interval(struct ticker *ticker)
{
    uint64_t until_ns = clock_now_ns(clock_system()) + ticker->interval_ns;
    pthread_mutex_lock(&ticker->mutex);
    while (!ticker->stopping && !ticker->woken &&
           condition_wait_until(&ticker->changed, &ticker->mutex, until_ns)) {
    }
    ticker->woken = false;
    bool running = !ticker->stopping;
    pthread_mutex_unlock(&ticker->mutex);
    return running;
}

static void *run(void *context)
{
    struct ticker *ticker = context;
    while (wait_interval(ticker)) {
        ticker->tick(ticker->context);
    }
    return NULL;
}

static void release(struct ticker *ticker)
{
    pthread_cond_destroy(&ticker->changed);
    pthread_mutex_destroy(&ticker->mutex);
    free(ticker);
}

int ticker_create(const char *name, uint64_t interval_ns, void (*tick)(void *context),
                  void *context, struct ticker **out)
{
    struct ticker *ticker = mem_alloc(sizeof(*ticker));
    *ticker = (struct ticker){.interval_ns = interval_ns, .tick = tick, .context = context};
    condition_init(&ticker->changed);
    pthread_mutex_init(&ticker->mutex, NULL);
    int error = thread_start(&ticker->thread, name, run, ticker);
    if (error != 0) {
        release(ticker);
        return error;
    }
    *out = ticker;
    return 0;
}

void ticker_wake(struct ticker *ticker)
{
    pthread_mutex_lock(&ticker->mutex);
    ticker->woken = true;
    pthread_cond_signal(&ticker->changed);
    pthread_mutex_unlock(&ticker->mutex);
}

void ticker_destroy(struct ticker *ticker)
{
    if (ticker == NULL) {
        return;
    }
    pthread_mutex_lock(&ticker->mutex);
    ticker->stopping = true;
    pthread_cond_signal(&ticker->changed);
    pthread_mutex_unlock(&ticker->mutex);
    pthread_join(ticker->thread, NULL);
    release(ticker);
}
