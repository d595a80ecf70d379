/* See striped_lock.h. */
#include "shardkv/store/memory/striped_lock.h"

#include <stdatomic.h>

static_assert(STRIPED_LOCK_STRIPES <= UINT32_WIDTH, "open_stripes has a bit for each");

void striped_lock_init(struct striped_lock *lock)
{
    pthread_mutex_init(&lock->gate, NULL);
    lock->open_stripes = 0;
    for (int i = 0; i < STRIPED_LOCK_STRIPES; i++) {
        pthread_mutex_init(&lock->stripes[i].mutex, NULL);
        lock->stripes[i].is_open = false;
    }
}

void striped_lock_deinit(struct striped_lock *lock)
{
    for (int i = 0; i < STRIPED_LOCK_STRIPES; i++) {
        pthread_mutex_destroy(&lock->stripes[i].mutex);
    }
    pthread_mutex_destroy(&lock->gate);
}

pthread_mutex_t *striped_lock_read(struct striped_lock *lock)
{
    static atomic_uint thread_count;
    static _Thread_local unsigned thread_number;
    if (thread_number == 0) {
        thread_number = atomic_fetch_add(&thread_count, 1) + 1;
    }
    unsigned index = thread_number % STRIPED_LOCK_STRIPES;
    union striped_lock_stripe *stripe = &lock->stripes[index];
    pthread_mutex_lock(&stripe->mutex);
    if (!stripe->is_open) {
        pthread_mutex_unlock(&stripe->mutex);
        pthread_mutex_lock(&lock->gate);
        pthread_mutex_lock(&stripe->mutex);
        stripe->is_open = true;
        lock->open_stripes |= UINT32_C(1) << index;
        pthread_mutex_unlock(&lock->gate);
    }
    return &stripe->mutex;
}

void striped_lock_write(struct striped_lock *lock)
{
    pthread_mutex_lock(&lock->gate);
    for (; lock->open_stripes != 0; lock->open_stripes &= lock->open_stripes - 1) {
        union striped_lock_stripe *stripe = &lock->stripes[__builtin_ctz(lock->open_stripes)];
        pthread_mutex_lock(&stripe->mutex);
        stripe->is_open = false;
        pthread_mutex_unlock(&stripe->mutex);
    }
}

void striped_lock_end_write(struct striped_lock *lock)
{
    pthread_mutex_unlock(&lock->gate);
}
