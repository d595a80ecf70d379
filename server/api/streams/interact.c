/* KeyValue.Interact, as a task (task.h) that drives a non-blocking transaction of the library.
 *
 *   AWAITING -> ACTING -> PAGING (after a read) -> AWAITING
 *
 * The stream is in doubt (base/rpc/service.h) from before a commit is sent until it is known to have
 * failed, and throughout a resolve. */
#include "base/assert.h"
#include "base/containers/array.h"
#include "base/min_max.h"
#include "client/embedded.h"
#include "client/interactive/remote.h"
#include "proto/generated/shardkv_api.h"
#include "proto/transaction.h"
#include "server/api/streams/task.h"
#include "server/api/unary/call.h"

#include <stdlib.h>

enum {
    TRANSACTION_BYTES = 4096,                                           /* of an empty one */
    KEY_BYTES = 2 * sizeof(struct skv_key) + sizeof(struct skv_result), /* of a get */
    RESOLVE_BYTES_MAX = 2 * SKV_KEY_BYTES_MAX,
};
#define OWN_WRITE_VERSION UINT64_MAX

enum phase { AWAITING, ACTING, PAGING };

struct interact_task {
    struct task task;
    struct skv_tx *tx; /* NULL before the first request */
    enum phase phase;
    enum msg_api_interact_response_state state; /* of the last response */
    /* Of the current request: */
    struct msg_api_interact_request request;
    struct skv_scan_options scan;
    ARRAY(struct skv_key) keys;
    struct skv_result *results;
    size_t entry_count;
    size_t sent_count;
};

/* ---- responses ---- */

static void clear_request(struct interact_task *self)
{
    for (size_t i = 0; self->results != NULL && i < self->keys.count; i++) {
        skv_result_free(&self->results[i]);
    }
    free(self->results);
    self->results = NULL;
    ARRAY_DEINIT(&self->keys);
    self->entry_count = self->sent_count = 0;
}

static uint64_t respond(struct interact_task *self, enum msg_api_interact_response_state state)
{
    struct task *task = &self->task;
    msg_api_interact_response_encode(&(struct msg_api_interact_response){.state = state},
                                     &task->response);
    clear_request(self);
    (void)task_reserve(task, TRANSACTION_BYTES);
    self->phase = AWAITING;
    self->state = state;
    task->complete = state == MSG_API_INTERACT_RESPONSE_COMMITTED ||
                     self->request.action_case == MSG_API_INTERACT_REQUEST_RESOLVE_FIELD;
    if (!task->complete) {
        task_release_request(task);
    }
    return task->expires_ns;
}

static struct msg_api_entry entry_at(const struct interact_task *self, size_t index)
{
    if (self->results == NULL) {
        const struct skv_row *row = skv_tx_row(self->tx, index);
        return (struct msg_api_entry){.key = bytes_of(row->key, row->key_size),
                                      .value = bytes_of(row->value, row->value_size),
                                      .version =
                                          row->version != 0 ? row->version : OWN_WRITE_VERSION,
                                      .ttl_ms = row->ttl_ms};
    }
    const struct skv_key *key = &self->keys.items[index];
    const struct skv_result *result = &self->results[index];
    bool is_own_write = result->code == SKV_OK && result->version == 0;
    return (struct msg_api_entry){.key = bytes_of(key->key, key->size),
                                  .value = bytes_of(result->value, result->value_size),
                                  .version = is_own_write ? OWN_WRITE_VERSION : result->version};
}

static uint64_t send_page(struct interact_task *self)
{
    struct buf *response = &self->task.response;
    for (; self->sent_count < self->entry_count; self->sent_count++) {
        const struct msg_api_entry entry = entry_at(self, self->sent_count);
        size_t bytes = entry.key.size + entry.value.size;
        if (response->size > 0 && response->size + bytes > TASK_RESPONSE_BYTES) {
            msg_api_interact_response_encode(
                &(struct msg_api_interact_response){.state = MSG_API_INTERACT_RESPONSE_ACTIVE,
                                                    .more = true},
                response);
            self->phase = PAGING;
            return TASK_AGAIN;
        }
        task_size_response(&self->task, bytes);
        msg_api_interact_response_add_entries(&entry, response);
    }
    return respond(self, MSG_API_INTERACT_RESPONSE_ACTIVE);
}

