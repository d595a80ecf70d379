#include "gateway/etcd/lease/row.h"

#include "base/clock.h"
#include "base/containers/hash_table.h"
#include "base/min_max.h"
#include "gateway/common/process/options.h"
#include "gateway/etcd/log/cluster.h"

/* For each keyspace, so that leases leave most of the client's capacity to reads and writes. */
enum { IN_FLIGHT_MAX = 256 };

struct row_queue {
    struct etcd_keyspace *keyspace;
    STAILQ_HEAD(, lease_row) waiting;
    size_t in_flight_count;
};

static struct hash_table queues;

static bool has_keyspace(const void *item, const void *keyspace)
{
    return ((const struct row_queue *)item)->keyspace == keyspace;
}

static struct row_queue *queue_of(struct etcd_keyspace *keyspace)
{
    struct row_queue *queue = hash_table_find(&queues, (uintptr_t)keyspace, has_keyspace, keyspace);
    if (queue == NULL) {
        queue = mem_calloc(1, sizeof(*queue));
        queue->keyspace = keyspace;
        STAILQ_INIT(&queue->waiting);
        hash_table_add(&queues, (uintptr_t)keyspace, queue);
    }
    return queue;
}

static enum etcd_error error_of(const struct lease_row *row, const struct skv_result *result)
{
    if (result->outcome == SKV_UNKNOWN) {
        return ETCD_TIMEOUT;
    }
    switch (result->code) {
    case SKV_OK:
    case SKV_NOT_FOUND:
    case SKV_VERSION_MISMATCH:
        return ETCD_OK;
    case SKV_DENIED:
        return row->is_write ? ETCD_NO_SPACE : ETCD_PERMISSION_DENIED;
    default:
        return etcd_cluster_error(result->code);
    }
}

/* Any thread. */
static void on_result(void *context, const struct skv_result *result)
{
    struct lease_row *row = context;
    row->error = error_of(row, result);
    row->version = result->version;
    row->has_conflict = result->code == SKV_VERSION_MISMATCH;
    if (!row->is_write) {
        size_t value_size;
        int64_t ttl_ms = result->code == SKV_OK ? skv_result_split_ttl(result, &value_size) : 0;
        row->ttl_ms = ttl_ms < 0 ? SKV_TTL_MS_MAX : (uint64_t)ttl_ms;
    }
    loop_post(&row->task);
}

static void start(struct lease_row *row)
{
    struct buf key = {0};
    etcd_row_key(etcd_keyspace_name(row->keyspace), ETCD_ROW_LEASE, (uint64_t)row->id, &key);
    const struct skv_update update = {.ttl.ttl_ms = row->ttl_ms};
    struct skv_command command = {.op = SKV_GET_EX, .key = key.data, .key_size = key.size};
    if (row->is_write) {
        command.op = SKV_CAS_EX;
        command.value = &update;
        command.value_size = sizeof(update);
        command.expected = row->version;
    }
    uint64_t now_ms = loop_monotonic_ms();
    int code = SKV_TIMEOUT;
    if (now_ms < row->deadline_ms) {
        command.timeout_ms = (uint32_t)(row->deadline_ms - now_ms);
        code = skv_start(etcd_keyspace_client(row->keyspace), &command, on_result, row);
    }
    if (code != SKV_OK) {
        on_result(row, &(struct skv_result){.outcome = SKV_NOT_DONE, .code = code});
    }
    buf_deinit(&key);
}

static void start_next(struct row_queue *queue)
{
    struct lease_row *row = STAILQ_FIRST(&queue->waiting);
    if (row != NULL && queue->in_flight_count < IN_FLIGHT_MAX) {
        STAILQ_REMOVE_HEAD(&queue->waiting, link);
        queue->in_flight_count++;
        start(row);
    }
}

static void finish(void *context)
{
    struct lease_row *row = context;
    struct row_queue *queue = queue_of(row->keyspace);
    queue->in_flight_count--;
    start_next(queue);
    row->done(row->context);
}

static void submit(struct lease_row *row)
{
    struct row_queue *queue = queue_of(row->keyspace);
    row->task = (struct loop_task){.run = finish, .context = row};
    row->deadline_ms = loop_monotonic_ms() + gateway_options()->timeout_ns / NS_PER_MS;
    STAILQ_INSERT_TAIL(&queue->waiting, row, link);
    start_next(queue);
}

void lease_row_read(struct lease_row *row)
{
    row->is_write = false;
    submit(row);
}

void lease_row_renew(struct lease_row *row, int64_t ttl_s)
{
    row->is_write = true;
    row->ttl_ms = min_of((uint64_t)ttl_s, SKV_TTL_MS_MAX / 1000) * 1000;
    submit(row);
}
