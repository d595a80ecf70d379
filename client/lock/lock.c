/* The public functions of locks. See lock_internal.h. */
#include "client/lock/lock_internal.h"

#include "base/threads/condition.h"
#include "client/client_internal.h"
#include "client/sized_options.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define INHERITED "the lock belongs to the process that started it, and does not survive fork()"

static void explain(char *why, size_t why_size, const char *text)
{
    (void)snprintf(why, why != NULL ? why_size : 0, "%s", text);
}

/* A forked child lacks the scheduler, and its copy of the mutex may be locked. */
static bool is_inherited(const struct skv_lock *lock)
{
    return lock->process != getpid();
}

static uint64_t deadline_after(uint32_t wait_ms)
{
    return wait_ms == SKV_WAIT_FOREVER ? UINT64_MAX : lock_clock_ms() + wait_ms;
}

void lock__announce(struct skv_lock *lock)
{
    pthread_cond_broadcast(&lock->changed);
    if (lock->notifier != NULL) {
        rpc_timer_set(lock->notifier, clock_now_ns(lock->client->clock));
    }
}

void lock__note_problem(struct skv_lock *lock, int code)
{
    char reason[SKV_ERROR_TEXT_BYTES];
    client_reason(lock->client, code, reason, sizeof(reason));
    const char *text = code == SKV_BUSY      ? "the lock has another holder or an earlier waiter"
                       : code == SKV_INVALID ? LOCK_OTHER_DATA
                       : code == SKV_UNAVAILABLE ? "the cluster did not answer in time"
                                                 : reason;
    pthread_mutex_lock(lock->mutex);
    (void)snprintf(lock->problem, sizeof(lock->problem), "%s", text);
    pthread_mutex_unlock(lock->mutex);
}

uint32_t lock__remaining_ms(struct skv_lock *lock)
{
    if (lock->state != LOCK_HELD) {
        return 0;
    }
    uint32_t remaining_ms = lock_clock_left_ms(lock->deadline_ms, UINT32_MAX);
    if (remaining_ms == 0) {
        lock->state = LOCK_LOST;
        lock__announce(lock);
    }
    return remaining_ms;
}

/* Mutex held. May return early. False if `until_ms` had already passed. */
static bool wait_for_change(struct skv_lock *lock, uint64_t until_ms)
{
    uint32_t wait_ms = lock_clock_left_ms(until_ms, UINT32_MAX);
    if (wait_ms == 0) {
        return false;
    }
    if (lock->state == LOCK_HELD) {
        uint32_t remaining_ms = lock__remaining_ms(lock);
        wait_ms = wait_ms < remaining_ms ? wait_ms : remaining_ms;
        wait_ms = wait_ms < LOCK_CLOCK_CHECK_MS ? wait_ms : LOCK_CLOCK_CHECK_MS;
    }
    condition_wait_for(&lock->changed, lock->mutex, wait_ms * NS_PER_MS);
    return true;
}

/* ---- acquiring ---- */

static int check_options(const struct skv_lock_options *options, char *why, size_t why_size)
{
    if (!sized_options_check(options, sizeof(*options), "skv_lock_options", why, why_size)) {
        return SKV_INVALID;
    }
    if (options->ttl_ms != 0 && options->ttl_ms < SKV_LOCK_TTL_MS_MIN) {
        (void)snprintf(why, why_size, "the lock's TTL is %u ms, but the minimum is %d ms",
                       options->ttl_ms, SKV_LOCK_TTL_MS_MIN);
        return SKV_INVALID;
    }
    if (options->value == NULL && options->value_size > 0) {
        (void)snprintf(why, why_size, "value is NULL, but its size is %zu", options->value_size);
        return SKV_INVALID;
    }
    if (options->value_size > LOCK_VALUE_BYTES_MAX) {
        (void)snprintf(why, why_size, "the lock's value has %zu bytes, but the maximum is %d",
                       options->value_size, LOCK_VALUE_BYTES_MAX);
        return SKV_TOO_LARGE;
    }
    return SKV_OK;
}

