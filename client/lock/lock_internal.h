/* One acquisition of a lock, by the protocol in docs/reference/lock-protocol.md.
 *
 *   ACQUIRING --confirmed--> HELD --skv_lock_release--> RELEASED
 *       |                      |
 *       v                      v  the deadline passed, or a renewal's condition failed
 *     FAILED                  LOST
 *
 * lock.c has the public functions, which only read and wait for this state. The protocol is a chain
 * of *steps* in acquire.c, queue.c and hold.c. One thread, the scheduler, runs the steps of all
 * locks of a client. A step never blocks: it ends by sending a request, by lock__sleep or by
 * lock__finish.
 *
 * Invariants:
 *  1. The key cannot expire before `deadline_ms`, which counts from before a successful write.
 *  2. Any thread that sees the deadline pass marks the lock as lost. A late reply cannot revive it.
 *  3. The key of an acquired lock is deleted only after skv_lock_release, even if the lock is lost:
 *     the application may need the rest of the TTL to stop its work.
 *  4. Every write of the key is conditional, so a delayed request cannot disturb a later holder.
 *  5. The scheduler runs no code of the application, which could delay renewals. */
#ifndef CLIENT_LOCK_LOCK_INTERNAL_H
#define CLIENT_LOCK_LOCK_INTERNAL_H

#include "client/lock/lock_clock.h"
#include "client/lock/record.h"
#include "client/shardkv.h"
#include "client/timers.h"
#include "proto/transaction.h"

#include <pthread.h>
#include <stdatomic.h>
#include <sys/types.h>

enum { LOCK_REQUEST_MS = 5000, LOCK_RETRY_MS = 100, LOCK_RENEWALS_PER_TTL = 4 };

enum lock_state { LOCK_ACQUIRING, LOCK_FAILED, LOCK_HELD, LOCK_LOST, LOCK_RELEASED };

typedef void (*lock_step_fn)(struct skv_lock *lock);
/* A step that takes a result. A request's transient failure is SKV_UNAVAILABLE or SKV_SLOW_DOWN. */
typedef void (*lock_result_fn)(struct skv_lock *lock, int code);

struct lock_request {
    struct skv_lock *lock;
    lock_result_fn then; /* NULL: not in flight */
    uint64_t sent_ms;
    atomic_bool answered; /* publishes the fields below, which are valid until the next request */
    enum skv_outcome outcome;
    int code;
    uint64_t version;
    struct buf value;
};

struct lock_queue {
    struct buf key;        /* empty: the lock has no usable queue */
    struct buf waiter_key; /* this acquisition's */
    struct buf predecessor_key;
    lock_result_fn then;
    uint64_t joined_ms; /* when the last join was sent; 0: never */
    bool listed;        /* the last read found this waiter's ID */
    bool refused;       /* the last join was; do not repeat it before waiting */
    bool expired;       /* the waiter key is gone */
    uint64_t touch_waiter_ms, touch_queue_ms;

    /* The search for the predecessor. */
    uint64_t version; /* of the last read; 0: the queue was absent */
    struct buf ids;
    size_t dead_start, dead_end; /* byte offsets in `ids` */
    uint32_t prune_count;
};

struct skv_lock {
    struct timer_node timer; /* first, so that the scheduler can cast it; guarded by the mutex */

    /* Constant. */
    struct skv_client *client;
    struct lock_scheduler *scheduler;
    pid_t process;
    struct buf key;
    struct buf claim; /* the record with token 0 */
    uint32_t ttl_ms;
    uint64_t give_up_ms;

    /* The scheduler only. */
    lock_step_fn sleeping;
    uint64_t due_ms; /* of the sleeping step */
    struct lock_request request;
    struct lock_request touch; /* runs beside the steps, to stay in the queue */
    struct lock_queue queue;
    struct buf record; /* constant once the lock is held */
    uint64_t claimed_token;
    struct skv_watch *watch;
    struct buf watched_key;
    bool may_own_key; /* now or later, because a claim may still be in flight */
    bool unresolved;  /* no read has found another owner since such a claim */
    uint32_t late_attempt_count;
    bool cleaning_up;
    int final_code; /* of the release, or of the failed acquisition */

