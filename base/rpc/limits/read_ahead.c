#include "base/rpc/limits/read_ahead.h"

#include "base/clock.h"
#include "base/threads/condition.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>

enum { AHEAD_BYTES_MAX = 16 * 1024, WAITS_MAX = 5, THREAD_NAME_BYTES = 16 };

#define STALL_NS (50 * NS_PER_MS)

static _Thread_local struct busy_thread {
    const void *rpc;
    const _Atomic uint32_t *thread_count;
    bool is_listed;
    uint64_t since_bytes; /* `read_bytes` when its queue was last empty */
    TAILQ_ENTRY(busy_thread) link;
} self;
static _Thread_local bool is_polling;

static pthread_once_t once = PTHREAD_ONCE_INIT;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t caught_up;
static TAILQ_HEAD(, busy_thread) busy = TAILQ_HEAD_INITIALIZER(busy);
static _Atomic uint64_t read_bytes;  /* by gRPC's threads; always 0 in clients */
static _Atomic uint64_t event_count; /* taken by threads that are behind */

static void initialize(void)
{
    condition_init(&caught_up);
}

static bool is_behind(const struct busy_thread *thread)
{
    return thread->is_listed && read_bytes - thread->since_bytes >= AHEAD_BYTES_MAX;
}

static bool must_wait_locked(void)
{
    for (struct busy_thread *one = TAILQ_FIRST(&busy); one != NULL; one = TAILQ_NEXT(one, link)) {
        uint32_t behind_count = 0;
        for (struct busy_thread *at = one; at != NULL; at = TAILQ_NEXT(at, link)) {
            behind_count += at->rpc == one->rpc && is_behind(at);
        }
        if (behind_count == *one->thread_count) {
            return true;
        }
    }
    return false;
}

void rpc__read_ahead_join(const void *rpc, const _Atomic uint32_t *thread_count)
{
    self.rpc = rpc;
    self.thread_count = thread_count;
}

static void begin_work(void)
{
    if (is_behind(&self)) {
        event_count++;
    }
    if (read_bytes == 0 || self.is_listed) {
        return;
    }
    pthread_mutex_lock(&mutex);
    self.is_listed = true;
    self.since_bytes = read_bytes;
    TAILQ_INSERT_TAIL(&busy, &self, link);
    pthread_mutex_unlock(&mutex);
}

static void catch_up(void)
{
    if (!self.is_listed) {
        return;
    }
    pthread_mutex_lock(&mutex);
    if (is_behind(&self)) {
        pthread_cond_broadcast(&caught_up);
    }
    self.is_listed = false;
    TAILQ_REMOVE(&busy, &self, link);
    pthread_mutex_unlock(&mutex);
}

void rpc__read_ahead_report(enum rpc__queue_state state)
{
    is_polling = state == RPC__QUEUE_POLLING;
    if (state == RPC__QUEUE_IDLE) {
        catch_up();
    } else if (state == RPC__QUEUE_BUSY) {
        begin_work();
    }
}

static bool is_grpc_thread(void)
{
    static _Thread_local char name[THREAD_NAME_BYTES];
    if (name[0] == '\0') {
        (void)prctl(PR_GET_NAME, name);
    }
    return strcmp(name, "event_engine") == 0 || strcmp(name, "default-executo") == 0;
}

void rpc__read_ahead_wait(size_t bytes)
{
    if (is_polling) {
        catch_up();
    }
    if (!is_grpc_thread()) {
        return;
    }
    pthread_once(&once, initialize);
    pthread_mutex_lock(&mutex);
    bool has_progress = true;
    for (int i = 0; i < WAITS_MAX && has_progress && must_wait_locked(); i++) {
        uint64_t count_before = event_count;
        uint64_t deadline_ns = clock_now_ns(clock_system()) + STALL_NS;
        while (condition_wait_until(&caught_up, &mutex, deadline_ns) && must_wait_locked()) {
        }
        has_progress = event_count != count_before;
    }
    read_bytes += bytes;
    pthread_mutex_unlock(&mutex);
}