static uint64_t report_failure(struct interact_task *self, const struct skv_result *result)
{
    bool is_commit = self->request.action_case == MSG_API_INTERACT_REQUEST_COMMIT_FIELD;
    const char *text = skv_tx_error(self->tx);
    if (result->outcome == SKV_UNKNOWN) {
        text = "the commit was not confirmed and may have been executed";
    } else if (result->code == SKV_BUSY && !is_commit) {
        text = API_MEMORY_TEXT;
    } else if (result->code == SKV_INVALID && is_commit) {
        text = "the ticket was resolved before its commit; start a new transaction";
    } else if (result->code == SKV_SHUTDOWN) {
        text = NULL;
    }
    struct rpc_status status;
    api_status_of(result->code, result->outcome, text, &status);
    if (is_commit && txn_is_step_failure(-result->code)) {
        api_status_add_number(&status, "shardkv-failed-step", result->version);
    }
    return task_fail_status(&self->task, &status);
}

/* ---- actions: each is repeated while the library returns SKV_PENDING ---- */

static uint64_t end_attempt(struct interact_task *self)
{
    struct skv_result result;
    int code = skv_tx_finish(self->tx, 1, &result);
    if (code == SKV_PENDING) {
        return UINT64_MAX;
    }
    if (code == SKV_RETRY) {
        (void)rpc_stream_set_in_doubt(self->task.stream, false);
        return respond(self, MSG_API_INTERACT_RESPONSE_RETRY);
    }
    return code == SKV_OK ? respond(self, MSG_API_INTERACT_RESPONSE_COMMITTED)
                          : report_failure(self, &result);
}

static uint64_t prepare(struct interact_task *self)
{
    struct bytes ticket;
    if (client_tx_prepare(self->tx, &ticket) == SKV_PENDING) {
        return UINT64_MAX;
    }
    if (ticket.size == 0) {
        return end_attempt(self);
    }
    msg_api_interact_response_encode(&(struct msg_api_interact_response){.ticket = ticket},
                                     &self->task.response);
    return respond(self, MSG_API_INTERACT_RESPONSE_PREPARED);
}

static uint64_t resolve(struct interact_task *self)
{
    int code = client_tx_resolve(self->tx, self->request.resolve);
    if (code == SKV_PENDING) {
        return UINT64_MAX;
    }
    if (code == SKV_OK || code == SKV_RETRY) {
        return respond(self, code == SKV_OK ? MSG_API_INTERACT_RESPONSE_COMMITTED
                                            : MSG_API_INTERACT_RESPONSE_RETRY);
    }
    return task_fail(&self->task, code,
                     code == SKV_INVALID ? "'resolve' needs the ticket of a PREPARED response"
                                         : skv_tx_error(self->tx));
}

/* After a call of the library within an attempt. */
static uint64_t answer(struct interact_task *self, int code)
{
    switch (code) {
    case SKV_PENDING:
        return UINT64_MAX;
    case SKV_OK:
        return send_page(self);
    case SKV_CONFLICT:
        return respond(self, MSG_API_INTERACT_RESPONSE_CONFLICT);
    default: {
        struct skv_result result; /* a timeout may turn out to be due to conflicts */
        code = skv_tx_finish(self->tx, 0, &result);
        ASSERT(code != SKV_OK);
        return report_failure(self, &result);
    }
    }
}

static uint64_t act(struct interact_task *self)
{
    switch (self->request.action_case) {
    case MSG_API_INTERACT_REQUEST_GET_FIELD:
        return answer(self,
                      skv_tx_get_many(self->tx, self->keys.items, self->keys.count, self->results));
    case MSG_API_INTERACT_REQUEST_SCAN_FIELD:
        return answer(self, skv_tx_scan(self->tx, &self->scan, &self->entry_count));
    case MSG_API_INTERACT_REQUEST_FINISH_FIELD:
        return prepare(self);
    case MSG_API_INTERACT_REQUEST_COMMIT_FIELD:
        return end_attempt(self);
    case MSG_API_INTERACT_REQUEST_RESOLVE_FIELD:
        return resolve(self);
    default:
        return answer(self,
                      self->state == MSG_API_INTERACT_RESPONSE_CONFLICT ? SKV_CONFLICT : SKV_OK);
    }
}

/* ---- requests: these return an skv_code, and explain a failure in *why ---- */

