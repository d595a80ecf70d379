#include "gateway/etcd/log/cluster.h"

#include "client/batching.h"
#include "client/embedded.h"
#include "gateway/common/runtime/fiber.h"
#include "gateway/common/runtime/loop.h"
#include "proto/access.h"

#include <stdlib.h>

enum {
    STEP_OVERHEAD_BYTES = 32,
    LARGE_BYTES_PER_MS = 1024, /* the slowest large transaction that does not time out */
};

struct waiter {
    struct fiber *fiber;
    atomic_size_t left; /* operations, plus one until the fiber waits */
};

struct operation {
    struct waiter *waiter;
    struct skv_result result;
    struct etcd_row *row; /* of a get */
};

enum etcd_error etcd_cluster_error(int code)
{
    switch (code) {
    case SKV_NO_SPACE:
        return ETCD_NO_SPACE;
    case SKV_DENIED:
        return ETCD_PERMISSION_DENIED;
    case SKV_SLOW_DOWN:
        return ETCD_TOO_MANY_REQUESTS;
    case SKV_TOO_LARGE:
    case SKV_UNSUPPORTED: /* large transactions need cluster version 0.4 */
        return ETCD_REQUEST_TOO_LARGE;
    case SKV_SHUTDOWN:
        return ETCD_STOPPED;
    default:
        return ETCD_NO_LEADER;
    }
}

/* Any thread. */
static void on_done(void *context, const struct skv_result *result)
{
    struct operation *operation = context;
    struct waiter *waiter = operation->waiter;
    bool is_full = result->code == SKV_DENIED && result->version == RESULT_QUOTA_FULL;
    operation->result = (struct skv_result){.outcome = result->outcome,
                                            .code = is_full ? SKV_NO_SPACE : result->code,
                                            .version = result->version};
    if (operation->row != NULL && result->code == SKV_OK) {
        operation->row->version = result->version;
        if (operation->row->size_max == 0 || result->value_size <= operation->row->size_max) {
            operation->row->blob = blob_copy(bytes_of(result->value, result->value_size));
        }
    }
    if (atomic_fetch_sub(&waiter->left, 1) == 1) {
        fiber_wake(waiter->fiber);
    }
}

static void refuse(struct operation *operation, int code)
{
    on_done(operation, &(struct skv_result){.outcome = SKV_NOT_DONE, .code = code});
}

static void await(struct waiter *waiter)
{
    if (atomic_fetch_sub(&waiter->left, 1) > 1) {
        fiber_suspend();
    }
}

static void flush(void *client)
{
    client_flush(client);
}

/* The gets of all fibers that are ready leave in one message. */
static void start_gets(const struct etcd_cluster *cluster, const struct skv_command *gets,
                       void *const *contexts, uint32_t count, uint32_t manner)
{
    static struct loop_task task = {.run = flush};
    task.context = cluster->client;
    uint64_t deadline_ms = loop_monotonic_ms() + cluster->timeout_ms;
    for (uint32_t at = 0, started = 0; at < count; at += started) {
        int code = client_start_deferred(cluster->client, gets + at, count - at, manner, on_done,
                                         contexts + at, &started);
        loop_defer(&task);
        if (code == SKV_BUSY && loop_monotonic_ms() < deadline_ms) {
            fiber_sleep_ms(1);
        } else if (code != SKV_OK) {
            refuse(contexts[at], code);
            started = 1;
        }
    }
}

