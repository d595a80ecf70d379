/* KeyValue.Scan, as a task (task.h). */
#include "client/client_internal.h"
#include "proto/messages/messages_api_streams.h"
#include "server/api/streams/task.h"

enum { READ_AHEAD_BYTES = 8 * 1024 * 1024, SLOT_POLL_NS = 10 * NS_PER_MS };

struct scan_task {
    struct task task;
    struct skv_scan *scan;      /* NULL: not opened yet, or parked */
    const struct skv_row *held; /* did not fit into the previous response */
    struct buf cursor;          /* after the last row that is in a response */
    uint64_t row_count;
    uint64_t limit;
};

static uint64_t open_scan(struct scan_task *self, uint64_t now_ns)
{
    struct task *task = &self->task;
    struct msg_api_scan request;
    if (msg_api_scan_decode(task->request, &request) != 0) {
        return task_fail(task, SKV_INVALID, "the request is not a valid ScanRequest");
    }
    if (!task_take_slot(task, request.consistent ? SLOT_CONSISTENT_SCAN : SLOT_SCAN)) {
        return task_may_wait(task, SKV_BUSY, now_ns)
                   ? now_ns + SLOT_POLL_NS
                   : task_fail(
                         task, SKV_BUSY,
                         "this server is running too many scans; try again or use another server");
    }
    struct bytes cursor = self->row_count > 0 ? buf_view(&self->cursor) : request.cursor;
    const struct skv_scan_options options = {
        .size = sizeof(options),
        .prefix = task_option(request.prefix),
        .prefix_size = request.prefix.size,
        .from = task_option(request.start),
        .from_size = request.start.size,
        .to = task_option(request.end),
        .to_size = request.end.size,
        .tag = task_option(request.tag),
        .tag_size = request.tag.size,
        .cursor = task_option(cursor),
        .cursor_size = cursor.size,
        .limit = request.limit != 0 ? request.limit - self->row_count : 0,
        .bytes_max = READ_AHEAD_BYTES,
        .keys_only = request.keys_only,
        .backward = request.reverse,
        .consistent = request.consistent,
    };
    char why[SKV_ERROR_TEXT_BYTES];
    int code =
        skv_scan_open(api_client_library(task->client), &options, &self->scan, why, sizeof(why));
    if (code != SKV_OK) {
        return task_fail(task, code, why);
    }
    client__scan_notify(self->scan, task_wake, task);
    self->limit = request.limit;
    task->close_blocks = request.consistent;
    return TASK_AGAIN;
}

static void add_row(struct scan_task *self, const struct skv_row *row)
{
    const struct msg_api_entry entry = {.key = bytes_of(row->key, row->key_size),
                                        .value = bytes_of(row->value, row->value_size),
                                        .version = row->version,
                                        .ttl_ms = row->ttl_ms};
    msg_api_add_entry(&entry, &self->task.response);
    size_t size = 0;
    const void *cursor = skv_scan_cursor(self->scan, &size);
    buf_clear(&self->cursor);
    buf_append(&self->cursor, cursor, size);
    self->row_count++;
}

static uint64_t step(struct task *task, uint64_t now_ns)
{
    struct scan_task *self = (struct scan_task *)task;
    if (self->scan == NULL) {
        return open_scan(self, now_ns);
    }
    struct buf *response = &task->response;
    const struct skv_row *row = self->held != NULL ? self->held : skv_scan_next(self->scan, 0);
    self->held = NULL;
    while (row->code == SKV_OK &&
           (response->size == 0 ||
            response->size + row->key_size + row->value_size <= TASK_RESPONSE_BYTES)) {
        add_row(self, row);
        row = skv_scan_next(self->scan, 0);
    }
    task->complete =
        row->code == SKV_NOT_FOUND || (self->limit != 0 && self->row_count == self->limit);
    if (response->size > 0) {
        msg_api_scan_finish(buf_view(&self->cursor), response);
        self->held = row->code == SKV_OK ? row : NULL;
        task->give_up_ns = 0;
    }
    if (response->size > 0 || task->complete) {
        return TASK_AGAIN;
    }
    if (task_may_wait(task, row->code, now_ns)) {
        uint64_t wake_ns = client__scan_wake_ns(self->scan);
        return wake_ns < task->give_up_ns ? wake_ns : task->give_up_ns;
    }
    char why[SKV_ERROR_TEXT_BYTES];
    int error = client__scan_error(self->scan, why, sizeof(why));
    return task_fail(task, row->code, client__code(error) == row->code ? why : NULL);
}

static void park(struct task *task)
{
    struct scan_task *self = (struct scan_task *)task;
    if (!task->close_blocks) { /* a consistent scan must keep its snapshot */
        skv_scan_close(self->scan);
        self->scan = NULL;
        self->held = NULL;
        task_release_slot(task);
    }
}

static void close_scan(struct task *task)
{
    struct scan_task *self = (struct scan_task *)task;
    skv_scan_close(self->scan);
    buf_deinit(&self->cursor);
}

const struct task_kind API_SCAN_TASK = {
    .size = sizeof(struct scan_task), .step = step, .park = park, .close = close_scan};
