/* One acquisition of a lock. lock.c has the public functions, which only read and wait for the
 * state. protocol.c is the lock's thread, which sends all requests.
 *
 *   ACQUIRING --confirmed--> HELD --skv_lock_release--> RELEASED
 *       |                      |
 *       v                      v  the deadline passed, or a renewal's condition failed
 *     FAILED                  LOST
 *
 * Invariants:
 *  1. The key cannot expire before `deadline_ms`, which counts from before a successful write.
 *  2. Any thread that sees the deadline pass marks the lock as lost. A late reply cannot revive it.
 *  3. The key of an acquired lock is deleted only after skv_lock_release, even if the lock is lost:
 *     the application may need the rest of the TTL to stop its work. */
#ifndef CLIENT_LOCK_LOCK_INTERNAL_H
#define CLIENT_LOCK_LOCK_INTERNAL_H

#include "client/lock/lock_clock.h"
#include "client/lock/record.h"
#include "client/shardkv.h"

#include <pthread.h>
#include <sys/types.h>

enum lock_state { LOCK_ACQUIRING, LOCK_FAILED, LOCK_HELD, LOCK_LOST, LOCK_RELEASED };

struct skv_lock {
    /* Constant. */
    struct skv_client *client;
    pid_t process;
    pthread_t thread;
    struct buf key;
    struct buf claim; /* the record with token 0 */
    uint32_t ttl_ms;
    uint64_t give_up_ms;

    /* The lock's thread only. */
    struct buf record; /* constant once the lock is held */
    struct skv_watch *watch;
    bool may_own_key;
    uint64_t renew_ms;

    pthread_mutex_t mutex; /* guards all below */
    pthread_cond_t changed;
    enum lock_state state;
    uint64_t token;
    struct skv_step guard;
    uint64_t deadline_ms;
    int acquire_code;                   /* of LOCK_FAILED */
    char problem[SKV_ERROR_TEXT_BYTES]; /* why the last attempt or renewal failed */
    bool watch_ready;
    bool stopping; /* skv_lock_release was called */
    bool finished; /* the thread has set release_code */
    int release_code;
};

/* The lock's thread. */
void *lock__run(void *context);
/* Mutex held. As skv_lock_remaining_ms; enforces invariant 2. */
uint32_t lock__remaining_ms(struct skv_lock *lock);
/* Mutex held. Waits for `changed`, and may return early. False if `until_ms` had already passed. */
bool lock__wait(struct skv_lock *lock, uint64_t until_ms);

#endif
