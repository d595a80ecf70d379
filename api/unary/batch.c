/* The call Batch. Each operation encodes its own result, and the last one to complete replies. */
#include "api/unary/call.h"

#include <assert.h>
#include <stdlib.h>

enum {
    VALUES_BYTES_MAX = 16 * 1024 * 1024,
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
    uint32_t count;
    struct item items[];
};

/* NULL, or why the value cannot be returned. */
static const char *reserve_value(struct batch *batch, size_t bytes)
{
    const char *why = NULL;
    if (atomic_fetch_add(&batch->values_bytes, bytes) + bytes > VALUES_BYTES_MAX) {
        why = "the values of this batch exceed 16 MiB; read this key in another call";
    } else if (!api_call_reserve(&batch->call, bytes)) {
        why = "the server is short of memory for replies; try again";
    }
    if (why != NULL) {
        atomic_fetch_sub(&batch->values_bytes, bytes);
    }
    return why;
}

static void record(struct api_operation *operation, struct msg_api_result *result,
                   struct rpc_status *failure)
{
    struct batch *batch = (struct batch *)operation->call;
    struct rpc_status no_space;
    const char *why = result->value.size > 0 ? reserve_value(batch, result->value.size) : NULL;
    if (why != NULL) {
        api_status_of(SKV_BUSY, SKV_NOT_DONE, why, &no_space);
        failure = &no_space;
        *result = (struct msg_api_result){.outcome = MSG_API_NOT_EXECUTED};
    }
    if (failure == NULL) {
        result->outcome = MSG_API_EXECUTED;
    } else {
        result->status = failure->code;
        result->code = (uint32_t)-failure->error;
        result->message = bytes_of_string(failure->text);
    }
    msg_api_result_encode(result, &((struct item *)operation)->result);
}

static void answer(struct api_call *call)
{
    struct batch *batch = (struct batch *)call;
    struct buf reply = {0};
    for (uint32_t i = 0; i < batch->count; i++) {
        msg_api_batch_add_result(buf_view(&batch->items[i].result), &reply);
        buf_deinit(&batch->items[i].result);
    }
    api_compression_reply(call->unary->compression, call->rpc, &reply);
}

static void run(struct batch *batch, const struct msg_api_operations *operations)
{
    batch->call.finish = answer;
    batch->count = operations->count;
    for (uint32_t i = 0; i < batch->count; i++) {
        batch->items[i].operation = (struct api_operation){
            .call = &batch->call, .request = operations->items[i], .done = record};
        api_operation_start(&batch->items[i].operation);
    }
    api_call_flush(&batch->call);
    api_call_unref(&batch->call);
}

void api_unary_batch(void *context, struct rpc_call *rpc, struct bytes request, struct blob *owner)
{
    struct msg_api_operations operations;
    int error = msg_api_batch_decode(request, &operations);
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
