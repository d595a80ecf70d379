/* The calls on one key, which METHODS_API_SINGLE_KEY lists. */
#include "server/api/unary/call.h"

#include "base/interpose/server_writes.h"

struct single {
    struct api_call call;
    struct api_operation operation;
};

static _Thread_local bool is_flush_scheduled;

/* takes a reference to the call. */
static void run(void *context)
{
    struct api_operation *operation = context;
    api_operation_start(operation);
    api_call_flush(operation->call);
    api_call_unref(operation->call);
}

/* If too many large replies wait for their clients, the value is dropped and read again later. */
static bool has_reply_space(struct api_operation *operation, size_t bytes)
{
    struct api_call *call = operation->call;
    api_call_ref(call);
    enum rpc_room space = rpc_call_room(call->rpc, bytes, run, operation);
    if (space == RPC_ROOM_NONE) {
        api_call_fail(call->rpc, SKV_BUSY, SKV_NOT_DONE, NULL);
    }
    if (space != RPC_ROOM_LATER) {
        api_call_unref(call);
    }
    return space == RPC_ROOM_NOW;
}

static void flush_replies(void *context)
{
    (void)context;
    is_flush_scheduled = false;
    server_writes_flush();
}

/* One message from a leader completes many calls, so the replies of a turn share TCP segments. */
static void answer(struct api_operation *operation, struct msg_api_operation_result *result,
                   struct rpc_status *failure)
{
    struct api_call *call = operation->call;
    is_flush_scheduled = is_flush_scheduled || rpc_defer(flush_replies, NULL);
    server_writes_coalesce(is_flush_scheduled);
    if (failure != NULL) {
        rpc_call_fail_status(call->rpc, failure);
    } else if (operation->request.kind != MSG_API_GET ||
               has_reply_space(operation, result->value.size)) {
        struct buf reply = {0};
        msg_api_operation_result_encode(result, &reply);
        api_compression_reply(call->unary->compression, call->rpc, &reply);
    }
    server_writes_coalesce(false);
}

void api_unary_single(void *context, struct rpc_call *rpc, struct bytes request, struct blob *owner)
{
    const struct api_single_method *method = context;
    struct api_request decoded;
    int error = api_request_decode(request, method->kind, &decoded);
    if (error != 0) {
        rpc_call_fail(rpc, error, err_text(error));
        return;
    }
    struct single *single = api_call_open(method->unary, rpc, owner, sizeof(*single));
    if (single != NULL) {
        single->operation =
            (struct api_operation){.call = &single->call, .request = decoded, .done = answer};
        run(&single->operation);
    }
}
