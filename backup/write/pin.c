/* See pin.h. The signal handler only wakes the keeper thread, because unpinning needs the network. */
#include "backup/write/pin.h"

#include "base/assert.h"
#include "base/threads/thread.h"
#include <errno.h>
#include <semaphore.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

enum { SIGNAL_COUNT = 3 };

static const int ending_signals[SIGNAL_COUNT] = {SIGINT, SIGTERM, SIGHUP};

/* Static, because a signal handler has no context. The semaphore is never destroyed: a handler may
 * still be running on another thread. */
static sem_t wake;
static pthread_once_t wake_once = PTHREAD_ONCE_INIT;
static atomic_int received_signal;
/* A signal came, and its handler did not end the process. `wake` may then have a spare post, which
 * would stop the next keeper, so the process takes no further snapshot. */
static bool interrupted;
static struct sigaction previous_actions[SIGNAL_COUNT];

static void init_wake(void)
{
    ASSERT(sem_init(&wake, 0, 0) == 0);
}

static void on_signal(int number)
{
    int saved_errno = errno;
    atomic_store(&received_signal, number);
    (void)sem_post(&wake);
    errno = saved_errno;
}

static void catch_signals(void)
{
    const struct sigaction action = {.sa_handler = on_signal, .sa_flags = SA_RESTART};
    for (size_t i = 0; i < SIGNAL_COUNT; i++) {
        ASSERT(sigaction(ending_signals[i], NULL, &previous_actions[i]) == 0);
        if (previous_actions[i].sa_handler != SIG_IGN) { /* as under nohup */
            (void)sigaction(ending_signals[i], &action, NULL);
        }
    }
}

/* Restores the previous handlers, and passes on a signal that came meanwhile. */
static void restore_signals(void)
{
    for (size_t i = 0; i < SIGNAL_COUNT; i++) {
        (void)sigaction(ending_signals[i], &previous_actions[i], NULL);
    }
    int number = atomic_exchange(&received_signal, 0);
    if (number != 0) {
        interrupted = true;
        (void)kill(getpid(), number);
    }
}

static void *keep(void *context)
{
    struct pin *pin = context;
    cluster_snapshot_keep(pin->client, &pin->snapshot, &wake);
    restore_signals();
    return NULL;
}

int pin_take(struct pin *pin, struct skv_client *client, const struct config *config,
             struct bytes prefix, uint64_t timeout_ns)
{
    ASSERT(!pin->held);
    if (interrupted) {
        (void)snprintf(pin->why, sizeof(pin->why), "interrupted by a signal");
        return ERR_CANCELED;
    }
    bool *wanted = mem_calloc(config->shard_count, sizeof(*wanted));
    for (uint32_t i = 0; i < config->shard_count; i++) {
        wanted[i] = config->owners[i] != 0 || config->sources[i] != 0;
    }
    const struct cluster_snapshot_options options = {
        .wanted = wanted,
        .range = {.prefix = prefix},
        .pin = true,
        .linearizable = prefix.size == 0,
        .timeout_ns = timeout_ns,
    };
    pin->why[0] = '\0';
    int error = cluster_snapshot_take(client, &options, &pin->snapshot, pin->why, sizeof(pin->why));
    free(wanted);
    if (error != 0) {
        return error;
    }
    pin->client = client;
    (void)pthread_once(&wake_once, init_wake);
    catch_signals();
    error = thread_start(&pin->keeper, "snapshot-pin", keep, pin);
    if (error != 0) {
        (void)snprintf(pin->why, sizeof(pin->why), "cannot start a thread");
        cluster_snapshot_unpin(client, &pin->snapshot);
        cluster_snapshot_free(&pin->snapshot);
        restore_signals();
    }
    pin->held = error == 0;
    return error;
}

void pin_release(struct pin *pin)
{
    if (!pin->held) {
        return;
    }
    ASSERT(sem_post(&wake) == 0);
    (void)pthread_join(pin->keeper, NULL);
    cluster_snapshot_free(&pin->snapshot);
    pin->held = false;
}
