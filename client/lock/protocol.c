/* The thread of a lock: acquires, renews and releases it by the protocol in docs/guide/locks.md.
 * Every write is conditional, so a delayed request cannot disturb a later holder. */
#include "client/lock/lock_internal.h"

#include "base/assert.h"
#include "client/reason.h"

#include <stdio.h>

enum {
    REQUEST_MS = 5000,
    RETRY_MS = 100,
    RECHECK_MS = 10000, /* a waiter reads the key if its watch is silent for this long */
    LATE_ATTEMPTS = 2,  /* after wait_ms, to learn the outcome of a claim */
};

/* SKV_BUSY and SKV_TIMEOUT have their own meanings for locks. */
static int request_code(int code)
{
    bool transient = code == SKV_BUSY || code == SKV_TIMEOUT || code == SKV_CANCELED ||
                     code == SKV_IO || code == SKV_SESSION_EXPIRED;
    return transient ? SKV_UNAVAILABLE : code;
}

static struct skv_step step_of(const struct skv_lock *lock, enum skv_step_kind kind,
                               const struct buf *value, uint64_t number)
{
    return (struct skv_step){.kind = kind,
                             .key = lock->key.data,
                             .key_size = lock->key.size,
                             .value = value != NULL ? value->data : NULL,
                             .value_size = value != NULL ? value->size : 0,
                             .version = number};
}

/* Puts `record` with the TTL, or deletes the key if `record` is NULL. */
static struct skv_result write_if(struct skv_lock *lock, struct skv_step condition,
                                  const struct buf *record, uint32_t timeout_ms)
{
    const struct skv_step steps[] = {
        condition, record != NULL ? step_of(lock, SKV_THEN_PUT_TTL, record, lock->ttl_ms)
                                  : step_of(lock, SKV_THEN_DELETE, NULL, 0)};
    struct skv_result result;
    result.code =
        request_code(skv_txn(lock->client, steps, 2, sizeof(steps[0]), timeout_ms, &result));
    return result;
}

/* Mutex held. The last tenth of the TTL allows for clock drift, and for the holder to stop. */
static void extend(struct skv_lock *lock, uint64_t sent_ms)
{
    lock->deadline_ms = sent_ms + lock->ttl_ms - lock->ttl_ms / 10;
    lock->renew_ms = sent_ms + lock->ttl_ms / 4;
    lock->problem[0] = '\0';
}

/* Sleeps until then, or until the watch has a change. False if the lock is being released. */
static bool pause_until(struct skv_lock *lock, uint64_t until_ms)
{
    pthread_mutex_lock(&lock->mutex);
    while (!lock->stopping && !lock->watch_ready && lock__wait(lock, until_ms)) {
    }
    lock->watch_ready = false;
    bool stopping = lock->stopping;
    pthread_mutex_unlock(&lock->mutex);
    return !stopping;
}

/* ---- acquiring ---- */

/* A key that this acquisition owns. */
struct ownership {
    uint64_t version;
    uint64_t token;
};

static struct lock_record own_record(const struct skv_lock *lock, uint64_t token)
{
    struct lock_record record;
    bool valid = lock_record_decode(buf_view(&lock->claim), &record);
    ASSERT(valid);
    record.token = token;
    return record;
}

/* SKV_OK: an earlier claim succeeded. SKV_NOT_FOUND: the lock is free. SKV_BUSY: it is taken. */
static int read_key(struct skv_lock *lock, struct ownership *out)
{
    struct skv_result row;
    struct lock_record record;
    int code =
        request_code(skv_get(lock->client, lock->key.data, lock->key.size, REQUEST_MS, &row));
    if (code != SKV_OK) {
        return code;
    }
    if (!lock_record_decode(bytes_of(row.value, row.value_size), &record)) {
        code = SKV_INVALID;
    } else if (!bytes_equal(record.owner, own_record(lock, 0).owner)) {
        code = SKV_BUSY;
    } else {
        *out = (struct ownership){row.version, record.token != 0 ? record.token : row.version};
    }
    skv_result_free(&row);
    return code;
}

