/* Deletes garbage rows after the grace period. Each store with pending rows has a queue and a fiber,
 * so that a throttled user delays no other. A later pass finds the rows that could not be deleted. */
#include "redis/storage/sweeper/internal.h"

#include "base/codec.h"
#include "base/containers/hash_table.h"
#include "base/metrics.h"
#include "redis/runtime/fiber.h"
#include "redis/runtime/loop.h"

enum { QUEUED_BYTES_MAX = 32 * 1024 * 1024, WINDOW_ROWS = 1024, POLL_MS = 50 };

METRIC(redis_sweep_deleted_rows_count, COUNTER, "garbage rows deleted")
METRIC(redis_sweep_deferred_rows_count, COUNTER, "garbage rows left for a later pass")
METRIC(redis_sweep_queued_bytes, GAUGE, "memory for the keys of garbage rows that await deletion")

struct deletion_queue {
    struct store *store;
    struct buf rows; /* for each row: u64 due time, sized key */
};

static struct hash_table queues; /* by store */
static size_t queued_bytes;
static bool skips_grace_period;

static bool is_due(struct reader rows, uint64_t now_ms)
{
    return reader_left(&rows) > 0 && (skips_grace_period || get_u64(&rows) <= now_ms);
}

static void delete_due_rows(struct store *store, struct reader *rows)
{
    struct skv_command commands[WINDOW_ROWS];
    struct skv_result results[WINDOW_ROWS];
    size_t count = 0;
    for (uint64_t now_ms = loop_monotonic_ms(); count < WINDOW_ROWS && is_due(*rows, now_ms);) {
        (void)get_u64(rows);
        struct bytes key = get_sized(rows, SIZE_MAX);
        commands[count++] =
            (struct skv_command){.op = SKV_DELETE, .key = key.data, .key_size = key.size};
    }
    int code = count > 0 ? store_run(store, commands, count, results) : SKV_OK;
    if (code != SKV_OK) {
        sweeper__report_failure(code);
    }
    for (size_t i = 0; i < count; i++) {
        bool done = results[i].outcome == SKV_DONE;
        metric_add(done ? &redis_sweep_deleted_rows_count : &redis_sweep_deferred_rows_count, 1);
        skv_result_free(&results[i]);
    }
    if (count < WINDOW_ROWS && reader_left(rows) > 0) {
        fiber_sleep_ms(POLL_MS);
    }
}

static void drain_queue(void *context)
{
    struct deletion_queue *queue = context;
    while (queue->rows.size > 0) {
        struct buf taken = queue->rows;
        queue->rows = (struct buf){0};
        for (struct reader rows = reader_of(buf_view(&taken)); reader_left(&rows) > 0;) {
            delete_due_rows(queue->store, &rows);
        }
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
    if (queued_bytes >= QUEUED_BYTES_MAX) {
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
    put_u64(&queue->rows, loop_monotonic_ms() + SWEEPER_GRACE_MS);
    put_sized(&queue->rows, row_key);
    queued_bytes += queue->rows.size - old_size;
    metric_set(&redis_sweep_queued_bytes, queued_bytes);
}

void sweeper__delete_patiently(struct store *store, struct bytes row_key)
{
    /* The rest of the space is for commits, which cannot wait. */
    while (queued_bytes >= QUEUED_BYTES_MAX / 4) {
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
