/* The steps that renew and delete a lock's key. Thread: the scheduler. See lock_internal.h. */
#include "client/lock/lock_internal.h"

#include <stdio.h>

/* ---- releasing ---- */

static void delete_record(struct skv_lock *lock, const struct buf *record, lock_result_fn then)
{
    const struct txn_step steps[] = {lock__txn_step(TXN_IF_VALUE, &lock->key, record, 0),
                                     lock__txn_step(TXN_DELETE, &lock->key, NULL, 0)};
    lock__txn(lock, steps, 2, then);
}

static void on_deleted(struct skv_lock *lock, int code)
{
    if (lock__is_transient(code)) {
        lock__finish(lock); /* the caller should not wait for a second timeout */
    } else {
        lock__queue_leave(lock);
    }
}

static void on_released(struct skv_lock *lock, int code)
{
    lock->final_code = code;
    on_deleted(lock, code);
}

static void on_claim_deleted(struct skv_lock *lock, int code)
{
    if (code == SKV_VERSION_MISMATCH && lock->record.size > 0) {
        delete_record(lock, &lock->record, on_deleted);
    } else {
        on_deleted(lock, code);
    }
}

void lock__withdraw(struct skv_lock *lock, int code)
{
    lock->cleaning_up = true;
    lock->final_code = code;
    if (lock->may_own_key) {
        delete_record(lock, &lock->claim, on_claim_deleted);
    } else {
        lock__queue_leave(lock);
    }
}

/* ---- renewing ---- */

/* The last tenth of the TTL allows for clock drift, and for the holder to stop. */
void lock__extend(struct skv_lock *lock)
{
    lock->deadline_ms = lock->request.sent_ms + lock->ttl_ms - lock->ttl_ms / 10;
    lock->due_ms = lock->request.sent_ms + lock->ttl_ms / LOCK_RENEWALS_PER_TTL;
    lock->problem[0] = '\0';
}

static void on_renewed(struct skv_lock *lock, int code)
{
    if (code != SKV_OK && code != SKV_VERSION_MISMATCH) {
        lock__note_problem(lock, code);
        lock->due_ms = lock_clock_ms() + LOCK_RETRY_MS;
    }
    pthread_mutex_lock(lock->mutex);
    bool held = lock__remaining_ms(lock) > 0;
    if (held && code == SKV_OK) {
        lock__extend(lock);
    } else if (held && code == SKV_VERSION_MISMATCH) {
        lock->state = LOCK_LOST;
        (void)snprintf(lock->problem, sizeof(lock->problem), "its key was deleted or overwritten");
        lock__announce(lock);
    }
    pthread_mutex_unlock(lock->mutex);
    lock__hold(lock);
}

void lock__hold(struct skv_lock *lock)
{
    if (lock->stopping) {
        lock->cleaning_up = true;
        delete_record(lock, &lock->record, on_released);
    } else if (skv_lock_remaining_ms(lock) == 0) {
        lock__sleep(lock, UINT64_MAX, lock__hold);
    } else if (lock_clock_ms() < lock->due_ms) {
        lock__sleep(lock, lock->due_ms, lock__hold);
    } else {
        const struct txn_step steps[] = {
            lock__txn_step(TXN_IF_VALUE, &lock->key, &lock->record, 0),
            lock__txn_step(TXN_PUT_TTL, &lock->key, &lock->record, lock->ttl_ms)};
        lock__txn(lock, steps, 2, on_renewed);
    }
}
