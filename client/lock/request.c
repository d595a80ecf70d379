/* Sends the requests of a lock, and passes their replies to the scheduler. See lock_internal.h.
 *
 * A lock has at most two requests in flight. They are exempt from the client's limit, so commands
 * that wait for a stalled group cannot block a renewal. */
#include "client/lock/lock_internal.h"

#include "base/assert.h"
#include "base/min_max.h"
#include "client/client_internal.h"

/* SKV_BUSY and SKV_TIMEOUT have their own meanings for locks. */
static int request_code(int code)
{
    bool transient = code == SKV_BUSY || code == SKV_TIMEOUT || code == SKV_CANCELED ||
                     code == SKV_IO || code == SKV_SESSION_EXPIRED;
    return transient ? SKV_UNAVAILABLE : code;
}

bool lock__is_transient(int code)
{
    return code == SKV_UNAVAILABLE || code == SKV_SLOW_DOWN;
}

/* Any thread. */
static void on_reply(void *context, const struct skv_result *result)
{
    struct lock_request *request = context;
    pthread_mutex_t *mutex = request->lock->mutex;
    request->outcome = result->outcome;
    request->code = request_code(result->code);
    request->version = result->version;
    buf_deinit(&request->value);
    buf_append(&request->value, result->value, result->value_size);
    pthread_mutex_lock(mutex); /* so that the lock cannot finish before it is scheduled */
    request->answered = true;
    lock__schedule(request->lock, lock_clock_ms());
    pthread_mutex_unlock(mutex);
}

/* A renewal is useless after the deadline, and a cleanup after the TTL. */
static uint32_t timeout_ms(const struct skv_lock *lock)
{
    if (lock->cleaning_up) {
        return (uint32_t)min_of(lock->ttl_ms, LOCK_REQUEST_MS);
    }
    return lock->token != 0 ? lock_clock_left_ms(lock->deadline_ms, LOCK_REQUEST_MS)
                            : LOCK_REQUEST_MS;
}

static void start(struct lock_request *request, struct bytes key, struct skv_command command,
                  lock_result_fn then)
{
    ASSERT(request->then == NULL);
    request->then = then;
    request->sent_ms = lock_clock_ms();
    command.key = key.data;
    command.key_size = key.size;
    command.timeout_ms = timeout_ms(request->lock);
    int error = client_start(request->lock->client, &command, CLIENT_UNLIMITED, on_reply, request);
    if (error != 0) {
        on_reply(request,
                 &(struct skv_result){.outcome = SKV_NOT_DONE, .code = client_code(error)});
    }
}

void lock__get(struct skv_lock *lock, const struct buf *key, lock_result_fn then)
{
    start(&lock->request, buf_view(key), (struct skv_command){.op = SKV_GET}, then);
}

void lock__touch(struct skv_lock *lock, const struct buf *key, uint32_t ttl_ms, lock_result_fn then)
{
    const struct skv_command command = {.op = SKV_TOUCH, .expected = ttl_ms};
    start(&lock->touch, buf_view(key), command, then);
}

void lock__txn(struct skv_lock *lock, const struct txn_step *steps, uint32_t count,
               lock_result_fn then)
{
    struct buf packed = {0};
    txn_put(&packed, steps, count);
    const struct skv_command command = {
        .op = SKV_TXN, .value = packed.data, .value_size = packed.size};
    start(&lock->request, steps[0].key, command, then);
    buf_deinit(&packed);
}

struct txn_step lock__txn_step(enum txn_step_kind kind, const struct buf *key,
                               const struct buf *value, uint64_t number)
{
    return (struct txn_step){.kind = kind,
                             .key = buf_view(key),
                             .value = value != NULL ? buf_view(value) : BYTES_EMPTY,
                             .version = number};
}
