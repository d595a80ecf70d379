/* See handshakes.h. */
#include "base/rpc/lifetime/handshakes.h"

#include "base/clock.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <string.h>
#include <time.h>

/* A channel that takes longer is probably waiting for the network, outside OpenSSL. */
#define CONNECT_NS       (250 * NS_PER_MS)
#define FORK_WAIT_MAX_NS NS_PER_S
enum { RECENT_COUNT = 64 };

/* Shared while a channel is created or destroyed; exclusive during a fork. */
static pthread_rwlock_t gate = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
/* Guards the ring of the newest channels among the threads that share the gate. */
static pthread_mutex_t mutex = PTHREAD_MUTEX_INITIALIZER;
static struct {
    grpc_channel *channel;
    uint64_t created_ns;
} recent[RECENT_COUNT];
static unsigned recent_next;
static atomic_uint teardown_count;

static bool should_wait(uint64_t deadline_ns)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    for (unsigned i = 0; i < RECENT_COUNT && now_ns < deadline_ns; i++) {
        if (recent[i].channel != NULL && now_ns < recent[i].created_ns + CONNECT_NS &&
            grpc_channel_check_connectivity_state(recent[i].channel, 0) ==
                GRPC_CHANNEL_CONNECTING) {
            return true;
        }
    }
    return now_ns < deadline_ns && atomic_load(&teardown_count) > 0;
}

static void before_fork(void)
{
    uint64_t deadline_ns = clock_now_ns(clock_system()) + FORK_WAIT_MAX_NS;
    pthread_rwlock_wrlock(&gate);
    while (should_wait(deadline_ns)) {
        pthread_rwlock_unlock(&gate); /* the thread that drives the handshake may need it */
        (void)nanosleep(&(struct timespec){.tv_nsec = NS_PER_MS}, NULL);
        pthread_rwlock_wrlock(&gate);
    }
}

static void in_parent(void)
{
    pthread_rwlock_unlock(&gate);
}

static void in_child(void)
{
    atomic_store(&teardown_count, 0);
    memset(recent, 0, sizeof(recent));
    gate = (pthread_rwlock_t)PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP;
}

__attribute__((constructor)) static void register_fork_handlers(void)
{
    (void)pthread_atfork(before_fork, in_parent, in_child);
}

void rpc__handshake_prepare(void)
{
    pthread_rwlock_rdlock(&gate);
}

void rpc__handshake_track(grpc_channel *channel)
{
    pthread_mutex_lock(&mutex);
    recent[recent_next].channel = channel;
    recent[recent_next].created_ns = clock_now_ns(clock_system());
    recent_next = (recent_next + 1) % RECENT_COUNT;
    pthread_mutex_unlock(&mutex);
    pthread_rwlock_unlock(&gate);
}

void rpc__handshake_destroy_channel(grpc_channel *channel)
{
    pthread_rwlock_rdlock(&gate);
    pthread_mutex_lock(&mutex);
    for (unsigned i = 0; i < RECENT_COUNT; i++) {
        if (recent[i].channel == channel) {
            recent[i].channel = NULL;
        }
    }
    pthread_mutex_unlock(&mutex);
    grpc_channel_destroy(channel);
    pthread_rwlock_unlock(&gate);
}

void rpc__handshake_teardown_begin(void)
{
    pthread_rwlock_rdlock(&gate);
    atomic_fetch_add(&teardown_count, 1);
    pthread_rwlock_unlock(&gate);
}

void rpc__handshake_teardown_end(void)
{
    atomic_fetch_sub(&teardown_count, 1);
}