static int check_order(const struct interact_task *self, uint32_t step_count, const char **why)
{
    const struct msg_api_interact_request *request = &self->request;
    bool is_commit = request->action_case == MSG_API_INTERACT_REQUEST_COMMIT_FIELD;
    bool is_resolve = request->action_case == MSG_API_INTERACT_REQUEST_RESOLVE_FIELD;
    if (self->tx != NULL && (request->timeout_ms != 0 || is_resolve)) {
        *why = "only the first request of a call may have 'timeout_ms' or 'resolve'";
    } else if (is_commit != (self->state == MSG_API_INTERACT_RESPONSE_PREPARED)) {
        *why = is_commit ? "'commit' must follow PREPARED; send 'finish' first"
                         : "only 'commit' may follow PREPARED; cancel the call to abort";
    } else if ((is_commit || is_resolve) && step_count > 0) {
        *why = "'commit' and 'resolve' take no conditions or mutations; send them with 'finish'";
    } else {
        return SKV_OK;
    }
    return SKV_INVALID;
}

static bool charge_transaction(struct charge *charge, uint64_t bytes)
{
    return api_charge_stream(charge, bytes, API_HEADROOM_FOR_CALLS);
}

static int open_transaction(struct interact_task *self, uint64_t now_ns, const char **why)
{
    struct task *task = &self->task;
    if (!task_reserve(task, TRANSACTION_BYTES)) {
        *why = API_MEMORY_TEXT;
        return SKV_BUSY;
    }
    uint64_t timeout_ms = min_of(self->request.timeout_ms, REQUEST_ATTEMPT_MS_MAX);
    const struct skv_tx_options options = {
        .size = sizeof(options),
        .timeout_ms = timeout_ms != 0 ? timeout_ms : SKV_TX_TIMEOUT_MS_DEFAULT,
        .ready = task_wake,
        .ready_context = task};
    int code = skv_tx_open(api_client_library(task->client), &options, &self->tx);
    if (code == SKV_OK) {
        client_tx_set_account(self->tx, task->account, charge_transaction);
        task->expires_ns = now_ns + options.timeout_ms * NS_PER_MS;
    }
    return code;
}

struct step_target {
    struct skv_tx *tx;
    const char **why;
};

static int add_step(void *context, const struct api_request *operation)
{
    const struct step_target *target = context;
    struct api_decimal delta;
    struct txn_step made;
    int code = api_step_make(operation, &delta, &made, target->why);
    if (code != SKV_OK) {
        return code;
    }
    const struct skv_step step = {.kind = (enum skv_step_kind)made.kind,
                                  .key = made.key.data,
                                  .key_size = made.key.size,
                                  .value = made.value.data,
                                  .value_size = made.value.size,
                                  .version = made.version};
    code = skv_tx_step(target->tx, &step, sizeof(step));
    if (code == SKV_OK || code == SKV_CONFLICT) { /* the action reports a conflict */
        return SKV_OK;
    }
    *target->why = code == SKV_BUSY ? API_MEMORY_TEXT : skv_tx_error(target->tx);
    return code;
}

static int count_key(void *count, const struct bytes *key)
{
    ++*(size_t *)count;
    return key->size == 0 ? ERR_INVALID : key->size > SKV_KEY_BYTES_MAX ? ERR_TOO_LARGE : 0;
}

static int take_key(void *context, const struct bytes *key)
{
    struct interact_task *self = context;
    ARRAY_PUSH(&self->keys, (struct skv_key){.key = key->data, .size = key->size});
    return 0;
}

static int take_keys(struct interact_task *self, const char **why)
{
    int error = msg_api_snapshot_read_request_each_keys(self->request.get.encoded, count_key,
                                                        &self->entry_count);
    if (error != 0) {
        *why = "'get' needs keys of 1 to 4,096 bytes";
        return error == ERR_TOO_LARGE ? SKV_TOO_LARGE : SKV_INVALID;
    }
    if (self->entry_count * KEY_BYTES > budget_limit(budget_client_memory()) / 4) {
        *why = "'get' has more keys than the server's --memory allows; read fewer at a time";
        return SKV_TOO_LARGE;
    }
    if (!task_reserve(&self->task, TRANSACTION_BYTES + self->entry_count * KEY_BYTES)) {
        *why = API_MEMORY_TEXT;
        return SKV_BUSY;
    }
    self->results = mem_calloc(self->entry_count + 1, sizeof(*self->results));
    return msg_api_snapshot_read_request_each_keys(self->request.get.encoded, take_key, self) == 0
               ? SKV_OK
               : SKV_INVALID;
}

