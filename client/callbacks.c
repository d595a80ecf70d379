/* See callbacks.h. */
#include "client/callbacks.h"

#include "base/clock.h"
#include "client/shardkv.h"

#include <pthread.h>
#include <stdatomic.h>
#include <time.h>

static atomic_bool is_stopped;
static atomic_int running_count;

static void in_child(void)
{
    atomic_store(&running_count, 0);
}

__attribute__((constructor)) static void register_fork_handler(void)
{
    (void)pthread_atfork(NULL, NULL, in_child);
}

bool client__callbacks_begin(void)
{
    atomic_fetch_add(&running_count, 1);
    return !atomic_load(&is_stopped);
}

void client__callbacks_end(void)
{
    atomic_fetch_sub(&running_count, 1);
}

void skv_stop_callbacks(void)
{
    atomic_store(&is_stopped, true);
    while (atomic_load(&running_count) > 0) {
        (void)nanosleep(&(struct timespec){.tv_nsec = NS_PER_MS}, NULL);
    }
}