static struct skv_lock *create(struct skv_client *client, const struct skv_lock_options *options)
{
    struct skv_lock *lock = mem_calloc(1, sizeof(*lock));
    lock->client = client;
    lock->process = getpid();
    lock->ttl_ms = options->ttl_ms != 0 ? options->ttl_ms : SKV_LOCK_TTL_MS_DEFAULT;
    lock->give_up_ms = deadline_after(options->wait_ms);
    lock->request.lock = lock;
    lock->touch.lock = lock;
    struct buf owner = {0};
    lock_id_append_random(&owner);
    const struct lock_record claim = {.owner = buf_view(&owner),
                                      .value = bytes_of(options->value, options->value_size)};
    lock_record_encode(&claim, &lock->claim);
    buf_deinit(&owner);
    condition_init(&lock->changed);
    return lock;
}

static void destroy(struct skv_lock *lock)
{
    pthread_cond_destroy(&lock->changed);
    lock__queue_deinit(&lock->queue);
    buf_deinit(&lock->request.value);
    buf_deinit(&lock->touch.value);
    buf_deinit(&lock->record);
    buf_deinit(&lock->claim);
    buf_deinit(&lock->key);
    free(lock);
}

int skv_lock_start(struct skv_client *client, const struct skv_lock_options *options,
                   struct skv_lock **out, char *why, size_t why_size)
{
    if (client__is_inherited(client)) {
        (void)snprintf(why, why != NULL ? why_size : 0, CLIENT_INHERITED_TEXT);
        return SKV_SHUTDOWN;
    }
    why_size = why != NULL ? why_size : 0;
    int code = check_options(options, why, why_size);
    if (code != SKV_OK) {
        return code;
    }
    struct skv_lock *lock = create(client, options);
    code = lock_key_encode(bytes_of(options->name, options->name_size), &lock->key, why, why_size);
    lock__queue_init(&lock->queue, buf_view(&lock->key));
    if (code == SKV_OK && !lock__attach(lock)) {
        explain(why, why_size, "cannot start the thread for locks; check the process's limits");
        code = SKV_IO;
    }
    if (code != SKV_OK) {
        destroy(lock);
        return code;
    }
    *out = lock;
    return SKV_OK;
}

int skv_lock_wait(struct skv_lock *lock, uint32_t wait_ms, char *why, size_t why_size)
{
    if (is_inherited(lock)) {
        explain(why, why_size, INHERITED);
        return SKV_INVALID;
    }
    uint64_t until_ms = deadline_after(wait_ms);
    pthread_mutex_lock(lock->mutex);
    while (lock->state == LOCK_ACQUIRING && wait_for_change(lock, until_ms)) {
    }
    int code = lock->state == LOCK_ACQUIRING ? SKV_TIMEOUT : lock->acquire_code;
    explain(why, why_size,
            code == SKV_OK         ? ""
            : code == SKV_CANCELED ? skv_code_text(code)
                                   : lock->problem);
    pthread_mutex_unlock(lock->mutex);
    return code;
}

int skv_lock_acquire(struct skv_client *client, const struct skv_lock_options *options,
                     struct skv_lock **out, char *why, size_t why_size)
{
    struct skv_lock *lock = NULL;
    int code = skv_lock_start(client, options, &lock, why, why_size);
    if (code == SKV_OK) {
        code = skv_lock_wait(lock, SKV_WAIT_FOREVER, why, why_size);
    }
    if (code == SKV_OK) {
        *out = lock;
    } else {
        skv_lock_close(lock);
    }
    return code;
}

static void call_application(void *context)
{
    struct skv_lock *lock = context;
    if (client__callbacks_begin()) {
        lock->notify(lock->notify_context);
    }
    client__callbacks_end();
}

