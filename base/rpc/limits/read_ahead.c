#include "base/rpc/limits/read_ahead.h"

#include "base/clock.h"
#include "base/threads/condition.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/queue.h>

enum { AHEAD_BYTES_MAX = 16 * 1024, THREAD_NAME_BYTES = 16 };

#define WAIT_MAX_NS (250 * NS_PER_MS)

static _Thread_local struct busy_thread {
    bool is_listed;
    uint64_t since_bytes; /* `read_bytes` when its queue was last empty */
    TAILQ_ENTRY(busy_thread) link;
} self;
static _Thread_local bool is_polling;

static pthread_once_t once = PTHREAD_ONCE_INIT;
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t caught_up;
static TAILQ_HEAD(, busy_thread) busy = TAILQ_HEAD_INITIALIZER(busy); /* oldest first */
static _Atomic uint64_t read_bytes; /* by gRPC's threads; always 0 in clients */

static void initialize(void)
{
    condition_init(&caught_up);
}

static bool is_behind_locked(const struct busy_thread *thread)
{
    return thread != NULL && read_bytes - thread->since_bytes >= AHEAD_BYTES_MAX;
}

static void begin_work(void)
{
    if (read_bytes == 0 || self.is_listed) {
        return;
    }
    pthread_mutex_lock(&mutex);
    self = (struct busy_thread){.is_listed = true, .since_bytes = read_bytes};
    TAILQ_INSERT_TAIL(&busy, &self, link);
    pthread_mutex_unlock(&mutex);
}

static void catch_up(void)
{
    if (!self.is_listed) {
        return;
    }
    pthread_mutex_lock(&mutex);
    self.is_listed = false;
    TAILQ_REMOVE(&busy, &self, link);
    if (is_behind_locked(&self)) {
        pthread_cond_broadcast(&caught_up);
    }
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
    uint64_t deadline_ns = clock_now_ns(clock_system()) + WAIT_MAX_NS;
    pthread_mutex_lock(&mutex);
    while (is_behind_locked(TAILQ_FIRST(&busy)) &&
           condition_wait_until(&caught_up, &mutex, deadline_ns)) {
    }
    read_bytes += bytes;
    pthread_mutex_unlock(&mutex);
}
