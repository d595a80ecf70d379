/* The steps that acquire a lock. Thread: the scheduler. See lock_internal.h.
 *
 *   lock__acquire --> check the queue --> read the key --> claim --> confirm --> lock__hold
 *        ^                   |                 |             |          |
 *        |                   +-----------------+-------------+----------+
 *        |                   v
 *        +-- pause, join -- on_failed_attempt --> lock__withdraw
 *            or watch */
#include "client/lock/lock_internal.h"

#include "base/assert.h"
#include "client/watch/watch_polling.h"

enum {
    RECHECK_MS = 10000, /* a waiter starts again if its watch is silent for this long */
    LATE_ATTEMPTS = 2,  /* after wait_ms, to learn the outcome of a claim */
};

static void on_failed_attempt(struct skv_lock *lock, int code);

static void close_watch(struct skv_lock *lock)
{
    skv_watch_close(lock->watch);
    lock->watch = NULL;
    buf_deinit(&lock->watched_key);
}

static void give_up(struct skv_lock *lock, int code)
{
    close_watch(lock);
    lock__note_problem(lock, code);
    lock__withdraw(lock, code);
}

/* ---- one attempt ---- */

static struct lock_record own_record(const struct skv_lock *lock, uint64_t token)
{
    struct lock_record record;
    bool valid = lock_record_decode(buf_view(&lock->claim), &record);
    ASSERT(valid);
    record.token = token;
    return record;
}

/* False: the application has canceled the acquisition. */
static bool become_holder(struct skv_lock *lock)
{
    pthread_mutex_lock(lock->mutex);
    bool wanted = lock->state == LOCK_ACQUIRING;
    if (wanted) {
        lock__extend(lock);
        lock->token = lock->claimed_token;
        lock->guard = (struct skv_step){.kind = SKV_IF_VALUE,
                                        .key = lock->key.data,
                                        .key_size = lock->key.size,
                                        .value = lock->record.data,
                                        .value_size = lock->record.size};
        lock->state = LOCK_HELD;
        lock__announce(lock);
    }
    pthread_mutex_unlock(lock->mutex);
    return wanted;
}

static void on_confirmed(struct skv_lock *lock, int code)
{
    if (code != SKV_OK && code != SKV_VERSION_MISMATCH) {
        on_failed_attempt(lock, code);
    } else if (code != SKV_OK || lock_clock_ms() - lock->request.sent_ms > lock->ttl_ms / 2) {
        /* The claim has expired, or too little of the TTL is left. */
        on_failed_attempt(lock, SKV_UNAVAILABLE);
    } else if (become_holder(lock)) {
        close_watch(lock);
        lock__hold(lock);
    } else {
        give_up(lock, SKV_CANCELED);
    }
}

/* The last reply has shown that this acquisition owns the key. `token` is the stored record's. */
static void confirm(struct skv_lock *lock, uint64_t token)
{
    lock->unresolved = true;
    lock->claimed_token = token != 0 ? token : lock->request.version;
    const struct lock_record record = own_record(lock, lock->claimed_token);
    lock_record_encode(&record, &lock->record);
    const struct txn_step steps[] = {
        lock__txn_step(TXN_IF_VERSION, &lock->key, NULL, lock->request.version),
        lock__txn_step(TXN_PUT_TTL, &lock->key, &lock->record, lock->ttl_ms),
        lock__txn_step(TXN_DELETE, &lock->queue.waiter_key, NULL, 0)};
    lock__txn(lock, steps, lock->queue.joined_ms != 0 ? 3 : 2, on_confirmed);
}

/* SKV_VERSION_MISMATCH: another claim came first, possibly a delayed one of this acquisition. */
static void on_claimed(struct skv_lock *lock, int code)
{
    lock->may_own_key |= code == SKV_OK || lock->request.outcome == SKV_UNKNOWN;
    lock->unresolved = lock->may_own_key;
    if (code == SKV_OK) {
        confirm(lock, 0);
    } else {
        on_failed_attempt(lock, code);
    }
}

static void claim(struct skv_lock *lock)
{
    if (lock->stopping) {
        give_up(lock, SKV_CANCELED);
        return;
    }
    const struct txn_step steps[] = {
        lock__txn_step(TXN_IF_VERSION, &lock->key, NULL, 0),
        lock__txn_step(TXN_PUT_TTL, &lock->key, &lock->claim, lock->ttl_ms)};
    lock__txn(lock, steps, 2, on_claimed);
}

static void on_key_read(struct skv_lock *lock, int code)
{
    struct lock_record record;
    if (code == SKV_NOT_FOUND) {
        claim(lock);
    } else if (code != SKV_OK) {
        on_failed_attempt(lock, code);
    } else if (!lock_record_decode(buf_view(&lock->request.value), &record)) {
        give_up(lock, SKV_INVALID);
    } else if (bytes_equal(record.owner, own_record(lock, 0).owner)) {
        confirm(lock, record.token);
    } else {
        lock->unresolved = false;
        on_failed_attempt(lock, SKV_BUSY);
    }
}

