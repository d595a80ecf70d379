/* KeyValue.SnapshotRead, as a task (task.h). Each step is one attempt, so that reads of an
 * unavailable shard neither keep the threads nor delay a shutdown until their deadlines. */
#include "api/streams/task.h"
#include "base/containers/array.h"
#include "client/client_internal.h"
#include "proto/messages/messages_api_streams.h"
#include "proto/messages/messages_snapshot.h"

#include <stdlib.h>

enum { ATTEMPT_MS = 4000, RETRY_NS = 20 * NS_PER_MS, VALUES_BYTES_MAX = 16 * 1024 * 1024 };

struct snapshot_task {
    struct task task;
    ARRAY(struct skv_key) keys;
    int last_code; /* SKV_OK before the first attempt */
};

static int take_key(void *context, struct bytes key)
{
    struct snapshot_task *self = context;
    if (key.size == 0 || key.size > SKV_KEY_BYTES_MAX || self->keys.count == SNAPSHOT_KEYS_MAX) {
        return ERR_INVALID;
    }
    ARRAY_PUSH(&self->keys, (struct skv_key){.key = key.data, .size = key.size});
    return 0;
}

static int attempt(struct snapshot_task *self, uint32_t timeout_ms)
{
    const struct skv_key *keys = self->keys.items;
    struct skv_result *rows = mem_calloc(self->keys.count + 1, sizeof(*rows));
    int code = client__snapshot(api_client_library(self->task.client), keys, self->keys.count,
                                timeout_ms, rows, VALUES_BYTES_MAX);
    for (size_t i = 0; i < self->keys.count && code == SKV_OK; i++) {
        const struct msg_api_entry entry = {.key = bytes_of(keys[i].key, keys[i].size),
                                            .value = bytes_of(rows[i].value, rows[i].value_size),
                                            .version = rows[i].version};
        msg_api_add_entry(&entry, &self->task.response);
        skv_result_free(&rows[i]);
    }
    free(rows);
    return self->task.response.size > RPC_MESSAGE_BYTES_MAX ? SKV_TOO_LARGE : code;
}

static uint64_t step(struct task *task, uint64_t now_ns)
{
    struct snapshot_task *self = (struct snapshot_task *)task;
    if (self->last_code == SKV_OK) {
        if (msg_api_snapshot_decode(task->request, take_key, self) != 0) {
            return task_fail(
                task, SKV_INVALID,
                "expected a SnapshotReadRequest with at most 1,024 keys of 1 to 4,096 bytes");
        }
        self->last_code = SKV_TIMEOUT;
    }
    if (task_may_wait(task, self->last_code, now_ns)) {
        uint64_t left_ms = (task->give_up_ns - now_ns) / NS_PER_MS + 1;
        self->last_code = attempt(self, left_ms < ATTEMPT_MS ? (uint32_t)left_ms : ATTEMPT_MS);
    }
    task->complete = self->last_code == SKV_OK;
    uint64_t retry_ns = clock_now_ns(clock_system()) + RETRY_NS;
    if (task->complete || task_may_wait(task, self->last_code, retry_ns)) {
        return retry_ns;
    }
    return task_fail(task, self->last_code,
                     self->last_code == SKV_TOO_LARGE
                         ? "the values exceed 16 MiB; read fewer keys, or use a consistent Scan"
                         : NULL);
}

static void close_snapshot(struct task *task)
{
    ARRAY_DEINIT(&((struct snapshot_task *)task)->keys);
}

const struct task_kind API_SNAPSHOT_READ_TASK = {
    .size = sizeof(struct snapshot_task), .blocks = true, .step = step, .close = close_snapshot};