    atomic_bool stopping;   /* skv_lock_release was called */
    pthread_mutex_t *mutex; /* the scheduler's; guards all below */
    pthread_cond_t changed;
    enum lock_state state;
    uint64_t token;
    struct skv_step guard;
    uint64_t deadline_ms;
    int acquire_code;                   /* of LOCK_FAILED */
    char problem[SKV_ERROR_TEXT_BYTES]; /* why the last attempt or renewal failed */
    bool finished;                      /* the scheduler no longer uses the lock */
    int release_code;
    struct rpc_timer *notifier; /* calls `notify`; NULL: skv_lock_notify was not called */
    void (*notify)(void *context);
    void *notify_context;
};

/* ---- lock.c ---- */
/* Mutex held. As skv_lock_remaining_ms; enforces invariant 2. */
uint32_t lock__remaining_ms(struct skv_lock *lock);
/* Mutex held. Reports a change of `state` or `finished` to the application. */
void lock__announce(struct skv_lock *lock);
void lock__note_problem(struct skv_lock *lock, int code);

/* ---- scheduler.c ---- */
/* Starts the acquisition. False: the scheduler's thread cannot be started. */
bool lock__attach(struct skv_lock *lock);
/* After `finished`. */
void lock__detach(struct skv_lock *lock);
/* Any thread, mutex held. Runs the sleeping step and lock__queue_stay no later than `at_ms`. */
void lock__schedule(struct skv_lock *lock, uint64_t at_ms);
/* The same without the mutex. */
void lock__wake_at(struct skv_lock *lock, uint64_t at_ms);
/* Runs `step` at `until_ms`, or earlier after any event. So the step must check its condition. */
void lock__sleep(struct skv_lock *lock, uint64_t until_ms, lock_step_fn step);
/* The last step. It reports `final_code`. */
void lock__finish(struct skv_lock *lock);

/* ---- request.c: `then` always runs, and never before the function returns ---- */
void lock__get(struct skv_lock *lock, const struct buf *key, lock_result_fn then);
void lock__txn(struct skv_lock *lock, const struct txn_step *steps, uint32_t count,
               lock_result_fn then);
/* Uses lock->touch, whereas the others use lock->request. */
void lock__touch(struct skv_lock *lock, const struct buf *key, uint32_t ttl_ms,
                 lock_result_fn then);
/* `number` is the version or the TTL. `value` may be NULL. */
struct txn_step lock__txn_step(enum txn_step_kind kind, const struct buf *key,
                               const struct buf *value, uint64_t number);
bool lock__is_transient(int code);

/* ---- acquire.c, hold.c: steps ---- */
void lock__acquire(struct skv_lock *lock);
void lock__hold(struct skv_lock *lock);
/* Removes what a failed acquisition may have written, so that others need not wait for its TTL. */
void lock__withdraw(struct skv_lock *lock, int code);
/* Mutex held. lock->request has written the record. */
void lock__extend(struct skv_lock *lock);

/* ---- queue.c ---- */
void lock__queue_init(struct lock_queue *queue, struct bytes lock_key);
void lock__queue_deinit(struct lock_queue *queue);
/* Joins the queue if it is not empty, and finds the predecessor. `then` gets SKV_OK if there is
 * none, SKV_BUSY if `predecessor_key` names it, or a failure. */
void lock__queue_check(struct skv_lock *lock, lock_result_fn then);
bool lock__queue_should_join(const struct skv_lock *lock);
/* Joins, and repeats the last lock__queue_check. */
void lock__queue_join(struct skv_lock *lock);
/* Not a step: sends a touch if one is due. */
void lock__queue_stay(struct skv_lock *lock);
/* Leaves, and finishes the lock. */
void lock__queue_leave(struct skv_lock *lock);

#endif
