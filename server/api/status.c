/* See status.h. */
#include "server/api/status.h"

#include "base/assert.h"
#include "base/clock.h"
#include "proto/messages/messages.h"
#include "server/auth/auth.h"

#include <inttypes.h>
#include <stdio.h>

enum {
    TIMEOUT_DEFAULT_MS = 10 * 1000,
    TIMEOUT_MAX_MS = 60 * 1000, /* a call holds memory this long, even if its caller has left */
    MARGIN_MAX_MS = 500,
};

static const struct rpc_trailer UNKNOWN_TRAILER = {"shardkv-outcome", "unknown"};

static enum rpc_status_code code_if_not_executed(int code)
{
    switch (code) {
    case SKV_INVALID:
    case SKV_TOO_LARGE:
        return RPC_STATUS_INVALID_ARGUMENT;
    case SKV_NOT_FOUND:
        return RPC_STATUS_NOT_FOUND;
    case SKV_VERSION_MISMATCH:
    case SKV_SNAPSHOT_LOST:
    case SKV_CONFLICT:
        return RPC_STATUS_ABORTED;
    case SKV_NOT_INTEGER:
        return RPC_STATUS_FAILED_PRECONDITION;
    case SKV_OVERFLOW:
        return RPC_STATUS_OUT_OF_RANGE;
    case SKV_DENIED:
        return RPC_STATUS_PERMISSION_DENIED;
    case SKV_BUSY:
    case SKV_NO_SPACE:
    case SKV_SLOW_DOWN:
        return RPC_STATUS_RESOURCE_EXHAUSTED;
    case SKV_UNSUPPORTED:
        return RPC_STATUS_UNIMPLEMENTED;
    default:
        return RPC_STATUS_UNAVAILABLE;
    }
}

static const char *default_text(int code, enum skv_outcome outcome)
{
    if (outcome == SKV_UNKNOWN) {
        return "the write was not confirmed and may have been executed; a retry is safe only with "
               "the same request_id";
    }
    switch (code) {
    case SKV_SHUTDOWN:
        return "the server is shutting down; try another server";
    case SKV_TIMEOUT:
    case SKV_UNAVAILABLE:
        return "not executed: no leader answered for the key's shard in time; see `shardctl "
               "status`";
    default:
        return skv_code_text(code);
    }
}

void api_status_of(int code, enum skv_outcome outcome, const char *text, struct rpc_status *out)
{
    ASSERT(code > 0);
    if (code == SKV_DENIED && auth_denial_is_of_forwarder(text)) {
        code = SKV_UNAVAILABLE; /* this server has left the cluster; another would serve the call */
    }
    out->error = -code;
    out->trailer_count = 1;
    if (outcome == SKV_UNKNOWN) {
        out->code = code == SKV_TIMEOUT ? RPC_STATUS_DEADLINE_EXCEEDED : RPC_STATUS_UNKNOWN;
        out->trailers[0] = UNKNOWN_TRAILER;
    } else {
        bool is_anonymous =
            code == SKV_DENIED && text != NULL && auth_denial_is_unauthenticated(text);
        out->code = is_anonymous ? RPC_STATUS_UNAUTHENTICATED : code_if_not_executed(code);
        out->trailers[0] = (struct rpc_trailer){"shardkv-outcome", "not-executed"};
    }
    api_status_add_number(out, "shardkv-code", (uint64_t)code);
    (void)snprintf(out->text, sizeof(out->text), "%s",
                   text != NULL && text[0] != '\0' ? text : default_text(code, outcome));
    msg_clean_text(out->text);
}

void api_status_of_error(int error, const char *text, struct rpc_status *out)
{
    enum skv_outcome outcome = err_outcome(error) == OUTCOME_UNKNOWN ? SKV_UNKNOWN : SKV_NOT_DONE;
    api_status_of(error == ERR_PROTOCOL ? SKV_INVALID : -error, outcome, text, out);
    if (error == ERR_UNAVAILABLE) {
        out->code = RPC_STATUS_UNAVAILABLE; /* a stream at shutdown: its client should reconnect */
    }
}

void api_status_add_number(struct rpc_status *status, const char *key, uint64_t number)
{
    ASSERT_CMP(status->trailer_count, <, RPC_TRAILERS_MAX);
    struct rpc_trailer *trailer = &status->trailers[status->trailer_count++];
    trailer->key = key;
    (void)snprintf(trailer->value, sizeof(trailer->value), "%" PRIu64, number);
}

void api_call_fail(struct rpc_call *call, int code, enum skv_outcome outcome, const char *text)
{
    struct rpc_status status;
    api_status_of(code, outcome, text, &status);
    rpc_call_fail_status(call, &status);
}

void api_stream_fail(struct rpc_stream *stream, int code, enum skv_outcome outcome,
                     const char *text)
{
    struct rpc_status status;
    api_status_of(code, outcome, text, &status);
    if (rpc_stream_is_in_doubt(stream)) {
        status.trailers[0] = UNKNOWN_TRAILER;
    }
    rpc_stream_fail_status(stream, &status);
}

uint32_t api_timeout_ms(uint64_t deadline_ns, uint64_t now_ns)
{
    if (deadline_ns == UINT64_MAX) {
        return TIMEOUT_DEFAULT_MS;
    }
    uint64_t left_ms = deadline_ns > now_ns ? (deadline_ns - now_ns) / NS_PER_MS : 0;
    left_ms -= left_ms / 8 < MARGIN_MAX_MS ? left_ms / 8 : MARGIN_MAX_MS;
    return left_ms < TIMEOUT_MAX_MS ? (uint32_t)left_ms : TIMEOUT_MAX_MS;
}
