/* See striped_lock.h. */
#include "shardkv/store/memory/striped_lock.h"

#include <stdatomic.h>

void striped_lock_init(struct striped_lock *lock)
{
    for (int i = 0; i < STRIPED_LOCK_STRIPES; i++) {
        pthread_mutex_init(&lock->stripes[i].mutex, NULL);
    }
}

void striped_lock_deinit(struct striped_lock *lock)
{
    for (int i = 0; i < STRIPED_LOCK_STRIPES; i++) {
        pthread_mutex_destroy(&lock->stripes[i].mutex);
    }
}

pthread_mutex_t *striped_lock_read(struct striped_lock *lock)
{
    static atomic_uint thread_count;
    static _Thread_local unsigned thread_number;
    if (thread_number == 0) {
        thread_number = atomic_fetch_add(&thread_count, 1) + 1;
    }
    pthread_mutex_t *mutex = &lock->stripes[thread_number % STRIPED_LOCK_STRIPES].mutex;
    pthread_mutex_lock(mutex);
    return mutex;
}

void striped_lock_write(struct striped_lock *lock)
{
    for (int i = 0; i < STRIPED_LOCK_STRIPES; i++) {
        pthread_mutex_lock(&lock->stripes[i].mutex);
    }
}

void striped_lock_end_write(struct striped_lock *lock)
{
    for (int i = 0; i < STRIPED_LOCK_STRIPES; i++) {
        pthread_mutex_unlock(&lock->stripes[i].mutex);
    }
}
