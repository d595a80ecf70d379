/* See closer.h. */
#include "base/rpc/lifetime/closer.h"

#include "base/assert.h"
#include "base/containers/array.h"
#include "base/rpc/lifetime/grpc_lifetime.h"
#include "base/rpc/lifetime/handshakes.h"
#include "base/rpc/rpc_internal.h"
#include "base/threads/thread.h"

/* gRPC has abandoned the attempt by then. */
#define KEEP_NS_MAX     (RPC_HANDSHAKE_TLS_TIMEOUT_MS * NS_PER_MS)
#define CHECK_NS        (20 * NS_PER_MS)
#define DRAIN_CHECK_NS  (2 * NS_PER_MS)
#define DESTROY_WAIT_NS (100 * NS_PER_MS)

/* The handshake and the closer each set their flag before they read the other one. So either the
 * handshake fails, or the closer waits for it. */
struct rpc__attempts {
    _Atomic uint32_t refs;
    atomic_bool may_await_settings;
    atomic_bool is_closing;
};

struct kept_channel {
    grpc_channel *channel;
    struct rpc__attempts *attempts;
    uint64_t deadline_ns;
};

struct rpc__closer {
    struct rpc_timer *timer;
    pthread_mutex_t mutex;
    ARRAY(struct kept_channel) kept;
};

struct rpc__attempts *rpc__attempts_create(void)
{
    struct rpc__attempts *attempts = mem_calloc(1, sizeof(*attempts));
    atomic_store(&attempts->refs, 2);
    return attempts;
}

/* gRPC's threads call this first. ThreadSanitizer cannot see how gRPC hands them the pointer, and
 * this load orders them after the creation. */
static void assert_referenced(struct rpc__attempts *attempts)
{
    uint32_t refs = atomic_load(&attempts->refs);
    ASSERT(refs > 0);
}

void rpc__attempts_unref(void *context)
{
    struct rpc__attempts *attempts = context;
    if (attempts == NULL) {
        return;
    }
    assert_referenced(attempts);
    if (atomic_fetch_sub(&attempts->refs, 1) == 1) {
        free(attempts);
    }
}

bool rpc__attempts_admit(struct rpc__attempts *attempts)
{
    assert_referenced(attempts);
    attempts->may_await_settings = true;
    if (attempts->is_closing) {
        attempts->may_await_settings = false; /* the previous attempt has ended, too */
        return false;
    }
    return true;
}

void rpc__attempts_review(struct rpc__attempts *attempts, grpc_channel *channel)
{
    if (attempts != NULL && attempts->may_await_settings) {
        grpc_connectivity_state state = grpc_channel_check_connectivity_state(channel, 0);
        if (state == GRPC_CHANNEL_READY || state == GRPC_CHANNEL_IDLE) {
            attempts->may_await_settings = false;
        }
    }
}

static bool may_await_settings(const struct kept_channel *kept)
{
    if (kept->attempts == NULL) {
        return grpc_channel_check_connectivity_state(kept->channel, 0) == GRPC_CHANNEL_CONNECTING;
    }
    rpc__attempts_review(kept->attempts, kept->channel);
    return kept->attempts->may_await_settings;
}

static void destroy_channel(const struct kept_channel *kept)
{
    rpc__handshake_destroy_channel(kept->channel);
    rpc__attempts_unref(kept->attempts);
}

/* Returns whether any channel remains. */
static bool destroy_finished(struct rpc__closer *closer, uint64_t now_ns)
{
    size_t count = 0;
    pthread_mutex_lock(&closer->mutex);
    for (size_t i = 0; i < closer->kept.count; i++) {
        struct kept_channel kept = closer->kept.items[i];
        if (now_ns < kept.deadline_ns && may_await_settings(&kept)) {
            closer->kept.items[count++] = kept;
        } else {
            destroy_channel(&kept);
        }
    }
    closer->kept.count = count;
    pthread_mutex_unlock(&closer->mutex);
    return count > 0;
}

static void on_timer(void *context)
{
    struct rpc__closer *closer = context;
    uint64_t now_ns = clock_now_ns(clock_system());
    if (destroy_finished(closer, now_ns)) {
        rpc_timer_set(closer->timer, now_ns + CHECK_NS);
    }
}

struct rpc__closer *rpc__closer_create(struct rpc *rpc)
{
    struct rpc__closer *closer = mem_calloc(1, sizeof(*closer));
    pthread_mutex_init(&closer->mutex, NULL);
    closer->timer = rpc_timer_create(rpc, on_timer, closer);
    return closer;
}

void rpc__closer_add(struct rpc__closer *closer, grpc_channel *channel,
                     struct rpc__attempts *attempts)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    const struct kept_channel kept = {channel, attempts, now_ns + KEEP_NS_MAX};
    if (attempts != NULL) {
        attempts->is_closing = true;
    }
    if (!may_await_settings(&kept)) {
        destroy_channel(&kept);
        return;
    }
    pthread_mutex_lock(&closer->mutex);
    ARRAY_PUSH(&closer->kept, kept);
    if (closer->kept.count == 1) {
        rpc_timer_set(closer->timer, now_ns + CHECK_NS);
    }
    pthread_mutex_unlock(&closer->mutex);
}

static void closer_free(struct rpc__closer *closer)
{
    ARRAY_DEINIT(&closer->kept);
    pthread_mutex_destroy(&closer->mutex);
    free(closer);
}

/* gRPC 1.51 reads sockets only while a thread waits on a queue, and those of the rpc may be gone. */
static void *drain_main(void *context)
{
    struct rpc__closer *closer = context;
    grpc_completion_queue *queue = grpc_completion_queue_create_for_next(NULL);
    while (destroy_finished(closer, clock_now_ns(clock_system()))) {
        (void)grpc_completion_queue_next(queue, gpr_time_from_nanos(DRAIN_CHECK_NS, GPR_TIMESPAN),
                                         NULL);
    }
    grpc_completion_queue_destroy(queue);
    closer_free(closer);
    rpc__grpc_release();
    return NULL;
}

void rpc__closer_destroy(struct rpc__closer *closer)
{
    rpc_timer_destroy(closer->timer);
    if (!destroy_finished(closer, clock_now_ns(clock_system()))) {
        closer_free(closer);
        return;
    }
    int error = rpc__grpc_acquire();
    ASSERT_CMP(error, ==, 0); /* the rpc has started gRPC in this process */
    thread_run_then_detach("rpc-closer", drain_main, closer, DESTROY_WAIT_NS);
}