static int claim(struct skv_lock *lock, struct ownership *out)
{
    struct skv_result result =
        write_if(lock, step_of(lock, SKV_IF_VERSION, NULL, 0), &lock->claim, REQUEST_MS);
    lock->may_own_key = lock->may_own_key || result.outcome != SKV_NOT_DONE;
    *out = (struct ownership){result.version, result.version};
    return result.code;
}

static int confirm(struct skv_lock *lock, struct ownership owned)
{
    const struct lock_record record = own_record(lock, owned.token);
    lock_record_encode(&record, &lock->record);
    uint64_t sent_ms = lock_clock_ms();
    const struct skv_step unchanged = step_of(lock, SKV_IF_VERSION, NULL, owned.version);
    int code = write_if(lock, unchanged, &lock->record, REQUEST_MS).code;
    if (code != SKV_OK && code != SKV_VERSION_MISMATCH) {
        return code;
    }
    pthread_mutex_lock(&lock->mutex);
    if (lock->stopping) {
        code = SKV_CANCELED;
    } else if (code != SKV_OK || lock_clock_ms() - sent_ms > lock->ttl_ms / 2) {
        code = SKV_UNAVAILABLE; /* the claim has expired, or too little of the TTL is left */
    } else {
        extend(lock, sent_ms);
        lock->token = owned.token;
        lock->guard = step_of(lock, SKV_IF_VALUE, &lock->record, 0);
        lock->state = LOCK_HELD;
        pthread_cond_broadcast(&lock->changed);
    }
    pthread_mutex_unlock(&lock->mutex);
    return code;
}

/* SKV_VERSION_MISMATCH: another claim came first, possibly a delayed one of this acquisition. */
static int attempt(struct skv_lock *lock, bool seen_free)
{
    struct ownership owned = {0};
    int code = seen_free ? SKV_NOT_FOUND : read_key(lock, &owned);
    if (code == SKV_NOT_FOUND) {
        code = pause_until(lock, 0) ? claim(lock, &owned) : SKV_CANCELED;
    }
    return code == SKV_OK ? confirm(lock, owned) : code;
}

static void on_watch_ready(void *context)
{
    struct skv_lock *lock = context;
    pthread_mutex_lock(&lock->mutex);
    lock->watch_ready = true;
    pthread_cond_broadcast(&lock->changed);
    pthread_mutex_unlock(&lock->mutex);
}

static void open_watch(struct skv_lock *lock)
{
    const struct skv_watch_options options = {.size = sizeof(options),
                                              .key = lock->key.data,
                                              .key_size = lock->key.size,
                                              .ready = on_watch_ready,
                                              .ready_context = lock};
    uint32_t timeout_ms = lock_clock_left_ms(lock->give_up_ms, REQUEST_MS);
    if (skv_watch_open(lock->client, &options, timeout_ms, &lock->watch, NULL, 0) != SKV_OK) {
        (void)pause_until(lock, lock_clock_ms() + RETRY_MS);
    }
}

static void close_watch(struct skv_lock *lock)
{
    skv_watch_close(lock->watch);
    lock->watch = NULL;
}

/* True if the key's newest change removed it. False if the key must be read again. */
static bool wait_until_free(struct skv_lock *lock)
{
    uint64_t until_ms = 0;
    enum skv_change_kind newest = SKV_CHANGE_PUT;
    for (;;) {
        const struct skv_change *change = skv_watch_next(lock->watch, 0);
        if (change->outcome == SKV_DONE || until_ms == 0) {
            until_ms = lock_clock_ms() + lock_clock_left_ms(lock->give_up_ms, RECHECK_MS);
        }
        if (change->outcome == SKV_DONE) {
            newest = change->kind;
        } else if (change->code == SKV_DENIED) {
            close_watch(lock);
            return false;
        } else if (newest != SKV_CHANGE_PUT) {
            return newest != SKV_CHANGE_LOST;
        } else if (lock_clock_ms() >= until_ms || !pause_until(lock, until_ms)) {
            return false;
        }
    }
}

static void note_problem(struct skv_lock *lock, int code)
{
    char reason[SKV_ERROR_TEXT_BYTES];
    client__reason(lock->client, code, reason, sizeof(reason));
    const char *text = code == SKV_BUSY          ? "the lock has another holder"
                       : code == SKV_INVALID     ? LOCK_OTHER_DATA
                       : code == SKV_UNAVAILABLE ? "the cluster did not answer in time"
                                                 : reason;
    pthread_mutex_lock(&lock->mutex);
    (void)snprintf(lock->problem, sizeof(lock->problem), "%s", text);
    pthread_mutex_unlock(&lock->mutex);
}

