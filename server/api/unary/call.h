/* A unary call that is being forwarded, and its operations on single keys.
 *
 * A handler opens the call, starts commands and flushes. Commands complete on RPC threads, possibly
 * on several at once, and before the handler returns. Each holds a reference to the call. */
#ifndef API_UNARY_CALL_H
#define API_UNARY_CALL_H

#include "server/api/status.h"
#include "server/api/unary/unary.h"

struct api_call {
    struct api_unary *unary;
    struct rpc_call *rpc; /* invalid once it is answered */
    struct api_client *client;
    struct blob *request;
    uint64_t deadline_ns; /* for its commands */
    struct charge slot;
    atomic_size_t reserved_bytes;
    atomic_uint references;
    atomic_bool is_abandoned; /* a command has waited in vain, so no more are started */
    void (*finish)(struct api_call *call); /* runs before the call is freed; may be NULL */
};

/* gives one reference to a zeroed struct of `size` bytes that starts with an api_call. NULL: the
 * call was refused, and has been answered. */
void *api_call_open(struct api_unary *unary, struct rpc_call *rpc, struct blob *request,
                    size_t size);
void api_call_ref(struct api_call *call);
void api_call_unref(struct api_call *call);
/* Counts more memory against the budget until the call is freed. False: the budget is used up. */
bool api_call_reserve(struct api_call *call, size_t bytes) MUST_USE;
/* The version in the result of a command that libshardkv refused to start. */
#define API_NOT_STARTED (UINT64_MAX - 1)
/* Queues a command with the call's deadline. `done` runs exactly once, possibly before this returns.
 * The command is sent after api_call_flush, or after the completion callback that started it. */
void api_call_start(struct api_call *call, struct skv_command command, struct bytes request_id,
                    skv_done_fn done, void *context);
/* Sends the queued commands, together with those of the other calls of this turn. */
void api_call_flush(struct api_call *call);
/* The status for a command that failed. */
void api_call_status(struct api_call *call, const struct skv_result *result,
                     struct rpc_status *out);

/* ---- operation.c ---- */

/* These return SKV_OK, or a code with the reason, in static storage, in *why. */
int api_operation_check(const struct api_request *operation, const char **why) MUST_USE;
int api_request_id_check(struct bytes request_id, const char **why) MUST_USE;

struct api_operation {
    struct api_call *call;
    struct api_request request;
    /* `failure` is NULL after a success. Both are valid until the callback returns. */
    void (*done)(struct api_operation *operation, struct msg_api_operation_result *result,
                 struct rpc_status *failure);
};
/* Checks and starts the request, as api_call_start does. Holds a reference to the call meanwhile. */
void api_operation_start(struct api_operation *operation);

/* ---- transaction.c ---- */

struct txn_step;
struct api_decimal {
    char text[sizeof("-9223372036854775808")];
};
/* Converts a condition or mutation. Returns as api_operation_check. `out` may point into `delta`. */
int api_step_make(const struct api_request *operation, struct api_decimal *delta,
                  struct txn_step *out, const char **why) MUST_USE;

#endif
