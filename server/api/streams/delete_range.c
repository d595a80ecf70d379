/* KeyValue.DeleteRange, as a task (task.h). */
#include "proto/generated/shardkv_api.h"
#include "server/api/status.h"
#include "server/api/streams/task.h"

enum { STEP_MS = 100, PROGRESS_NS = 100 * NS_PER_MS };
enum { DELETION_BYTES = 6 * 1024 * 1024 }; /* the keys that it reads ahead, and one batch */

struct delete_task {
    struct task task;
    struct skv_deletion *deletion;
    uint64_t reported_count;
    uint64_t report_ns;
    int failure; /* reported after the last progress message */
};

static uint64_t open_deletion(struct delete_task *self, uint64_t now_ns)
{
    struct task *task = &self->task;
    struct msg_api_delete_range_request request;
    if (msg_api_delete_range_request_decode(task->request, &request) != 0) {
        return task_fail(task, SKV_INVALID, "the request is not a valid DeleteRangeRequest");
    }
    if (request.prefix.size + request.start.size + request.end.size == 0 && !request.all) {
        return task_fail(
            task, SKV_INVALID,
            "the range has no bounds; set prefix, start or end, or set 'all' to delete every key");
    }
    uint32_t timeout_ms = api_timeout_ms(task->deadline_ns, now_ns);
    if (timeout_ms == 0) {
        return task_fail(task, SKV_TIMEOUT, NULL);
    }
    if (!task_take_slot(task, SLOT_DELETION)) {
        return task_await_capacity(
            task, "this server is deleting too many ranges; try again or use another server",
            now_ns);
    }
    if (!task_reserve(task, DELETION_BYTES)) {
        return task_await_capacity(task, API_MEMORY_TEXT, now_ns);
    }
    const struct skv_deletion_options options = {
        .size = sizeof(options),
        .prefix = task_option(request.prefix),
        .prefix_size = request.prefix.size,
        .from = task_option(request.start),
        .from_size = request.start.size,
        .to = task_option(request.end),
        .to_size = request.end.size,
        .timeout_ms = timeout_ms,
        .unbounded = 1,
        .skip_count = request.skip_count,
    };
    char why[SKV_ERROR_TEXT_BYTES];
    int code = skv_deletion_open(api_client_library(task->client), &options, &self->deletion, why,
                                 sizeof(why));
    return code == SKV_OK ? TASK_AGAIN : task_fail(task, code, why);
}

static uint64_t step(struct task *task, uint64_t now_ns)
{
    struct delete_task *self = (struct delete_task *)task;
    if (self->deletion == NULL) {
        return open_deletion(self, now_ns);
    }
    if (self->failure != SKV_OK) {
        return task_fail(task, self->failure, NULL);
    }
    struct skv_deletion_progress progress;
    self->failure = skv_deletion_step(self->deletion, STEP_MS, &progress);
    task->has_written = progress.deleted > 0 || progress.unknown > 0;
    task->complete = self->failure == SKV_OK && progress.finished != 0;
    bool due = self->failure != SKV_OK || now_ns >= self->report_ns;
    if (task->complete || (due && progress.deleted > self->reported_count)) {
        msg_api_delete_range_response_encode(
            &(struct msg_api_delete_range_response){.deleted = progress.deleted,
                                                    .done = task->complete},
            &task->response);
        self->reported_count = progress.deleted;
        self->report_ns = now_ns + PROGRESS_NS;
    }
    return TASK_AGAIN;
}

static void close_deletion(struct task *task)
{
    skv_deletion_close(((struct delete_task *)task)->deletion);
}

const struct task_kind API_DELETE_RANGE_TASK = {
    .size = sizeof(struct delete_task), .blocks = true, .step = step, .close = close_deletion};
