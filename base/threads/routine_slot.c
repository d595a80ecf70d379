/* See routine.h. The linker can replace only a function that is in a file of its own. */
#include "base/threads/routine.h"

struct routine_pool **routine_pool_slot(void)
{
    static struct routine_pool *pool;
    return &pool;
}
