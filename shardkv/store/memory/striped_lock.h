/* A reader-writer lock for short reads on many cores. A reader locks only its thread's stripe, so
 * readers share no cache line, as they would in a pthread_rwlock_t.
 *
 * A reader may use only an **open** stripe. A writer holds the **gate**, and closes the open stripes,
 * which waits for their readers. The next reader of a closed stripe needs the gate to open it. A write
 * thus costs only as much as there have been readers since the last one. */
#ifndef SHARDKV_STORE_MEMORY_STRIPED_LOCK_H
#define SHARDKV_STORE_MEMORY_STRIPED_LOCK_H

#include <pthread.h>
#include <stdint.h>

enum { STRIPED_LOCK_STRIPES = 16, STRIPED_LOCK_STRIPE_BYTES = 128 };

struct striped_lock {
    union {
        struct {
            pthread_mutex_t gate;  /* locked before a stripe */
            uint32_t open_stripes; /* a bit for each */
        };
        char padding[STRIPED_LOCK_STRIPE_BYTES];
    };
    union striped_lock_stripe {
        struct {
            pthread_mutex_t mutex;
            bool is_open; /* changes only under both mutexes */
        };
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
