/* A reader-writer lock for short reads on many cores. A reader locks only its thread's stripe, so
 * readers share no cache line, as they would in a pthread_rwlock_t. A writer locks all stripes. */
#ifndef SHARDKV_STORE_MEMORY_STRIPED_LOCK_H
#define SHARDKV_STORE_MEMORY_STRIPED_LOCK_H

#include <pthread.h>

enum { STRIPED_LOCK_STRIPES = 16, STRIPED_LOCK_STRIPE_BYTES = 128 };

struct striped_lock {
    union {
        pthread_mutex_t mutex;
        char padding[STRIPED_LOCK_STRIPE_BYTES];
    } stripes[STRIPED_LOCK_STRIPES];
};

void striped_lock_init(struct striped_lock *lock);
void striped_lock_deinit(struct striped_lock *lock);
/* Returns the mutex that the caller must unlock. */
pthread_mutex_t *striped_lock_read(struct striped_lock *lock);
void striped_lock_write(struct striped_lock *lock);
void striped_lock_end_write(struct striped_lock *lock);

#endif
