/* KeyValue.SnapshotRead and KeyValue.SnapshotStream, as tasks (task.h). Each step is one attempt,
 * so that reads of an unavailable shard neither keep the threads nor delay a shutdown until their
 * deadlines. */
#include "base/containers/array.h"
#include "base/min_max.h"
#include "client/snapshot/key_view.h"
#include "proto/generated/shardkv_api.h"
#include "proto/messages/messages.h"
#include "server/api/streams/task.h"

#include <stdlib.h>

enum {
    ATTEMPT_MS = 4000,
    KEYS_PER_EXTRA_MS = 20, /* of an attempt */
    RETRY_NS = 20 * NS_PER_MS,
    VALUES_BYTES_MAX = 16 * 1024 * 1024,
    /* A read first reserves a small share of the available memory, and more if that was too little. */
    VALUES_BYTES_MIN = 64 * 1024,
    VALUES_DIVISOR = 64,
    VALUES_GROWTH = 8,
    KEY_OVERHEAD_BYTES = 64, /* in `keys` and the library's indexes */
    FETCH_BYTES_MIN = 4 * 1024 * 1024,
    FETCH_BYTES_MAX =
        4 * SKV_VALUE_BYTES_MAX, /* the copies of a value on its way to the response */
    FETCH_DIVISOR = 5,           /* of a small budget */
};

struct snapshot_task {
    struct task task;
    uint32_t key_count;
    ARRAY(struct skv_key) keys; /* filled once the task has its slot */
    bool counted;
    bool admitted;
    int last_code;
    size_t keys_bytes;   /* reserved for as long as the task lives */
    size_t values_bytes; /* that the next attempt of a read may return */
    /* Of a stream: */
    struct key_view *view;
    uint32_t sent_count;
    bool has_row; /* `row` did not fit into the previous response */
    struct key_view_row row;
};

/* ---- the request ---- */

static int count_key(void *context, const struct bytes *key)
{
    struct snapshot_task *self = context;
    bool valid = key->size > 0 && key->size <= SKV_KEY_BYTES_MAX;
    return valid && ++self->key_count <= SNAPSHOT_KEYS_MAX ? 0 : ERR_INVALID;
}

static int take_key(void *context, const struct bytes *key)
{
    struct snapshot_task *self = context;
    ARRAY_PUSH(&self->keys, (struct skv_key){.key = key->data, .size = key->size});
    return 0;
}

/* Checks the keys, and waits for memory, and for a slot if the snapshot is large. */
static uint64_t admit(struct snapshot_task *self, uint64_t now_ns)
{
    struct task *task = &self->task;
    if (!self->counted &&
        msg_api_snapshot_read_request_each_keys(task->request, count_key, self) != 0) {
        return task_fail(
            task, SKV_INVALID,
            "expected a SnapshotReadRequest with at most 4,194,304 keys of 1 to 4,096 bytes");
    }
    self->counted = true;
    if (task->stream != NULL || self->key_count > SNAPSHOT_REQUEST_KEYS_MAX) {
        if (!task_take_slot(task, SLOT_LARGE_SNAPSHOT)) {
            return task_await_capacity(task,
                                       "this server is running too many large snapshot reads; try "
                                       "again or use another server",
                                       now_ns);
        }
    }
    size_t result_bytes = task->call != NULL ? sizeof(struct skv_result) : 0;
    self->keys_bytes = self->key_count * (KEY_OVERHEAD_BYTES + result_bytes);
    if (self->keys_bytes > budget_limit(budget_client_memory())) {
        return task_fail(
            task, SKV_BUSY,
            "the snapshot exceeds the server's memory budget; read fewer keys, or raise --memory");
    }
    if (!task_reserve(task, self->keys_bytes)) {
        return task_await_capacity(task, API_MEMORY_TEXT, now_ns);
    }
    uint64_t share = budget_available(budget_client_memory(), task->account) / VALUES_DIVISOR;
    self->values_bytes = min_of(max_of(share, VALUES_BYTES_MIN), VALUES_BYTES_MAX);
    if (msg_api_snapshot_read_request_each_keys(task->request, take_key, self) != 0) {
        return task_fail(task, SKV_INVALID, NULL);
    }
    self->admitted = true;
    self->last_code = SKV_TIMEOUT;
    return TASK_AGAIN;
}

/* ---- attempts ---- */

static uint32_t attempt_ms(const struct snapshot_task *self, uint64_t now_ns)
{
    uint64_t left_ms = (self->task.give_up_ns - now_ns) / NS_PER_MS + 1;
    uint32_t limit_ms = ATTEMPT_MS + self->key_count / KEYS_PER_EXTRA_MS;
    return left_ms < limit_ms ? (uint32_t)left_ms : limit_ms;
}

static uint64_t retry_or_fail(struct snapshot_task *self)
{
    uint64_t retry_ns = clock_now_ns(clock_system()) + RETRY_NS;
    if (task_may_wait(&self->task, self->last_code, retry_ns)) {
        return retry_ns;
    }
    return task_fail(&self->task, self->last_code,
                     self->last_code == SKV_TOO_LARGE
                         ? "the values exceed 16 MiB; read fewer keys, or use SnapshotStream"
                         : NULL);
}

static void add_entry(struct snapshot_task *self, size_t index, struct key_view_row row)
{
    const struct skv_key *key = &self->keys.items[index];
    const struct msg_api_entry entry = {
        .key = bytes_of(key->key, key->size), .value = row.value, .version = row.version};
    msg_api_snapshot_read_response_add_entries(&entry, &self->task.response);
}

