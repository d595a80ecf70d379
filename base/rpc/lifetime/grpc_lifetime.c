/* See grpc_lifetime.h. */
#include "base/rpc/lifetime/grpc_lifetime.h"

#include "base/clock.h"
#include "base/rpc/lifetime/grpc_globals.h"
#include "base/threads/thread.h"

#include <grpc/grpc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>

static pthread_mutex_t start_mutex = PTHREAD_MUTEX_INITIALIZER;
static atomic_bool was_started;  /* by this process or an ancestor */
static atomic_bool is_inherited; /* gRPC's state is that of an ancestor */
static atomic_bool is_shared;    /* the application started gRPC first, and has objects in it */

static void in_child(void)
{
    (void)pthread_mutex_init(&start_mutex, NULL);
    atomic_store(&is_inherited, atomic_load(&was_started));
}

/* The priority puts it before the constructors of a program that links the static library. */
__attribute__((constructor(101))) static void prepare_for_forks(void)
{
    rpc__grpc_globals_save();
    (void)pthread_atfork(NULL, NULL, in_child);
}

static void *shutdown_main(void *unused)
{
    (void)unused;
    grpc_shutdown();
    return NULL;
}

/* After a large write, grpc_shutdown can block for ten seconds (seen with 1.62 and 1.65). */
void rpc__grpc_release(void)
{
    thread_run_then_detach("grpc_shutdown", shutdown_main, NULL, NS_PER_S);
}

int rpc__grpc_acquire(void)
{
    pthread_mutex_lock(&start_mutex);
    if (!atomic_exchange(&was_started, true)) {
        atomic_store(&is_shared, grpc_is_initialized() != 0);
    }
    bool is_usable =
        !atomic_load(&is_inherited) || (!atomic_load(&is_shared) && rpc__grpc_globals_restore());
    atomic_store(&is_inherited, !is_usable);
    pthread_mutex_unlock(&start_mutex);
    if (!is_usable) {
        return ERR_UNSUPPORTED;
    }
    grpc_init();
    return 0;
}