static int take_action(struct interact_task *self, const char **why)
{
    switch (self->request.action_case) {
    case MSG_API_INTERACT_REQUEST_GET_FIELD:
        return take_keys(self, why);
    case MSG_API_INTERACT_REQUEST_SCAN_FIELD:
        self->scan = api_scan_options(&self->request.scan);
        break;
    case MSG_API_INTERACT_REQUEST_COMMIT_FIELD:
    case MSG_API_INTERACT_REQUEST_RESOLVE_FIELD:
        return rpc_stream_set_in_doubt(self->task.stream, true) ? SKV_OK : SKV_CANCELED;
    default:
        break;
    }
    return SKV_OK;
}

static int count_step(void *count, const struct api_request *step)
{
    (void)step;
    return ++*(uint32_t *)count > MSG_API_STEPS_MAX ? ERR_TOO_LARGE : 0;
}

static bool has_false_action(const struct msg_api_interact_request *request)
{
    return (request->action_case == MSG_API_INTERACT_REQUEST_FINISH_FIELD && !request->finish) ||
           (request->action_case == MSG_API_INTERACT_REQUEST_COMMIT_FIELD && !request->commit);
}

static int take_request(struct interact_task *self, struct bytes message, uint64_t now_ns,
                        const char **why)
{
    uint32_t step_count = 0;
    int error = msg_api_interact_request_decode(message, &self->request);
    error = error != 0 ? error : api_requests_of_interact(message, count_step, &step_count);
    if (error == ERR_TOO_LARGE) {
        *why = "the request has more than 131072 conditions and mutations; send several requests";
        return SKV_TOO_LARGE;
    }
    if (error != 0 || has_false_action(&self->request)) {
        *why = "the request is not a valid InteractRequest, or its 'finish' or 'commit' is false";
        return SKV_INVALID;
    }
    int code = check_order(self, step_count, why);
    if (code == SKV_OK && self->tx == NULL) {
        code = open_transaction(self, now_ns, why);
    }
    if (code == SKV_OK) {
        code = api_requests_of_interact(message, add_step, &(struct step_target){self->tx, why});
    }
    return code != SKV_OK ? code : take_action(self, why);
}

/* ---- the task ---- */

static uint64_t await_request(struct interact_task *self, uint64_t now_ns)
{
    struct task *task = &self->task;
    if (now_ns >= task->expires_ns) {
        int cause = self->tx != NULL ? client_tx_timeout_code(self->tx) : SKV_TIMEOUT;
        return task_fail(
            task, cause,
            cause == SKV_TIMEOUT ? "the transaction was not committed within its timeout" : NULL);
    }
    struct bytes message;
    int code = task_receive(task, &message);
    if (code == SKV_PENDING) {
        return task->expires_ns;
    }
    if (code != SKV_OK) {
        return task_fail(task, code,
                         code == SKV_BUSY
                             ? API_MEMORY_TEXT
                             : "the requests ended before 'commit', so the transaction is aborted");
    }
    const char *why = NULL;
    code = take_request(self, message, now_ns, &why);
    self->phase = ACTING;
    return code == SKV_OK ? act(self) : task_fail(task, code, why);
}

static uint64_t step(struct task *task, uint64_t now_ns)
{
    struct interact_task *self = (struct interact_task *)task;
    switch (self->phase) {
    case AWAITING:
        return await_request(self, now_ns);
    case ACTING:
        return act(self);
    case PAGING:
        return send_page(self);
    }
    UNREACHABLE();
}

static void close_transaction(struct task *task)
{
    struct interact_task *self = (struct interact_task *)task;
    clear_request(self);
    skv_tx_close(self->tx);
}

const struct task_kind API_INTERACT_TASK = {
    .size = sizeof(struct interact_task), .step = step, .close = close_transaction};

bool api_interact_is_resolve(struct bytes message)
{
    struct msg_api_interact_request request = {0};
    return message.size <= RESOLVE_BYTES_MAX &&
           msg_api_interact_request_decode(message, &request) == 0 &&
           request.action_case == MSG_API_INTERACT_REQUEST_RESOLVE_FIELD;
}
