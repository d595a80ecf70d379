/* Deletes garbage pages after the grace period. Each store with pending rows has a queue and a fiber,
 * so that a throttled user delays no other. A later pass finds the rows that could not be deleted.
 *
 * On a hot key, a deletion wins with a claim, which briefly delays the writers. */
#include "gateway/redis/storage/sweeper/internal.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/containers/hash_table.h"
#include "base/metrics.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "gateway/redis/storage/accounting.h"
#include "gateway/redis/storage/row_order.h"
#include "gateway/redis/storage/sweeper/candidates.h"

enum { QUEUED_BYTES_MAX = 32 * 1024 * 1024, WORKERS_MAX = 64, POLL_MS = 50 };

METRIC(redis_sweep_deleted_rows_count, COUNTER, "garbage rows deleted")
METRIC(redis_sweep_deferred_rows_count, COUNTER, "garbage rows left for a later pass")
METRIC(redis_sweep_queued_bytes, GAUGE, "memory for the keys of garbage rows that await deletion")

struct deletion_queue {
    struct store *store;
    struct buf rows; /* sized keys */
    uint64_t due_ms; /* of the last row */
};

/* The rows that were queued during about one grace period. They are sorted, so that each Redis key is
 * checked only once. */
struct round {
    struct store *store;
    ARRAY(struct bytes) rows;
    size_t next;
    size_t worker_count;
    struct fiber *waiter;
};

static struct hash_table queues; /* by store */
static size_t queued_bytes;
static bool skips_grace_period;

static bool next_is_page(const struct round *round, struct row_name *name)
{
    return round->next < round->rows.count && layout_parse(round->rows.items[round->next], name) &&
           name->kind == ROW_PAGE;
}

static void delete_pages_of_key(struct round *round, struct row_name name)
{
    struct candidates key = {0};
    candidates_reset(&key, &name);
    for (; next_is_page(round, &name) && bytes_equal(name.head, buf_view(&key.head));
         round->next++) {
        candidates_add(&key, name.id);
    }
    uint64_t deleted_count = 0;
    int code = candidates_delete(&key, round->store, &deleted_count);
    metric_add(&redis_sweep_deleted_rows_count, deleted_count);
    metric_add(&redis_sweep_deferred_rows_count, code != SKV_OK ? key.pages.count : 0);
    candidates_deinit(&key);
}

static void run_worker(void *context)
{
    struct round *round = context;
    while (round->next < round->rows.count) {
        struct row_name name;
        bool is_page = next_is_page(round, &name);
        ASSERT(is_page);
        delete_pages_of_key(round, name);
    }
    if (--round->worker_count == 0) {
        fiber_wake(round->waiter);
    }
}

static void run_round(struct store *store, struct bytes rows)
{
    struct round round = {.store = store, .waiter = fiber_current()};
    struct reader reader = reader_of(rows);
    do {
        fiber_work(FIBER_ITEM_WORK);
        ARRAY_PUSH(&round.rows, get_sized(&reader, SIZE_MAX));
    } while (reader_left(&reader) > 0);
    row_keys_sort(round.rows.items, round.rows.count);
    for (; round.worker_count < WORKERS_MAX && round.worker_count < round.rows.count;
         round.worker_count++) {
        fiber_start(run_worker, &round);
    }
    fiber_suspend();
    ARRAY_DEINIT(&round.rows);
}

static void drain_queue(void *context)
{
    struct deletion_queue *queue = context;
    while (queue->rows.size > 0) {
        struct buf taken = queue->rows;
        queue->rows = (struct buf){0};
        uint64_t due_ms = queue->due_ms;
        while (!skips_grace_period && loop_monotonic_ms() < due_ms) {
            fiber_sleep_ms(POLL_MS);
        }
        run_round(queue->store, buf_view(&taken));
        queued_bytes -= taken.size;
        metric_set(&redis_sweep_queued_bytes, queued_bytes);
        buf_deinit(&taken);
    }
    hash_table_remove(&queues, (uintptr_t)queue->store, queue);
    store_unref(queue->store);
    free(queue);
}

static bool has_store(const void *queue, const void *store)
{
    return ((const struct deletion_queue *)queue)->store == store;
}

void sweeper_delete_row(struct store *store, struct bytes row_key)
{
    if (queued_bytes >= accounting_cache_bytes(QUEUED_BYTES_MAX)) {
        metric_add(&redis_sweep_deferred_rows_count, 1);
        return;
    }
    struct deletion_queue *queue = hash_table_find(&queues, (uintptr_t)store, has_store, store);
    if (queue == NULL) {
        queue = mem_calloc(1, sizeof(*queue));
        queue->store = store_ref(store);
        hash_table_add(&queues, (uintptr_t)store, queue);
        fiber_start(drain_queue, queue);
    }
    size_t old_size = queue->rows.size;
    queue->due_ms = loop_monotonic_ms() + SWEEPER_GRACE_MS;
    put_sized(&queue->rows, row_key);
    queued_bytes += queue->rows.size - old_size;
    metric_set(&redis_sweep_queued_bytes, queued_bytes);
}

void sweeper__delete_patiently(struct store *store, struct bytes row_key)
{
    /* The rest of the space is for commits, which cannot wait. */
    while (queued_bytes >= accounting_cache_bytes(QUEUED_BYTES_MAX) / 4) {
        fiber_sleep_ms(POLL_MS);
    }
    sweeper_delete_row(store, row_key);
}

bool sweeper__has_deletions(void)
{
    return queued_bytes > 0;
}

void sweeper__skip_grace_period(void)
{
    skips_grace_period = true;
}
