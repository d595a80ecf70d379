/* The steps that read and write the queue of a lock's waiters. The queue only orders claims, so
 * mutual exclusion depends on nothing here. Thread: the scheduler. See lock_internal.h. */
#include "client/lock/lock_internal.h"

#include "base/min_max.h"
#include "proto/keys/lock_key.h"

enum {
    QUEUE_TTL_MS = 3600 * 1000,
    QUEUE_TOUCH_MS = 600 * 1000,
    WAITER_TTL_MS_MAX = 30 * 1000,
    PRUNE_ATTEMPTS = 3,
};

static uint32_t waiter_ttl_ms(const struct skv_lock *lock)
{
    return (uint32_t)min_of(lock->ttl_ms, WAITER_TTL_MS_MAX);
}

static void choose_id(struct lock_queue *queue)
{
    buf_clear(&queue->waiter_key);
    buf_append_bytes(&queue->waiter_key, buf_view(&queue->key));
    lock_id_append_random(&queue->waiter_key);
    buf_printf(&queue->waiter_key, LOCK_KEY_SUFFIX);
    queue->listed = false;
    queue->expired = false;
}

static struct bytes own_id(const struct lock_queue *queue)
{
    size_t end = queue->waiter_key.size - (sizeof(LOCK_KEY_SUFFIX) - 1);
    return bytes_of(queue->waiter_key.data + end - LOCK_OWNER_BYTES, LOCK_OWNER_BYTES);
}

void lock__queue_init(struct lock_queue *queue, struct bytes lock_key)
{
    lock_queue_key_encode(lock_key, &queue->key);
    choose_id(queue);
    queue->touch_queue_ms = lock_clock_ms() + QUEUE_TOUCH_MS;
}

void lock__queue_deinit(struct lock_queue *queue)
{
    buf_deinit(&queue->key);
    buf_deinit(&queue->waiter_key);
    buf_deinit(&queue->predecessor_key);
    buf_deinit(&queue->ids);
}

static void report(struct skv_lock *lock, int code)
{
    buf_deinit(&lock->queue.ids); /* a copy for each waiter would take quadratic memory */
    lock->queue.then(lock, code);
}

static void report_position(struct skv_lock *lock)
{
    report(lock, lock->queue.predecessor_key.size > 0 ? SKV_BUSY : SKV_OK);
}

/* ---- pruning ---- */

static void on_pruned(struct skv_lock *lock, int code);

/* Removes the dead IDs from `ids`, the queue's content at `version`. */
static void prune(struct skv_lock *lock, struct bytes ids, uint64_t version)
{
    const struct lock_queue *queue = &lock->queue;
    size_t size = queue->dead_end - queue->dead_start;
    size_t at = size == 0 ? ids.size
                          : lock_ids_find(ids, bytes_of(queue->ids.data + queue->dead_start, size));
    if (at == ids.size) {
        report_position(lock);
        return;
    }
    struct buf rest = {0};
    buf_append(&rest, ids.data, at);
    /* NOLINTNEXTLINE(clang-analyzer-core.NullPointerArithm): the ID was found in `ids` */
    buf_append(&rest, ids.data + at + size, ids.size - at - size);
    const struct txn_step steps[] = {
        lock__txn_step(TXN_IF_VERSION, &queue->key, NULL, version),
        rest.size > 0 ? lock__txn_step(TXN_PUT_TTL, &queue->key, &rest, QUEUE_TTL_MS)
                      : lock__txn_step(TXN_DELETE, &queue->key, NULL, 0)};
    lock__txn(lock, steps, 2, on_pruned);
    buf_deinit(&rest);
}

static void on_read_for_pruning(struct skv_lock *lock, int code)
{
    prune(lock, code == SKV_OK ? buf_view(&lock->request.value) : BYTES_EMPTY,
          lock->request.version);
}

static void on_pruned(struct skv_lock *lock, int code)
{
    if (code == SKV_VERSION_MISMATCH && ++lock->queue.prune_count < PRUNE_ATTEMPTS) {
        lock__get(lock, &lock->queue.key, on_read_for_pruning);
    } else {
        report_position(lock);
    }
}

