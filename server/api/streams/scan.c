/* KeyValue.Scan, as a task (task.h). */
#include "base/min_max.h"
#include "client/embedded.h"
#include "client/scan/scan_pages.h"
#include "proto/generated/shardkv_api.h"
#include "server/api/streams/task.h"

enum {
    READ_AHEAD_BYTES_MIN = 256 * 1024,
    READ_AHEAD_BYTES_MAX = 8 * 1024 * 1024,
    READ_AHEAD_DIVISOR = 24,  /* of the memory that is available to the account */
    CONSISTENT_DIVISOR = 6,   /* more of those may be open, and they cannot be parked */
    PAGE_COPIES = 3,          /* of a large row: in flight, in the scan and in the response */
    RESPONSE_ROWS_MAX = 2048, /* keeps a step short */
};

struct scan_task {
    struct task task;
    struct skv_scan *scan;      /* NULL: not opened yet, or parked */
    const struct skv_row *held; /* did not fit into the previous response */
    struct buf cursor;          /* after the last row that is in a response */
    uint64_t row_count;
    uint64_t limit;
    size_t read_ahead_bytes;
    size_t page_bytes; /* the largest page for which memory is reserved */
    bool is_resumed;
};

static bool reserve(struct scan_task *self, size_t page_bytes)
{
    if (!task_reserve(&self->task, self->read_ahead_bytes + PAGE_COPIES * page_bytes)) {
        return false;
    }
    self->page_bytes = page_bytes;
    return true;
}

static void limit_pages(struct scan_task *self)
{
    uint32_t in_flight = (uint32_t)max_of(2 * self->read_ahead_bytes / self->page_bytes, 1);
    scan_limit_pages(self->scan, (struct scan_page_limit){self->page_bytes, in_flight});
}

static void park(struct task *task)
{
    struct scan_task *self = (struct scan_task *)task;
    if (!task->close_blocks) { /* a consistent scan must keep its snapshot */
        skv_scan_close(self->scan);
        self->scan = NULL;
        self->held = NULL;
        task_release_slot(task);
        (void)task_reserve(task, 0);
    }
}

static uint64_t grow_pages(struct scan_task *self, uint64_t now_ns)
{
    size_t page_bytes = scan_largest_page_bytes(self->scan) / 8 * 9;
    if (reserve(self, page_bytes)) {
        limit_pages(self);
        return TASK_AGAIN;
    }
    park(&self->task); /* scans that kept their memory would wait for each other */
    if (self->scan == NULL) {
        self->page_bytes = page_bytes;
    }
    return task_await_capacity(&self->task, API_MEMORY_TEXT, now_ns);
}

struct skv_scan_options api_scan_options(const struct msg_api_scan_request *request)
{
    return (struct skv_scan_options){
        .size = sizeof(struct skv_scan_options),
        .prefix = task_option(request->prefix),
        .prefix_size = request->prefix.size,
        .from = task_option(request->start),
        .from_size = request->start.size,
        .to = task_option(request->end),
        .to_size = request->end.size,
        .tag = task_option(request->tag),
        .tag_size = request->tag.size,
        .cursor = task_option(request->cursor),
        .cursor_size = request->cursor.size,
        .limit = request->limit,
        .keys_only = request->keys_only,
        .backward = request->reverse,
        .consistent = request->consistent,
    };
}

static uint64_t open_scan(struct scan_task *self, uint64_t now_ns)
{
    struct task *task = &self->task;
    struct msg_api_scan_request request;
    if (msg_api_scan_request_decode(task->request, &request) != 0) {
        return task_fail(task, SKV_INVALID, "the request is not a valid ScanRequest");
    }
    if (!task_take_slot(task, request.consistent ? SLOT_CONSISTENT_SCAN : SLOT_SCAN)) {
        return task_await_capacity(
            task, "this server is running too many scans; try again or use another server", now_ns);
    }
    uint64_t share = budget_available(budget_client_memory(), task->account) / READ_AHEAD_DIVISOR;
    share /= request.consistent ? CONSISTENT_DIVISOR : 1;
    self->read_ahead_bytes = min_of(max_of(share, READ_AHEAD_BYTES_MIN), READ_AHEAD_BYTES_MAX);
    if (!reserve(self, max_of(self->page_bytes, self->read_ahead_bytes / 4))) {
        task_release_slot(task);
        return task_await_capacity(task, API_MEMORY_TEXT, now_ns);
    }
    self->is_resumed = self->row_count > 0;
    request.cursor = self->is_resumed ? buf_view(&self->cursor) : request.cursor;
    struct skv_scan_options options = api_scan_options(&request);
    options.limit = request.limit != 0 ? request.limit - self->row_count : 0;
    options.bytes_max = self->read_ahead_bytes;
    char why[SKV_ERROR_TEXT_BYTES];
    int code =
        skv_scan_open(api_client_library(task->client), &options, &self->scan, why, sizeof(why));
    if (code != SKV_OK) {
        return task_fail(task, code, why);
    }
    limit_pages(self);
    client_scan_notify(self->scan, task_wake, task);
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
    task_size_response(&self->task, 2 * row->key_size + row->value_size);
    msg_api_scan_response_add_entries(&entry, &self->task.response);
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
    uint64_t end_count = self->row_count + RESPONSE_ROWS_MAX;
    while (row->code == SKV_OK && self->row_count < end_count &&
           (response->size == 0 ||
            response->size + row->key_size + row->value_size <= TASK_RESPONSE_BYTES)) {
        add_row(self, row);
        row = skv_scan_next(self->scan, 0);
    }
    task->complete =
        row->code == SKV_NOT_FOUND || (self->limit != 0 && self->row_count == self->limit);
    if (response->size > 0) {
        bool unchanged = !self->is_resumed && skv_scan_changed(self->scan) == 0;
        msg_api_scan_response_encode(
            &(struct msg_api_scan_response){.cursor = buf_view(&self->cursor),
                                            .unchanged = unchanged},
            response);
        self->held = row->code == SKV_OK ? row : NULL;
        task->give_up_ns = 0;
    }
    if (response->size > 0 || task->complete) {
        return TASK_AGAIN;
    }
    if (scan_largest_page_bytes(self->scan) > self->page_bytes) {
        return grow_pages(self, now_ns);
    }
    if (task_may_wait(task, row->code, now_ns)) {
        uint64_t wake_ns = client_scan_wake_ns(self->scan);
        return wake_ns < task->give_up_ns ? wake_ns : task->give_up_ns;
    }
    char why[SKV_ERROR_TEXT_BYTES];
    int error = client_scan_error(self->scan, why, sizeof(why));
    return task_fail(task, row->code, client_code(error) == row->code ? why : NULL);
}

static void close_scan(struct task *task)
{
    struct scan_task *self = (struct scan_task *)task;
    skv_scan_close(self->scan);
    buf_deinit(&self->cursor);
}

const struct task_kind API_SCAN_TASK = {
    .size = sizeof(struct scan_task), .step = step, .park = park, .close = close_scan};
