/* See ticker.h. */
#include "base/threads/ticker.h"

#include "base/bytes.h"
#include "base/clock.h"
#include "base/threads/thread.h"
#include <stdlib.h>
#include <time.h>

struct ticker {
    uint64_t interval_ns;
    void (*tick)(void *context);
    void *context;
    pthread_t thread;
    pthread_cond_t stopped;
    pthread_mutex_t mutex;
    bool stopping;
};

/* False: the ticker is being destroyed. */
static bool wait_interval(struct ticker *ticker)
{
    uint64_t until_ns = clock_now_ns(clock_system()) + ticker->interval_ns;
    const struct timespec until = {.tv_sec = (time_t)(until_ns / NS_PER_S),
                                   .tv_nsec = (long)(until_ns % NS_PER_S)};
    pthread_mutex_lock(&ticker->mutex);
    while (!ticker->stopping &&
           pthread_cond_timedwait(&ticker->stopped, &ticker->mutex, &until) == 0) {
    }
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
    pthread_cond_destroy(&ticker->stopped);
    pthread_mutex_destroy(&ticker->mutex);
    free(ticker);
}

int ticker_create(const char *name, uint64_t interval_ns, void (*tick)(void *context),
                  void *context, struct ticker **out)
{
    struct ticker *ticker = mem_alloc(sizeof(*ticker));
    *ticker = (struct ticker){.interval_ns = interval_ns, .tick = tick, .context = context};
    pthread_condattr_t attributes;
    pthread_condattr_init(&attributes);
    pthread_condattr_setclock(&attributes, CLOCK_MONOTONIC);
    pthread_cond_init(&ticker->stopped, &attributes);
    pthread_condattr_destroy(&attributes);
    pthread_mutex_init(&ticker->mutex, NULL);
    int error = thread_start(&ticker->thread, name, run, ticker);
    if (error != 0) {
        release(ticker);
        return error;
    }
    *out = ticker;
    return 0;
}

void ticker_destroy(struct ticker *ticker)
{
    if (ticker == NULL) {
        return;
    }
    pthread_mutex_lock(&ticker->mutex);
    ticker->stopping = true;
    pthread_cond_signal(&ticker->stopped);
    pthread_mutex_unlock(&ticker->mutex);
    pthread_join(ticker->thread, NULL);
    release(ticker);
}