enum etcd_error etcd_cluster_get(const struct etcd_cluster *cluster, enum etcd_row_kind kind,
                                 struct etcd_row *rows, size_t count)
{
    struct waiter waiter = {fiber_current(), count + 1};
    struct operation *operations = mem_calloc(count, sizeof(*operations));
    struct skv_command *gets = mem_calloc(count, sizeof(*gets));
    void **contexts = mem_calloc(count, sizeof(void *));
    struct buf keys = {0};
    for (size_t i = 0; i < count; i++) {
        etcd_row_key(cluster->name, kind, rows[i].number, &keys);
    }
    for (size_t i = 0; i < count; i++) {
        size_t key_size = keys.size / count;
        gets[i] = (struct skv_command){.op = SKV_GET,
                                       .key = keys.data + i * key_size,
                                       .key_size = key_size,
                                       .timeout_ms = cluster->timeout_ms};
        operations[i] = (struct operation){.waiter = &waiter, .row = &rows[i]};
        contexts[i] = &operations[i];
    }
    /* Clients' reads of values must not keep the gateway from following the log. */
    start_gets(cluster, gets, contexts, (uint32_t)count,
               kind == ETCD_ROW_VALUE ? 0 : CLIENT_UNLIMITED);
    await(&waiter);
    enum etcd_error error = ETCD_OK;
    for (size_t i = 0; i < count; i++) {
        int code = operations[i].result.code;
        if (code != SKV_OK && code != SKV_NOT_FOUND) {
            error = etcd_cluster_error(code);
        }
    }
    buf_deinit(&keys);
    free(contexts);
    free(gets);
    free(operations);
    return error;
}

bool etcd_cluster_is_large(size_t step_count, size_t bytes)
{
    return step_count > TXN_STEPS_MAX ||
           bytes + step_count * STEP_OVERHEAD_BYTES > (size_t)SKV_VALUE_BYTES_MAX;
}

static struct skv_result transact(const struct etcd_cluster *cluster, const struct txn_step *steps,
                                  size_t count, uint32_t manner)
{
    struct waiter waiter = {fiber_current(), 2};
    struct operation operation = {.waiter = &waiter};
    struct buf packed = {0};
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++) {
        bytes += steps[i].key.size + steps[i].value.size;
    }
    int code = SKV_TOO_LARGE;
    if (!etcd_cluster_is_large(count, bytes)) {
        (void)buf_reserve(&packed, bytes + count * STEP_OVERHEAD_BYTES);
        txn_put(&packed, steps, (uint32_t)count);
        const struct skv_command command = {.op = SKV_TXN,
                                            .key = steps->key.data,
                                            .key_size = steps->key.size,
                                            .value = packed.data,
                                            .value_size = packed.size,
                                            .timeout_ms = cluster->timeout_ms};
        code = client_code(client_start(cluster->client, &command, manner | CLIENT_UNLIMITED,
                                        on_done, &operation));
    } else if (count <= TXN_LARGE_STEPS_MAX && bytes <= TXN_LARGE_BYTES_MAX) {
        uint32_t timeout_ms = cluster->timeout_ms + (uint32_t)(bytes / LARGE_BYTES_PER_MS);
        code = client_start_large_txn(cluster->client, steps, (uint32_t)count, timeout_ms, manner,
                                      on_done, &operation);
    }
    if (code != SKV_OK) {
        refuse(&operation, code);
    }
    await(&waiter);
    buf_deinit(&packed);
    return operation.result;
}

struct skv_result etcd_cluster_commit(const struct etcd_cluster *cluster,
                                      const struct txn_step *steps, size_t count, bool is_removal)
{
    struct skv_result result = transact(cluster, steps, count, 0);
    if (!is_removal || result.outcome != SKV_NOT_DONE || result.code != SKV_NO_SPACE) {
        return result;
    }
    return transact(cluster, steps, count, CLIENT_OVERDRAFT);
}

enum etcd_error etcd_cluster_replace_head(const struct etcd_cluster *cluster, uint64_t version,
                                          const struct etcd_head *head)
{
    struct buf key = {0};
    struct buf value = {0};
    etcd_row_key(cluster->name, ETCD_ROW_HEAD, 0, &key);
    etcd_head_encode(head, &value);
    const struct txn_step steps[] = {
        {.kind = TXN_IF_VERSION, .key = buf_view(&key), .version = version},
        {.kind = TXN_PUT, .key = buf_view(&key), .value = buf_view(&value)},
    };
    int code = transact(cluster, steps, 2, 0).code;
    buf_deinit(&value);
    buf_deinit(&key);
    return code == SKV_OK || code == SKV_VERSION_MISMATCH ? ETCD_OK : etcd_cluster_error(code);
}