/* ---- finding the predecessor ---- */

static void on_waiter_read(struct skv_lock *lock, int code);

static void read_previous_waiter(struct skv_lock *lock)
{
    struct lock_queue *queue = &lock->queue;
    buf_clear(&queue->predecessor_key);
    if (lock->stopping && !lock->cleaning_up) {
        report(lock, SKV_CANCELED);
    } else if (queue->dead_start == 0) {
        prune(lock, buf_view(&queue->ids), queue->version);
    } else {
        buf_append_bytes(&queue->predecessor_key, buf_view(&queue->key));
        buf_append(&queue->predecessor_key, queue->ids.data + queue->dead_start - LOCK_OWNER_BYTES,
                   LOCK_OWNER_BYTES);
        buf_printf(&queue->predecessor_key, LOCK_KEY_SUFFIX);
        lock__get(lock, &queue->predecessor_key, on_waiter_read);
    }
}

static void on_waiter_read(struct skv_lock *lock, int code)
{
    if (code == SKV_NOT_FOUND) {
        lock->queue.dead_start -= LOCK_OWNER_BYTES;
        read_previous_waiter(lock);
    } else if (code == SKV_OK) {
        prune(lock, buf_view(&lock->queue.ids), lock->queue.version);
    } else {
        report(lock, code);
    }
}

/* Searches `ids` before the offset `end`. */
static void find_predecessor(struct skv_lock *lock, struct bytes ids, size_t end)
{
    struct lock_queue *queue = &lock->queue;
    buf_append_bytes(&queue->ids, ids);
    queue->dead_start = end;
    queue->dead_end = end;
    queue->prune_count = 0;
    read_previous_waiter(lock);
}

/* The IDs in the reply to a read of the queue. */
static struct bytes take_ids(struct skv_lock *lock, int code)
{
    struct bytes ids = code == SKV_OK ? buf_view(&lock->request.value) : BYTES_EMPTY;
    lock->queue.version = code == SKV_OK ? lock->request.version : 0;
    if (!lock_ids_are_valid(ids)) {
        buf_clear(&lock->queue.key);
        return BYTES_EMPTY;
    }
    return ids;
}

static void on_queue_read(struct skv_lock *lock, int code)
{
    /* After a denial, reading the lock's key gives the error that names it. */
    if (code != SKV_OK && code != SKV_NOT_FOUND && code != SKV_DENIED) {
        report(lock, code);
        return;
    }
    struct bytes ids = take_ids(lock, code);
    size_t at = lock_ids_find(ids, own_id(&lock->queue));
    lock->queue.listed = at < ids.size;
    if (ids.size > 0 && lock__queue_should_join(lock)) {
        lock__queue_join(lock);
    } else {
        find_predecessor(lock, ids, at);
    }
}

void lock__queue_check(struct skv_lock *lock, lock_result_fn then)
{
    struct lock_queue *queue = &lock->queue;
    queue->then = then;
    if (queue->key.size == 0) {
        queue->expired = false;
        then(lock, SKV_OK);
        return;
    }
    if (queue->expired) {
        choose_id(queue);
    }
    lock__get(lock, &queue->key, on_queue_read);
}

/* ---- joining, staying and leaving ---- */

bool lock__queue_should_join(const struct skv_lock *lock)
{
    const struct lock_queue *queue = &lock->queue;
    return queue->key.size > 0 && !queue->listed && !queue->refused && !lock->stopping &&
           lock_clock_ms() < lock->give_up_ms;
}

static void on_joined(struct skv_lock *lock, int code)
{
    if (lock__is_transient(code)) {
        report(lock, code);
        return;
    }
    lock->queue.listed = code == SKV_OK;
    lock->queue.refused = code != SKV_OK && code != SKV_VERSION_MISMATCH;
    lock__queue_check(lock, lock->queue.then);
}