int skv_lock_notify(struct skv_lock *lock, void (*changed)(void *context), void *context)
{
    if (is_inherited(lock) || changed == NULL) {
        return SKV_INVALID;
    }
    pthread_mutex_lock(lock->mutex);
    bool is_first = lock->notifier == NULL;
    if (is_first) {
        lock->notify = changed;
        lock->notify_context = context;
        lock->notifier = rpc_timer_create(lock->client->rpc, call_application, lock);
    }
    pthread_mutex_unlock(lock->mutex);
    return is_first ? SKV_OK : SKV_INVALID;
}

/* ---- holding ---- */

uint64_t skv_lock_token(struct skv_lock *lock)
{
    if (is_inherited(lock)) {
        return lock->token;
    }
    pthread_mutex_lock(lock->mutex);
    uint64_t token = lock->token;
    pthread_mutex_unlock(lock->mutex);
    return token;
}

const struct skv_step *skv_lock_guard(struct skv_lock *lock)
{
    return skv_lock_token(lock) != 0 ? &lock->guard : NULL;
}

uint32_t skv_lock_remaining_ms(struct skv_lock *lock)
{
    if (is_inherited(lock)) {
        return 0;
    }
    pthread_mutex_lock(lock->mutex);
    uint32_t remaining_ms = lock__remaining_ms(lock);
    pthread_mutex_unlock(lock->mutex);
    return remaining_ms;
}

static const char *why_not_held(const struct skv_lock *lock)
{
    switch (lock->state) {
    case LOCK_ACQUIRING:
    case LOCK_FAILED:
        return "it was not acquired";
    case LOCK_LOST:
        return lock->problem[0] != '\0' ? lock->problem : "it was not renewed in time";
    case LOCK_RELEASED:
        return "it was released";
    case LOCK_HELD:
        break;
    }
    return lock->problem;
}

int skv_lock_wait_lost(struct skv_lock *lock, uint32_t wait_ms, char *why, size_t why_size)
{
    if (is_inherited(lock)) {
        explain(why, why_size, INHERITED);
        return SKV_OK;
    }
    uint64_t until_ms = deadline_after(wait_ms);
    pthread_mutex_lock(lock->mutex);
    while (lock__remaining_ms(lock) > 0 && wait_for_change(lock, until_ms)) {
    }
    int code = lock->state == LOCK_HELD ? SKV_TIMEOUT : SKV_OK;
    explain(why, why_size, why_not_held(lock));
    pthread_mutex_unlock(lock->mutex);
    return code;
}

/* ---- releasing ---- */

int skv_lock_release(struct skv_lock *lock, uint32_t wait_ms)
{
    if (is_inherited(lock)) {
        return SKV_INVALID;
    }
    uint64_t until_ms = deadline_after(wait_ms);
    pthread_mutex_lock(lock->mutex);
    if (lock->state == LOCK_ACQUIRING) {
        lock->state = LOCK_FAILED;
        lock->acquire_code = SKV_CANCELED;
    } else if (lock__remaining_ms(lock) > 0) {
        lock->state = LOCK_RELEASED;
    }
    if (!atomic_exchange(&lock->stopping, true)) {
        lock__schedule(lock, lock_clock_ms());
        lock__announce(lock);
    }
    while (!lock->finished && wait_for_change(lock, until_ms)) {
    }
    int code = !lock->finished            ? SKV_TIMEOUT
               : lock->state == LOCK_LOST ? SKV_VERSION_MISMATCH
                                          : lock->release_code;
    pthread_mutex_unlock(lock->mutex);
    return code;
}

void skv_lock_close(struct skv_lock *lock)
{
    if (lock != NULL && !is_inherited(lock)) {
        (void)skv_lock_release(lock, SKV_WAIT_FOREVER);
        if (lock->notifier != NULL) {
            rpc_timer_destroy(lock->notifier);
        }
        lock__detach(lock);
        destroy(lock);
    }
}
