/* See call.h. */
#include "server/api/unary/call.h"

#include "client/caller.h"
#include "client/embedded.h"
#include "proto/access.h"

#include <stdio.h>
#include <stdlib.h>

/* The client that this thread will flush at the end of its turn, or NULL. */
static _Thread_local struct api_client *flush_scheduled;

void *api_call_open(struct api_unary *unary, struct rpc_call *rpc, struct blob *request,
                    size_t size)
{
    struct charge slot = api_charge(&unary->calls, rpc_call_account(rpc));
    struct charge memory = api_charge(budget_client_memory(), slot.account);
    /* The RPC server has charged the request, but not the library's copy or a decompressed one. */
    size_t copies = rpc_call_encoding(rpc) == RPC_ENCODING_IDENTITY ? 1 : 2;
    size_t bytes = size + copies * blob_view(request).size;
    struct api_client *client = NULL;
    if (!api_charge_set(&slot, 1)) {
        api_call_fail(rpc, SKV_BUSY, SKV_NOT_DONE, NULL);
    } else if (!api_charge_request(&memory, bytes)) {
        api_call_fail(rpc, SKV_BUSY, SKV_NOT_DONE, API_MEMORY_TEXT);
    } else if (atomic_load(&unary->stopping)) {
        api_call_fail(rpc, SKV_SHUTDOWN, SKV_NOT_DONE, NULL);
    } else {
        client = api_clients_for_call(unary->clients, rpc);
    }
    if (client == NULL) {
        charge_release(&memory);
        charge_release(&slot);
        return NULL;
    }
    uint64_t now_ns = clock_now_ns(clock_system());
    struct api_call *call = mem_calloc(1, size);
    *call = (struct api_call){
        .unary = unary,
        .rpc = rpc,
        .client = client,
        .request = blob_ref(request),
        .deadline_ns = now_ns + api_timeout_ms(rpc_call_deadline_ns(rpc), now_ns) * NS_PER_MS,
        .slot = slot,
        .reserved_bytes = bytes,
        .references = 1,
    };
    return call;
}

void api_call_ref(struct api_call *call)
{
    atomic_fetch_add_explicit(&call->references, 1, memory_order_relaxed);
}

void api_call_unref(struct api_call *call)
{
    if (atomic_fetch_sub(&call->references, 1) > 1) {
        return;
    }
    if (call->finish != NULL) {
        call->finish(call);
    }
    blob_unref(call->request);
    charge_release(
        &(struct charge){budget_client_memory(), call->slot.account, call->reserved_bytes});
    charge_release(&call->slot);
    api_client_release(call->client);
    free(call);
}

bool api_call_reserve(struct api_call *call, size_t bytes)
{
    /* Several threads may add to a call, so it keeps only the sum of their charges. */
    struct charge more = api_charge(budget_client_memory(), call->slot.account);
    if (!api_charge_request(&more, bytes)) {
        return false;
    }
    atomic_fetch_add(&call->reserved_bytes, bytes);
    return true;
}

static bool has_left(void *context)
{
    struct api_call *call = context;
    call->is_abandoned = rpc_call_is_abandoned(call->rpc);
    return call->is_abandoned;
}

void api_call_start(struct api_call *call, struct skv_command command, struct bytes request_id,
                    skv_done_fn done, void *context)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    int error = ERR_TIMEOUT;
    if (now_ns < call->deadline_ns && !call->is_abandoned) {
        command.timeout_ms = (uint32_t)((call->deadline_ns - now_ns + NS_PER_MS - 1) / NS_PER_MS);
        /* No batch position, so that a caller can retry only some operations of a batch. */
        struct request_id id =
            request_id_of(bytes_of_string(api_client_user(call->client)), request_id, 0);
        struct client_caller previous = client_caller_swap((struct client_caller){has_left, call});
        error = client_start_once(api_client_library(call->client), &command, id, CLIENT_DEFERS,
                                  done, context);
        (void)client_caller_swap(previous);
    }
    if (error != 0) {
        done(context, &(struct skv_result){.outcome = SKV_NOT_DONE,
                                           .code = client_code(error),
                                           .version = API_NOT_STARTED});
    }
}

static void flush_client(void *context)
{
    struct api_client *client = context;
    flush_scheduled = NULL;
    client_flush(api_client_library(client));
    api_client_release(client);
}

void api_call_flush(struct api_call *call)
{
    if (flush_scheduled == call->client) {
        return;
    }
    if (rpc_defer(flush_client, call->client)) {
        api_client_ref(call->client);
        flush_scheduled = call->client;
    } else {
        client_flush(api_client_library(call->client));
    }
}

void api_call_status(struct api_call *call, const struct skv_result *result, struct rpc_status *out)
{
    char denial[SKV_ERROR_TEXT_BYTES];
    const char *text = NULL;
    if (result->code == SKV_DENIED || result->code == SKV_SLOW_DOWN) {
        skv_denied(api_client_library(call->client), denial, sizeof(denial));
        text = denial;
    } else if (result->code == SKV_INVALID && result->version == RESULT_ID_REUSED) {
        text = "this request_id was used for a different request; give each write its own ID";
    } else if (result->code == SKV_TOO_LARGE) {
        text = "the append would exceed 8 MiB for one value, or 16 MiB for a transaction's shard";
    }
    bool is_full = result->code == SKV_DENIED && result->version == RESULT_QUOTA_FULL;
    api_status_of(is_full ? SKV_NO_SPACE : result->code, result->outcome, text, out);
}
