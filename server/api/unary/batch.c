/* The call Batch. Each operation encodes its own result, and the last one to complete replies.
 *
 * Operations start in order, within a window, so that one batch can neither occupy the shared client
 * nor fetch far more values than its reply holds. The window for gets starts small and grows. */
#include "server/api/unary/call.h"

#include <assert.h>
#include <stdlib.h>

enum {
    VALUES_BYTES_MAX = 16 * 1024 * 1024,
    WINDOW = 512,
    GET_WINDOW_MIN = 16,
    GET_WINDOW_MAX = 128,
    CHARGE_STEP_BYTES = 4096, /* so that small values rarely take the budget's lock */
    RESULT_TYPICAL_BYTES = 32,
    RESULT_OVERHEAD_BYTES = RPC_ERROR_TEXT_BYTES_MAX + 128,
};
static_assert(VALUES_BYTES_MAX + MSG_API_BATCH_MAX * RESULT_OVERHEAD_BYTES < RPC_MESSAGE_BYTES_MAX,
              "the largest reply fits into one message");

struct item {
    struct api_operation operation;
    struct buf result;
};

struct batch {
    struct api_call call;
    atomic_size_t values_bytes;
    _Atomic(const char *) full; /* why no more values are fetched, or NULL */
    atomic_uint completed;
    atomic_uint gets_completed;
    atomic_uint advance_requests; /* the thread that raises it from 0 owns the next two fields */
    uint32_t started;
    uint32_t gets_started;
    uint32_t count;
    struct item items[];
};

/* NULL, or why the value cannot be returned. */
static const char *reserve_value(struct batch *batch, size_t bytes)
{
    const char *why = NULL;
    size_t before = atomic_fetch_add(&batch->values_bytes, bytes);
    size_t steps = (before + bytes) / CHARGE_STEP_BYTES - before / CHARGE_STEP_BYTES;
    if (before + bytes > VALUES_BYTES_MAX) {
        why = "the values of this batch exceed 16 MiB; read this key in another call";
    } else if (steps > 0 && !api_call_reserve(&batch->call, steps * CHARGE_STEP_BYTES)) {
        why = "the server is short of memory for replies; try again";
    }
    if (why != NULL) {
        atomic_fetch_sub(&batch->values_bytes, bytes);
        atomic_store(&batch->full, why);
    }
    return why;
}

static void record(struct api_operation *operation, struct msg_api_operation_result *result,
                   const struct rpc_status *failure)
{
    struct batch *batch = (struct batch *)operation->call;
    if (failure == NULL) {
        result->outcome = MSG_API_OUTCOME_EXECUTED;
    } else {
        result->status = failure->code;
        result->code = (uint32_t)-failure->error;
        result->message = bytes_of_string(failure->text);
    }
    msg_api_batch_response_add_results(result, &((struct item *)operation)->result);
    atomic_fetch_add(&batch->gets_completed, operation->request.kind == MSG_API_GET);
    atomic_fetch_add(&batch->completed, 1);
}

static void refuse_get(struct api_operation *operation, const char *why)
{
    struct rpc_status status;
    api_status_of(SKV_BUSY, SKV_NOT_DONE, why, &status);
    record(operation, &(struct msg_api_operation_result){.outcome = MSG_API_OUTCOME_NOT_EXECUTED},
           &status);
}

static void fill_window(struct batch *batch)
{
    while (batch->started < batch->count && batch->started - batch->completed < WINDOW) {
        struct api_operation *operation = &batch->items[batch->started].operation;
        bool is_get = operation->request.kind == MSG_API_GET;
        uint32_t gets_completed = batch->gets_completed;
        uint32_t gets_in_flight = batch->gets_started - gets_completed;
        if (is_get && (gets_in_flight >= GET_WINDOW_MIN + gets_completed ||
                       gets_in_flight >= GET_WINDOW_MAX)) {
            return;
        }
        batch->started++;
        batch->gets_started += is_get;
        if (batch->started % GET_WINDOW_MAX == 0 && rpc_call_is_abandoned(batch->call.rpc)) {
            batch->full = "the call was cancelled";
        }
        if (is_get && batch->full != NULL) {
            refuse_get(operation, batch->full);
        } else {
            api_operation_start(operation);
        }
    }
}

/* Runs fill_window on one thread at a time, and without recursion if an operation fails at once. */
static void advance(struct batch *batch)
{
    if (atomic_fetch_add(&batch->advance_requests, 1) > 0) {
        return;
    }
    do {
        fill_window(batch);
    } while (atomic_fetch_sub(&batch->advance_requests, 1) > 1);
}

static void completed(struct api_operation *operation, struct msg_api_operation_result *result,
                      struct rpc_status *failure)
{
    struct batch *batch = (struct batch *)operation->call;
    const char *why = result->value.size > 0 ? reserve_value(batch, result->value.size) : NULL;
    if (why != NULL) {
        refuse_get(operation, why);
    } else {
        record(operation, result, failure);
    }
    advance(batch);
}

static void answer(struct api_call *call)
{
    struct batch *batch = (struct batch *)call;
    struct buf reply = {0};
    (void)buf_reserve(&reply, batch->values_bytes + (size_t)batch->count * RESULT_TYPICAL_BYTES);
    for (uint32_t i = 0; i < batch->count; i++) {
        buf_append_bytes(&reply, buf_view(&batch->items[i].result));
        buf_deinit(&batch->items[i].result);
    }
    api_compression_reply(call->unary->compression, call->rpc, &reply);
}

static void run(struct batch *batch, const struct api_requests *operations)
{
    batch->call.finish = answer;
    batch->count = operations->count;
    for (uint32_t i = 0; i < batch->count; i++) {
        batch->items[i].operation = (struct api_operation){
            .call = &batch->call, .request = operations->items[i], .done = completed};
    }
    advance(batch);
    api_call_flush(&batch->call);
    api_call_unref(&batch->call);
}

void api_unary_batch(void *context, struct rpc_call *rpc, struct bytes request, struct blob *owner)
{
    struct api_requests operations;
    int error = api_requests_of_batch(request, &operations);
    if (error != 0) {
        rpc_call_fail(rpc, error,
                      error == ERR_TOO_LARGE ? "the batch has more than 4096 operations; split it"
                                             : err_text(error));
    } else {
        struct batch *batch = api_call_open(
            context, rpc, owner, sizeof(*batch) + operations.count * sizeof(batch->items[0]));
        if (batch != NULL) {
            run(batch, &operations);
        }
    }
    free(operations.items);
}
