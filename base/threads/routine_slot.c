/* See routine.h. The linker can replace only a function that is in a file of its own. */
#include "base/threads/routine.h"

static struct routine_pool *pool;
pthread_mutex_t routine_slot_mutex = PTHREAD_MUTEX_INITIALIZER;

struct routine_pool **routine_pool_slot(void)
{
    return &pool;
}

/* The child of a fork has neither the pool's threads, nor a thread that held the mutex. */
static void abandon_pool(void)
{
    pool = nullptr;
    pthread_mutex_init(&routine_slot_mutex, nullptr);
}

[[gnu::constructor]] static void register_fork_handler(void)
{
    (void)pthread_atfork(nullptr, nullptr, abandon_pool);
}
