/* The call Transaction: checks the typed steps, and packs them into one command. */
#include "server/api/unary/call.h"

#include "proto/limits.h"
#include "proto/transaction.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

/* 0: a transaction cannot contain the operation. */
static const enum txn_step_kind STEP_OF_KIND[MSG_API_IF_EXISTS + 1] = {
    [MSG_API_PUT] = TXN_PUT,
    [MSG_API_APPEND] = TXN_APPEND,
    [MSG_API_DELETE] = TXN_DELETE,
    [MSG_API_INCREMENT] = TXN_INCR,
    [MSG_API_IF_VERSION] = TXN_IF_VERSION,
    [MSG_API_IF_VALUE] = TXN_IF_VALUE,
    [MSG_API_IF_EXISTS] = TXN_IF_PRESENT,
};

static void blame_step(struct rpc_status *status, uint64_t index)
{
    const struct rpc_status cause = *status;
    (void)snprintf(status->text, sizeof(status->text), "step %" PRIu64 ": %.200s", index,
                   cause.text);
    api_status_add_number(status, "shardkv-failed-step", index);
}

int api_step_make(const struct api_request *operation, struct api_decimal *delta,
                  struct txn_step *out, const char **why)
{
    int code = api_operation_check(operation, why);
    if (code != SKV_OK) {
        return code;
    }
    if (operation->request_id.size > 0) {
        *why = "set request_id on the transaction, not on a mutation";
        return SKV_INVALID;
    }
    if (STEP_OF_KIND[operation->kind] == 0) {
        *why = "a mutation must be a put, append, delete or increment";
        return SKV_INVALID;
    }
    *out = (struct txn_step){.kind = STEP_OF_KIND[operation->kind],
                             .key = operation->key,
                             .value = operation->value,
                             .ttl_ms = operation->ttl_ms};
    if (out->kind == TXN_IF_VERSION) {
        out->version = operation->version;
    } else if (out->kind == TXN_PUT) {
        out->kind = operation->ttl_ms != 0 ? TXN_PUT_TTL : TXN_PUT;
        out->kind = operation->keep_ttl ? TXN_PUT_KEEP_TTL : out->kind;
    } else if (out->kind == TXN_INCR) {
        out->kind = operation->keep_ttl ? TXN_INCR_KEEP_TTL : TXN_INCR;
        (void)snprintf(delta->text, sizeof(delta->text), "%" PRId64, operation->delta);
        out->value = bytes_of_string(delta->text);
    }
    return SKV_OK;
}

static bool pack_steps(const struct api_requests *operations, struct buf *packed,
                       struct rpc_status *failure)
{
    struct txn_step *steps = mem_calloc(operations->count, sizeof(*steps));
    struct api_decimal *deltas = mem_calloc(operations->count, sizeof(*deltas));
    int code = SKV_OK;
    for (uint32_t i = 0; i < operations->count && code == SKV_OK; i++) {
        const char *why = NULL;
        code = api_step_make(&operations->items[i], &deltas[i], &steps[i], &why);
        if (code != SKV_OK) {
            api_status_of(code, SKV_NOT_DONE, why, failure);
            blame_step(failure, i);
        }
    }
    if (code == SKV_OK) {
        txn_put(packed, steps, operations->count);
    }
    free(deltas);
    free(steps);
    return code == SKV_OK;
}

static bool decode(struct bytes request, struct api_requests *out, struct rpc_status *failure)
{
    int error = api_requests_of_transaction(request, out);
    const char *why = err_text(error);
    if (error == ERR_TOO_LARGE) {
        why = "the transaction has more than 131072 conditions and mutations";
    } else if (error == 0 && out->count == 0) {
        error = ERR_INVALID;
        why = "the transaction has no conditions and no mutations";
    } else if (error == 0 && api_request_id_check(out->request_id, &why) != SKV_OK) {
        error = ERR_INVALID;
    }
    if (error != 0) {
        api_status_of_error(error, why, failure);
    }
    return error == 0;
}

static void fail(struct api_call *call, const struct skv_result *result)
{
    struct rpc_status status;
    int code = result->code;
    if (code == SKV_VERSION_MISMATCH) {
        api_status_of(code, result->outcome, "the condition does not hold", &status);
    } else {
        api_call_status(call, result, &status);
    }
    if (code == SKV_VERSION_MISMATCH || code == SKV_NOT_INTEGER || code == SKV_OVERFLOW ||
        (code == SKV_TOO_LARGE && result->version != API_NOT_STARTED)) {
        blame_step(&status, result->version);
    }
    rpc_call_fail_status(call->rpc, &status);
}

static void completed(void *context, const struct skv_result *result)
{
    struct api_call *call = context;
    if (result->code == SKV_OK) {
        struct buf reply = {0};
        msg_api_operation_result_encode(
            &(struct msg_api_operation_result){.version = result->version}, &reply);
        rpc_call_reply(call->rpc, &reply);
    } else {
        fail(call, result);
    }
    api_call_unref(call);
}

void api_unary_transaction(void *context, struct rpc_call *rpc, struct bytes request,
                           struct blob *owner)
{
    struct api_requests operations;
    struct buf packed = {0};
    struct rpc_status failure;
    struct api_call *call = NULL;
    if (decode(request, &operations, &failure) && pack_steps(&operations, &packed, &failure)) {
        call = api_call_open(context, rpc, owner, sizeof(*call));
    } else {
        rpc_call_fail_status(rpc, &failure);
    }
    /* The library keeps an index of the steps. */
    if (call != NULL && !api_call_reserve(call, operations.count * sizeof(struct txn_step))) {
        api_call_fail(rpc, SKV_BUSY, SKV_NOT_DONE, API_MEMORY_TEXT);
        api_call_unref(call);
    } else if (call != NULL) {
        struct skv_command command = {.op = SKV_TXN,
                                      .key = operations.items[0].key.data,
                                      .key_size = operations.items[0].key.size,
                                      .value = packed.data,
                                      .value_size = packed.size};
        api_call_ref(call);
        api_call_start(call, command, operations.request_id, completed, call);
        api_call_flush(call);
        api_call_unref(call);
    }
    buf_deinit(&packed);
    free(operations.items);
}