static void on_queue_checked(struct skv_lock *lock, int code)
{
    if (code == SKV_OK) {
        lock__get(lock, &lock->key, on_key_read);
    } else {
        on_failed_attempt(lock, code);
    }
}

void lock__acquire(struct skv_lock *lock)
{
    if (lock->stopping) {
        give_up(lock, SKV_CANCELED);
    } else if (lock->unresolved) {
        lock__get(lock, &lock->key, on_key_read);
    } else {
        lock__queue_check(lock, on_queue_checked);
    }
}

/* ---- waiting ---- */

static bool may_sleep(const struct skv_lock *lock)
{
    return !lock->stopping && lock_clock_ms() < lock->due_ms;
}

static void limit_wait(struct skv_lock *lock, uint32_t wait_ms)
{
    uint32_t left_ms = lock_clock_left_ms(lock->give_up_ms, wait_ms);
    lock->due_ms = lock_clock_ms() + left_ms;
}

static void await_retry(struct skv_lock *lock)
{
    if (may_sleep(lock)) {
        lock__sleep(lock, lock->due_ms, await_retry);
    } else {
        lock__acquire(lock);
    }
}

static void retry_later(struct skv_lock *lock)
{
    lock->due_ms = lock_clock_ms() + LOCK_RETRY_MS;
    await_retry(lock);
}

static void await_removal(struct skv_lock *lock)
{
    enum skv_change_kind newest = SKV_CHANGE_PUT;
    const struct skv_change *change;
    while ((change = skv_watch_next(lock->watch, 0))->outcome == SKV_DONE) {
        newest = change->kind;
        limit_wait(lock, RECHECK_MS);
    }
    struct lock_queue *queue = &lock->queue;
    if (change->code == SKV_DENIED) {
        close_watch(lock);
    } else if (newest == SKV_CHANGE_PUT && !queue->expired && may_sleep(lock)) {
        lock__sleep(lock, lock->due_ms, await_removal);
        return;
    }
    bool is_first = queue->predecessor_key.size == 0 && !queue->refused && !queue->expired;
    queue->refused = false;
    if (is_first && (newest == SKV_CHANGE_DELETE || newest == SKV_CHANGE_EXPIRED)) {
        claim(lock);
    } else {
        lock__acquire(lock);
    }
}

static void await_watch(struct skv_lock *lock)
{
    int code = watch_connection_state(lock->watch, NULL, 0);
    if (code == SKV_OK) {
        lock__acquire(lock); /* to see a removal that preceded the watch */
    } else if (code == SKV_UNAVAILABLE && may_sleep(lock)) {
        /* Not every refusal calls on_watch_ready. */
        lock__sleep(lock, lock_clock_ms() + LOCK_RETRY_MS, await_watch);
    } else {
        close_watch(lock);
        retry_later(lock);
    }
}

/* Any thread. */
static void on_watch_ready(void *lock)
{
    lock__wake_at(lock, lock_clock_ms());
}

static void open_watch(struct skv_lock *lock, struct bytes key)
{
    const struct skv_watch_options options = {.size = sizeof(options),
                                              .key = key.data,
                                              .key_size = key.size,
                                              .ready = on_watch_ready,
                                              .ready_context = lock};
    struct skv_watch *watch = NULL;
    int code = watch_start(lock->client, &options, &watch, NULL, 0);
    close_watch(lock); /* afterwards, so that the stream stays open */
    if (code != SKV_OK) {
        retry_later(lock);
        return;
    }
    lock->watch = watch;
    buf_append_bytes(&lock->watched_key, key);
    watch_report_opening(watch);
    limit_wait(lock, LOCK_REQUEST_MS);
    await_watch(lock);
}

static void wait_for_turn(struct skv_lock *lock)
{
    const struct buf *predecessor = &lock->queue.predecessor_key;
    struct bytes key = buf_view(predecessor->size > 0 ? predecessor : &lock->key);
    if (lock__queue_should_join(lock)) {
        lock__queue_join(lock);
    } else if (!bytes_equal(key, buf_view(&lock->watched_key))) {
        open_watch(lock, key);
    } else {
        limit_wait(lock, RECHECK_MS);
        await_removal(lock);
    }
}

static void on_failed_attempt(struct skv_lock *lock, int code)
{
    int reported = code == SKV_VERSION_MISMATCH ? SKV_BUSY : code;
    bool is_late = lock_clock_ms() >= lock->give_up_ms &&
                   (!lock->unresolved || lock->late_attempt_count++ >= LATE_ATTEMPTS);
    if (is_late || lock->stopping || (reported != SKV_BUSY && !lock__is_transient(code))) {
        give_up(lock, reported);
        return;
    }
    lock__note_problem(lock, reported);
    if (code == SKV_BUSY) {
        wait_for_turn(lock);
    } else if (code == SKV_VERSION_MISMATCH) {
        lock__acquire(lock);
    } else {
        retry_later(lock);
    }
}