/* ---- SnapshotRead ---- */

static int read_all(struct snapshot_task *self, uint32_t timeout_ms)
{
    struct skv_result *rows = mem_calloc(self->keys.count + 1, sizeof(*rows));
    int code = client_snapshot(api_client_library(self->task.client), self->keys.items,
                               self->keys.count, timeout_ms, rows, self->values_bytes);
    for (size_t i = 0; i < self->keys.count && code == SKV_OK; i++) {
        struct bytes value = bytes_of(rows[i].value, rows[i].value_size);
        add_entry(self, i, (struct key_view_row){rows[i].version, value});
        skv_result_free(&rows[i]);
    }
    free(rows);
    return self->task.response.size > RPC_MESSAGE_BYTES_MAX ? SKV_TOO_LARGE : code;
}

static uint64_t step_read(struct task *task, uint64_t now_ns)
{
    struct snapshot_task *self = (struct snapshot_task *)task;
    if (!self->admitted) {
        return admit(self, now_ns);
    }
    /* The response repeats the keys and the values. */
    if (!task_reserve(task, self->keys_bytes + task->request.size + 2 * self->values_bytes)) {
        return task_await_capacity(task, API_MEMORY_TEXT, now_ns);
    }
    if (task_may_wait(task, self->last_code, now_ns)) {
        self->last_code = read_all(self, attempt_ms(self, now_ns));
    }
    (void)task_reserve(task, self->keys_bytes);
    if (self->last_code == SKV_TOO_LARGE && task->response.size == 0 &&
        self->values_bytes < VALUES_BYTES_MAX) {
        self->values_bytes = min_of(VALUES_GROWTH * self->values_bytes, VALUES_BYTES_MAX);
        self->last_code = SKV_TIMEOUT;
        return TASK_AGAIN;
    }
    task->complete = self->last_code == SKV_OK;
    return task->complete ? TASK_AGAIN : retry_or_fail(self);
}

/* ---- SnapshotStream ---- */

static int open_view(struct snapshot_task *self, uint64_t deadline_ns)
{
    const struct key_view_options options = {
        .keys = self->keys.items, .key_count = self->key_count, .deadline_ns = deadline_ns};
    return key_view_open(api_client_library(self->task.client), &options, &self->view);
}

static int fill_response(struct snapshot_task *self, uint64_t deadline_ns)
{
    const struct buf *response = &self->task.response;
    while (self->sent_count < self->key_count) {
        int error = self->has_row ? 0 : key_view_next(self->view, deadline_ns, &self->row);
        if (error != 0) {
            return error;
        }
        size_t bytes = self->keys.items[self->sent_count].size + self->row.value.size;
        self->has_row = response->size > 0 && response->size + bytes > TASK_RESPONSE_BYTES;
        if (self->has_row) {
            break;
        }
        add_entry(self, self->sent_count++, self->row);
    }
    return 0;
}

static bool reserve_pages(struct snapshot_task *self, size_t bytes_min)
{
    size_t held = self->view != NULL ? key_view_page_bytes(self->view) : 0;
    return task_reserve(&self->task, self->keys_bytes + max_of(held, bytes_min));
}

/* The size of the next page is unknown, so the heaviest account must reserve the largest. */
static bool reserve_fetch(struct snapshot_task *self)
{
    struct budget *budget = budget_client_memory();
    return reserve_pages(self, min_of(FETCH_BYTES_MAX, budget_limit(budget) / FETCH_DIVISOR)) ||
           (budget_heaviest(budget) != self->task.account && reserve_pages(self, FETCH_BYTES_MIN));
}

static uint64_t step_stream(struct task *task, uint64_t now_ns)
{
    struct snapshot_task *self = (struct snapshot_task *)task;
    if (!self->admitted) {
        return admit(self, now_ns);
    }
    if (!reserve_fetch(self)) {
        return task_await_capacity(task, API_MEMORY_TEXT, now_ns);
    }
    if (!task_may_wait(task, self->last_code, now_ns)) {
        return retry_or_fail(self);
    }
    uint64_t deadline_ns = now_ns + attempt_ms(self, now_ns) * NS_PER_MS;
    int error = self->view == NULL && self->key_count > 0 ? open_view(self, deadline_ns) : 0;
    error = error != 0 ? error : fill_response(self, deadline_ns);
    task->complete = self->sent_count == self->key_count;
    if (!reserve_pages(self, 0)) {
        return task_fail(task, SKV_BUSY, API_MEMORY_TEXT); /* waiting would keep the pages */
    }
    if (task->response.size > 0 || task->complete) { /* an error shows again in the next step */
        task->give_up_ns = 0;
        self->last_code = SKV_TIMEOUT;
        return TASK_AGAIN;
    }
    self->last_code = error == ERR_NOT_FOUND ? SKV_SNAPSHOT_LOST : client_code(error);
    return retry_or_fail(self);
}

static void close_snapshot(struct task *task)
{
    struct snapshot_task *self = (struct snapshot_task *)task;
    key_view_close(self->view);
    ARRAY_DEINIT(&self->keys);
}

const struct task_kind API_SNAPSHOT_READ_TASK = {.size = sizeof(struct snapshot_task),
                                                 .blocks = true,
                                                 .step = step_read,
                                                 .close = close_snapshot};
const struct task_kind API_SNAPSHOT_STREAM_TASK = {.size = sizeof(struct snapshot_task),
                                                   .blocks = true,
                                                   .step = step_stream,
                                                   .close = close_snapshot};