static int acquire(struct skv_lock *lock)
{
    bool seen_free = false;
    uint32_t late_attempts = 0;
    while (pause_until(lock, 0)) {
        int code = attempt(lock, seen_free);
        bool taken = code == SKV_BUSY || code == SKV_VERSION_MISMATCH;
        if (!taken && code != SKV_UNAVAILABLE && code != SKV_SLOW_DOWN) {
            return code;
        }
        bool unresolved = lock->may_own_key && code != SKV_BUSY;
        if (lock_clock_ms() >= lock->give_up_ms &&
            (!unresolved || late_attempts++ == LATE_ATTEMPTS)) {
            return taken ? SKV_BUSY : code;
        }
        note_problem(lock, taken ? SKV_BUSY : code);
        seen_free = false;
        if (!taken) {
            (void)pause_until(lock, lock_clock_ms() + RETRY_MS);
        } else if (lock->watch == NULL) {
            open_watch(lock); /* the next attempt sees a release that preceded the watch */
        } else if (!unresolved) {
            seen_free = wait_until_free(lock);
        }
    }
    return SKV_CANCELED;
}

/* ---- holding and releasing ---- */

static void renew(struct skv_lock *lock, uint32_t remaining_ms)
{
    uint64_t sent_ms = lock_clock_ms();
    uint32_t timeout_ms = remaining_ms < REQUEST_MS ? remaining_ms : REQUEST_MS;
    int code = write_if(lock, lock->guard, &lock->record, timeout_ms).code;
    if (code != SKV_OK && code != SKV_VERSION_MISMATCH) {
        note_problem(lock, code);
        lock->renew_ms = lock_clock_ms() + RETRY_MS;
        return;
    }
    pthread_mutex_lock(&lock->mutex);
    bool held = lock__remaining_ms(lock) > 0;
    if (held && code == SKV_OK) {
        extend(lock, sent_ms);
    } else if (held) {
        lock->state = LOCK_LOST;
        (void)snprintf(lock->problem, sizeof(lock->problem), "its key was deleted or overwritten");
        pthread_cond_broadcast(&lock->changed);
    }
    pthread_mutex_unlock(&lock->mutex);
}

/* Returns when skv_lock_release is called. */
static void hold(struct skv_lock *lock)
{
    while (pause_until(lock, lock->renew_ms)) {
        uint32_t remaining_ms = skv_lock_remaining_ms(lock);
        if (remaining_ms > 0) {
            renew(lock, remaining_ms);
        } else {
            lock->renew_ms = UINT64_MAX;
        }
    }
}

static int delete_record(struct skv_lock *lock, const struct buf *record)
{
    uint32_t timeout_ms = lock->ttl_ms < REQUEST_MS ? lock->ttl_ms : REQUEST_MS;
    return write_if(lock, step_of(lock, SKV_IF_VALUE, record, 0), NULL, timeout_ms).code;
}

/* Removes what a failed acquisition may have written, so that others need not wait for its TTL. */
static void withdraw(struct skv_lock *lock)
{
    if (lock->may_own_key && delete_record(lock, &lock->claim) == SKV_VERSION_MISMATCH &&
        lock->record.size > 0) {
        (void)delete_record(lock, &lock->record);
    }
}

void *lock__run(void *context)
{
    struct skv_lock *lock = context;
    int acquire_code = acquire(lock);
    int release_code = SKV_OK;
    close_watch(lock);
    if (acquire_code == SKV_OK) {
        hold(lock);
        release_code = delete_record(lock, &lock->record);
    } else {
        note_problem(lock, acquire_code);
        withdraw(lock);
    }
    pthread_mutex_lock(&lock->mutex);
    if (lock->state == LOCK_ACQUIRING) {
        lock->state = LOCK_FAILED;
        lock->acquire_code = acquire_code;
    }
    lock->release_code = release_code;
    lock->finished = true;
    pthread_cond_broadcast(&lock->changed);
    pthread_mutex_unlock(&lock->mutex);
    return NULL;
}