void lock__queue_join(struct skv_lock *lock)
{
    struct lock_queue *queue = &lock->queue;
    if (queue->expired) {
        choose_id(queue);
    }
    bool exists = queue->version != 0;
    const struct txn_step steps[] = {
        lock__txn_step(exists ? TXN_IF_PRESENT : TXN_IF_VERSION, &queue->key, NULL, 0),
        {.kind = exists ? TXN_APPEND : TXN_PUT_TTL,
         .key = buf_view(&queue->key),
         .value = own_id(queue),
         .version = exists ? 0 : QUEUE_TTL_MS},
        lock__txn_step(TXN_PUT_TTL, &queue->waiter_key, NULL, waiter_ttl_ms(lock))};
    queue->joined_ms = lock_clock_ms();
    queue->touch_waiter_ms = queue->joined_ms + waiter_ttl_ms(lock) / LOCK_RENEWALS_PER_TTL;
    lock__txn(lock, steps, 3, on_joined);
}

static void on_waiter_touched(struct skv_lock *lock, int code)
{
    struct lock_queue *queue = &lock->queue;
    uint64_t sent_ms = lock->touch.sent_ms;
    if (sent_ms > queue->joined_ms) { /* otherwise a join has written the key since */
        queue->expired = code == SKV_NOT_FOUND;
        queue->touch_waiter_ms = code == SKV_OK
                                     ? sent_ms + waiter_ttl_ms(lock) / LOCK_RENEWALS_PER_TTL
                                     : lock_clock_ms() + LOCK_RETRY_MS;
    }
}

static void on_queue_touched(struct skv_lock *lock, int code)
{
    (void)code; /* several more touches are due before the queue expires */
    lock->queue.touch_queue_ms = lock_clock_ms() + QUEUE_TOUCH_MS;
}

void lock__queue_stay(struct skv_lock *lock)
{
    const struct lock_queue *queue = &lock->queue;
    bool is_waiting = queue->listed && !queue->expired && lock->token == 0 && !lock->cleaning_up;
    if (!is_waiting || lock->touch.then != NULL) {
        return;
    }
    uint64_t now_ms = lock_clock_ms();
    if (now_ms >= queue->touch_queue_ms) {
        lock__touch(lock, &queue->key, QUEUE_TTL_MS, on_queue_touched);
    } else if (now_ms >= queue->touch_waiter_ms) {
        lock__touch(lock, &queue->waiter_key, waiter_ttl_ms(lock), on_waiter_touched);
    } else {
        lock__wake_at(lock, min_of(queue->touch_waiter_ms, queue->touch_queue_ms));
    }
}

static void on_left(struct skv_lock *lock, int code)
{
    (void)code; /* the next waiter or the TTL removes the rest */
    lock__finish(lock);
}

/* The last waiter has no successor that would prune its ID. */
static void on_read_for_leaving(struct skv_lock *lock, int code)
{
    struct bytes ids = take_ids(lock, code);
    bool is_last = ids.size > 0 &&
                   bytes_equal(bytes_of(ids.data + ids.size - LOCK_OWNER_BYTES, LOCK_OWNER_BYTES),
                               own_id(&lock->queue));
    if (is_last) {
        lock->queue.then = on_left;
        find_predecessor(lock, ids, ids.size);
    } else {
        lock__finish(lock);
    }
}

static void on_waiter_deleted(struct skv_lock *lock, int code)
{
    if (code == SKV_OK && lock->queue.key.size > 0) {
        lock__get(lock, &lock->queue.key, on_read_for_leaving);
    } else {
        lock__finish(lock);
    }
}

void lock__queue_leave(struct skv_lock *lock)
{
    if (lock->queue.joined_ms == 0) {
        lock__finish(lock);
    } else if (lock->token != 0) {
        on_waiter_deleted(lock, SKV_OK); /* by the confirmation */
    } else {
        const struct txn_step step = lock__txn_step(TXN_DELETE, &lock->queue.waiter_key, NULL, 0);
        lock__txn(lock, &step, 1, on_waiter_deleted);
    }
}
