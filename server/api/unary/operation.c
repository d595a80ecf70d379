/* Translates a request on one key into a command of libshardkv, and its result back. See call.h. */
#include "server/api/unary/call.h"

#include "base/assert.h"
#include "client/embedded.h"

static const enum skv_op COMMAND_OF_KIND[MSG_API_IF_VERSION] = {
    [MSG_API_GET] = SKV_GET_EX,
    [MSG_API_PUT] = SKV_PUT_EX,
    [MSG_API_APPEND] = SKV_APPEND,
    [MSG_API_DELETE] = SKV_DELETE,
    [MSG_API_COMPARE_AND_SET] = SKV_CAS_EX,
    [MSG_API_INCREMENT] = SKV_INCR,
    [MSG_API_TOUCH] = SKV_TOUCH,
    [MSG_API_PERSIST] = SKV_PERSIST,
};

int api_request_id_check(struct bytes request_id, const char **why)
{
    if (request_id.size > REQUEST_TEXT_BYTES_MAX) {
        *why = "request_id is longer than 64 bytes; use a UUID";
        return SKV_INVALID;
    }
    return SKV_OK;
}

int api_operation_check(const struct api_request *operation, const char **why)
{
    int code = SKV_INVALID;
    if (operation->kind == MSG_API_NONE) {
        *why = "no request or test is set, or this server does not know it";
    } else if (operation->key.size == 0) {
        *why = "the key is empty";
    } else if (operation->key.size > SKV_KEY_BYTES_MAX) {
        *why = "the key is longer than 4096 bytes";
        code = SKV_TOO_LARGE;
    } else if (operation->value.size > (size_t)SKV_VALUE_BYTES_MAX) {
        *why = "the value is larger than 8 MiB";
        code = SKV_TOO_LARGE;
    } else if (operation->ttl_ms > SKV_TTL_MS_MAX) {
        *why = "ttl_ms is more than 100 years";
    } else if (operation->kind == MSG_API_TOUCH && operation->ttl_ms == 0) {
        *why = "ttl_ms must be at least 1; use Persist to remove a TTL";
    } else {
        code = api_request_id_check(operation->request_id, why);
    }
    return code;
}

static void report_failure(struct api_operation *operation, const struct skv_result *result)
{
    struct rpc_status status;
    struct msg_api_operation_result reply = {.outcome = result->outcome == SKV_UNKNOWN
                                                            ? MSG_API_OUTCOME_UNKNOWN
                                                            : MSG_API_OUTCOME_NOT_EXECUTED};
    api_call_status(operation->call, result, &status);
    if (result->code == SKV_VERSION_MISMATCH) {
        reply.version = result->version;
        api_status_add_number(&status, "shardkv-version", result->version);
    }
    operation->done(operation, &reply, &status);
}

static void report_success(struct api_operation *operation, const struct skv_result *result)
{
    struct msg_api_operation_result reply = {.version = result->version};
    if (operation->request.max_staleness_ms != 0) {
        reply.value = bytes_of(result->value, result->value_size);
    } else if (operation->request.kind == MSG_API_GET) {
        int64_t ttl_ms = skv_result_split_ttl(result, &reply.value.size);
        reply.value.data = result->value;
        reply.ttl_ms = ttl_ms > 0 ? (uint64_t)ttl_ms : 0;
    } else if (operation->request.kind == MSG_API_INCREMENT) {
        reply = (struct msg_api_operation_result){.counter = skv_result_counter(result)};
    }
    if (operation->request.omit_value) {
        reply.value = BYTES_EMPTY;
    }
    operation->done(operation, &reply, NULL);
}

static void completed(void *context, const struct skv_result *result)
{
    struct api_operation *operation = context;
    if (result->code == SKV_OK) {
        report_success(operation, result);
    } else {
        report_failure(operation, result);
    }
    api_call_unref(operation->call);
}

void api_operation_start(struct api_operation *operation)
{
    const struct api_request *request = &operation->request;
    const char *why = NULL;
    int code = api_operation_check(request, &why);
    if (code != SKV_OK) {
        struct rpc_status status;
        api_status_of(code, SKV_NOT_DONE, why, &status);
        operation->done(operation,
                        &(struct msg_api_operation_result){.outcome = MSG_API_OUTCOME_NOT_EXECUTED},
                        &status);
        return;
    }
    ASSERT(request->kind < MSG_API_IF_VERSION);
    struct skv_update update = {.value = request->value.data,
                                .value_size = request->value.size,
                                .delta = request->delta,
                                .ttl = {.ttl_ms = request->ttl_ms, .keep_ttl = request->keep_ttl}};
    struct skv_command command = {
        .op = COMMAND_OF_KIND[request->kind],
        .key = request->key.data,
        .key_size = request->key.size,
        .value = request->value.data,
        .value_size = request->value.size,
        .expected = request->kind == MSG_API_TOUCH ? request->ttl_ms : request->version,
    };
    if (command.op == SKV_PUT_EX || command.op == SKV_CAS_EX || command.op == SKV_INCR) {
        command.value = &update;
        command.value_size = sizeof(update);
    } else if (request->max_staleness_ms != 0) {
        command.op = SKV_GET_STALE;
        command.expected = request->max_staleness_ms;
    }
    api_call_ref(operation->call);
    api_call_start(operation->call, command, request->request_id, completed, operation);
}
