/* Unary calls on the server side.
 *
 *   posted --(begin)--> receiving --(receive)--> accepted --(reply or fail)--> answering --> freed
 *      \--(shutdown)--> freed  \--(refused, or dropped by limits/intake.c)-----/
 *
 * Until it is answered the call belongs to the handler's owner, who answers exactly once, from any
 * thread. The answer's batch usually also waits for the call's close. A separate batch would report
 * cancellation early, but adds a tenth to the cost of a small call, so only slow calls get one.
 *
 * Accounts (docs/internals/rpc-limits.md). A verified user has the same account through a
 * forwarding server. Verified servers share one account for reading and writing keys, and
 * otherwise use the cluster's. So does any caller of a method for servers while authorization is
 * off. The credentials of streams and KeyValue calls are checked before a request is read.
 *
 * Exceptions to the client budget:
 *   - Calls of up to 1 KiB have another 2 MiB, so health checks work when their account is full.
 *   - A reply cannot be refused, because its call may have been executed. It counts with its
 *     encrypted copy. What does not fit is an overdraft, which counts only against its account.
 *   - The heaviest account leaves the others a ninth, which may be less than a large value. So
 *     one account at a time may overdraw by 20 MiB for requests, if it then holds at most half.
 *   - Accounts with under a third of the connections may exceed the limit for connections.
 *   - Unread metrics may take another eighth.
 *
 * A connection, also to the status page, is charged to the user of its first call, and released
 * within 5 seconds after it closes. Pending connections share what is free of the budget, and at
 * least 8 MiB for each port. Without TLS, a new connection is charged to its address, and stays
 * pending if that account is full. It becomes the cluster's when it calls a method for servers,
 * so a client cannot lock out the replicas on its host. */
#include "base/log.h"
#include "base/metrics.h"
#include "base/mutant.h"
#include "base/rpc/rpc_internal.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { TRACE_DIGITS = 32, SMALL_REQUEST_BYTES = 1024 };
#define WATCH_CLOSE_AFTER_NS  (50 * NS_PER_MS)
#define SLOW_TOLD_INTERVAL_NS (100 * NS_PER_MS)

METRIC(rpc_server_call_refused_count, COUNTER,
       "unary calls refused because of overload or shutdown")
METRIC(rpc_server_unknown_method_count, COUNTER, "calls to unknown methods")

struct rpc_call {
    struct rpc_server *server;
    struct rpc__method *method;
    struct rpc__queue *queue;
    grpc_call *call;
    struct rpc__tag begin;
    struct rpc__tag receive;
    struct rpc__tag close;
    struct rpc__tag answer;
    _Atomic uint32_t refs; /* one for the answer, and one for a pending `receive` or `close` */
    atomic_bool is_close_requested;
    atomic_bool is_cancelled;
    bool is_answer_sent;
    struct rpc__receiver receiver;
    struct rpc__seat seat;
    struct rpc__refusal refusal;
    struct charge slot;   /* in the server's `calls` */
    struct charge memory; /* `fixed_bytes`, and the request or the reply */
    uint64_t fixed_bytes;
    uint32_t rules; /* of the guard, if it has admitted the call before its request */
    gpr_timespec deadline;
    grpc_metadata_array initial;
    grpc_byte_buffer *request;
    grpc_compression_algorithm request_encoding;
    grpc_byte_buffer *reply;
    grpc_metadata *reply_encoding; /* NULL: the reply is not compressed */
    struct rpc_call *next;        /* in queue->answers */
    struct rpc__reply reply_link; /* while `reply` is large and on its way */
    struct rpc__failure failure;
    bool failure_set;
    int error;   /* with failure_set */
    int outcome; /* what an answer says, for the metrics */
    uint64_t account;
    uint64_t begun_ns;
    bool admitted;              /* counted in calls_unanswered until it is answered */
    struct rpc__caller *caller; /* made when asked for */
    void *note;                 /* the guard's */
    int close_cancelled;
    _Atomic(char *) peer;
    char *explanation; /* NULL: none */
};

static void call_free(struct rpc_call *call)
{
    struct rpc_server *server = call->server;
    grpc_metadata_array_destroy(&call->initial);
    grpc_byte_buffer_destroy(call->request); /* NULL is fine */
    grpc_byte_buffer_destroy(call->reply);
    if (call->failure_set) {
        rpc__failure_deinit(&call->failure);
    }
    if (call->call != NULL) {
        grpc_call_unref(call->call);
    }
    rpc__refusal_finish(&call->refusal);
    char *peer = atomic_load_explicit(&call->peer, memory_order_acquire);
    if (peer != NULL) {
        gpr_free(peer);
    }
    rpc__caller_destroy(call->caller);
    free(call->explanation);
    free(call->reply_encoding);
    free(call);
    rpc__server_release(server);
}

/* Queue thread. */
static void call_unref(struct rpc_call *call)
{
    if (atomic_fetch_sub(&call->refs, 1) == 1) {
        charge_release(&call->memory); /* first: deferred replies may be waiting for it */
        rpc__reply_unlink(call->server, &call->reply_link,
                          call->is_answer_sent && call->close_cancelled == 0);
        call_free(call);
    }
}

static void receive_run(struct rpc__tag *tag, bool ok);
static void watch_close(struct rpc_call *call);

static void receive_start(struct rpc_call *call)
{
    grpc_op op = {.op = GRPC_OP_RECV_MESSAGE};
    op.data.recv_message.recv_message = &call->request;
    rpc__batch(call->call, &op, 1, &call->receive, receive_run);
}

/* Queue thread. A waiting call already has the reference for its `receive`. */
static void leave_seat(struct rpc_call *call)
{
    struct rpc__seat *woken = rpc__seat_leave(&call->server->call_seats, &call->seat);
    if (woken == &call->seat) {
        atomic_fetch_sub(&call->refs, 1); /* the intake has dropped it */
    } else if (woken != NULL) {
        struct rpc_call *next = RPC_CONTAINER_OF(woken, struct rpc_call, seat);
        watch_close(next); /* gRPC also delivers the request of a call that was canceled */
        receive_start(next);
    }
}

static void answer_run(struct rpc__tag *tag, bool ok)
{
    struct rpc_call *call = RPC_CONTAINER_OF(tag, struct rpc_call, answer);
    call->is_answer_sent = ok;
    leave_seat(call);
    call_unref(call);
}

static void close_op(struct rpc_call *call, grpc_op *op)
{
    op->op = GRPC_OP_RECV_CLOSE_ON_SERVER;
    op->data.recv_close_on_server.cancelled = &call->close_cancelled;
}

static void close_run(struct rpc__tag *tag, bool ok)
{
    (void)ok;
    struct rpc_call *call = RPC_CONTAINER_OF(tag, struct rpc_call, close);
    atomic_store(&call->is_cancelled, call->close_cancelled != 0);
    leave_seat(call);
    call_unref(call);
}

/* Before the answer. */
static void watch_close(struct rpc_call *call)
{
    if (!atomic_exchange(&call->is_close_requested, true)) {
        grpc_op op = {0};
        close_op(call, &op);
        atomic_fetch_add(&call->refs, 1);
        rpc__batch(call->call, &op, 1, &call->close, close_run);
    }
}

static void answer_uncount(struct rpc_call *call)
{
    if (call->admitted) {
        call->admitted = false;
        charge_release(&call->slot);
        atomic_fetch_sub_explicit(&call->server->calls_unanswered, 1, memory_order_relaxed);
    }
}

static void answer_start(struct rpc_call *call)
{
    grpc_op ops[4] = {0};
    size_t count = 0;
    (void)rpc__cancel_if_failed(call->call, call->server->scope);
    if (call->reply != NULL && call->reply_encoding != NULL) {
        call->reply->data.raw.compression = GRPC_COMPRESS_GZIP;
        ops[count].data.send_initial_metadata.count = 1;
        ops[count].data.send_initial_metadata.metadata = call->reply_encoding;
    }
    ops[count++].op = GRPC_OP_SEND_INITIAL_METADATA;
    if (call->failure_set) {
        rpc__status_op(&ops[count++], rpc__status_of_error(call->error), &call->failure);
    } else {
        ops[count].op = GRPC_OP_SEND_MESSAGE;
        ops[count++].data.send_message.send_message = call->reply;
        rpc__status_op(&ops[count++], GRPC_STATUS_OK, NULL);
    }
    if (!atomic_exchange(&call->is_close_requested, true)) {
        close_op(call, &ops[count++]);
    }
    rpc__batch(call->call, ops, count, &call->answer, answer_run);
}

void rpc__answers_start(struct rpc_call *answers)
{
    while (answers != NULL) {
        struct rpc_call *call = answers;
        answers = call->next;
        answer_start(call);
    }
}

/* When two threads are at work on a connection the core hands it to a third. So the queue's own
 * thread starts the answer while it is awake anyway. */
static void answer_give(struct rpc_call *call)
{
    struct rpc__queue *queue = call->queue;
    bool left = false;
    if (call->failure_set && call->memory.amount == 0) {
        rpc__refusal_begin(&call->refusal, rpc_call_peer(call),
                           rpc__call_bytes(&call->initial, NULL));
    }
    if (!pthread_equal(pthread_self(), queue->thread)) {
        pthread_mutex_lock(&queue->answers_lock);
        left = queue->awake;
        if (left) {
            *queue->answers_end = call;
            queue->answers_end = &call->next;
        }
        pthread_mutex_unlock(&queue->answers_lock);
    }
    if (!left) {
        answer_start(call);
    }
}

void rpc_call_explain(struct rpc_call *call, const char *pairs)
{
    free(call->explanation);
    call->explanation = mem_strdup(pairs);
}

/* The id in `traceparent`: 00-<32 hexadecimal digits>-<the caller's span>-<flags>. "-": there is none. */
static void trace_of(const struct rpc_call *call, char out[TRACE_DIGITS + 1])
{
    (void)snprintf(out, TRACE_DIGITS + 1, "-");
    for (size_t i = 0; i < call->initial.count; i++) {
        const grpc_metadata *element = &call->initial.metadata[i];
        const char *value = (const char *)GRPC_SLICE_START_PTR(element->value);
        size_t size = GRPC_SLICE_LENGTH(element->value);
        if (grpc_slice_str_cmp(element->key, "traceparent") == 0 && size > 3 + TRACE_DIGITS &&
            value[2] == '-' && value[3 + TRACE_DIGITS] == '-') {
            char id[TRACE_DIGITS + 1] = "";
            memcpy(id, value + 3, TRACE_DIGITS);
            if (strspn(id, "0123456789abcdef") == TRACE_DIGITS) {
                memcpy(out, id, sizeof(id));
            }
        }
    }
}

static void count_answer(struct rpc_call *call, int error)
{
    struct rpc_server *server = call->server;
    uint64_t took_ns = rpc__method_answered(call->method, error, call->begun_ns);
    atomic_store_explicit(&call->method->is_slow, took_ns >= WATCH_CLOSE_AFTER_NS,
                          memory_order_relaxed);
    if (server->options.slow_ns == 0 || took_ns < server->options.slow_ns) {
        return;
    }
    uint64_t now_ns = call->begun_ns + took_ns;
    uint64_t told_ns = atomic_load_explicit(&server->slow_told_ns, memory_order_relaxed);
    if (now_ns - told_ns < SLOW_TOLD_INTERVAL_NS ||
        !atomic_compare_exchange_strong(&server->slow_told_ns, &told_ns, now_ns)) {
        return;
    }
    char trace[TRACE_DIGITS + 1];
    trace_of(call, trace);
    log_event(LOG_WARN, "call.slow", "method=%s peer=%s trace=%s outcome=%s took_ms=%llu%s%s",
              call->method->name, rpc_call_peer(call), trace, err_name(error),
              (unsigned long long)(took_ns / NS_PER_MS), call->explanation != NULL ? " " : "",
              call->explanation != NULL ? call->explanation : "");
}

static void tell_answered(struct rpc_call *call, int error)
{
    struct scope *outer = scope_enter(call->server->scope);
    count_answer(call, error);
    if (call->note != NULL) {
        struct rpc_guard *guard = call->server->guard;
        guard->answered(guard->context, call->note, error);
        call->note = NULL;
    }
    (void)scope_enter(outer);
}

void rpc_call_reply(struct rpc_call *call, struct buf *reply)
{
    if (reply->size > RPC_MESSAGE_BYTES_MAX) {
        buf_deinit(reply);
        rpc_call_fail(call, ERR_IO, "the response exceeds the maximum message size");
        return;
    }
    answer_uncount(call);
    tell_answered(call, call->outcome);
    /* The call may have been executed, so its reply cannot be refused. */
    if (reply->size >= RPC_REPLY_BYTES_MIN && call->memory.budget != budget_client_memory()) {
        charge_release(&call->memory);
        call->memory.budget = budget_client_memory();
    }
    charge_overdraw(&call->memory, call->fixed_bytes + reply->size);
    if (reply->size >= RPC_REPLY_BYTES_MIN) {
        call->reply_link.unread.account = call->account;
        rpc__reply_link(call->server, &call->reply_link, call->call, rpc_call_peer(call),
                        reply->size);
    }
    call->reply = rpc__buffer_of_buf(reply);
    answer_give(call);
}

void rpc_call_reply_gzip(struct rpc_call *call, struct buf *reply)
{
    call->reply_encoding = mem_calloc(1, sizeof(*call->reply_encoding));
    call->reply_encoding->key = grpc_slice_from_static_string("grpc-encoding");
    call->reply_encoding->value = grpc_slice_from_static_string("gzip");
    rpc_call_reply(call, reply);
}

enum rpc_encoding rpc_call_encoding(const struct rpc_call *call)
{
    if (call->request_encoding == GRPC_COMPRESS_NONE) {
        return RPC_ENCODING_IDENTITY;
    }
    return call->request_encoding == GRPC_COMPRESS_GZIP ? RPC_ENCODING_GZIP : RPC_ENCODING_DEFLATE;
}

bool rpc_call_has_metadata(const struct rpc_call *call, const char *key, const char *value)
{
    for (size_t i = 0; i < call->initial.count; i++) {
        const grpc_metadata *element = &call->initial.metadata[i];
        if (grpc_slice_str_cmp(element->key, key) == 0 &&
            grpc_slice_str_cmp(element->value, value) == 0) {
            return true;
        }
    }
    return false;
}

struct bytes rpc_call_metadata(const struct rpc_call *call, const char *key)
{
    return rpc__metadata_find(&call->initial, key);
}

void rpc_call_outcome(struct rpc_call *call, int error)
{
    call->outcome = error;
}

enum rpc_room rpc_call_room(struct rpc_call *call, size_t bytes, void (*again)(void *context),
                            void *context)
{
    if (bytes < RPC_REPLY_BYTES_MIN && call->server->kept_bytes == 0) {
        return RPC_ROOM_NOW; /* nearly always */
    }
    /* One that waits for room is done with all that `calls_max` is a bound for. And from here on it
     * may be answered at any moment. */
    answer_uncount(call);
    return rpc__call_room(call->server, call, bytes, again, context);
}

void rpc_call_fail(struct rpc_call *call, int error, const char *text)
{
    ASSERT(error != 0);
    answer_uncount(call);
    tell_answered(call, error);
    rpc__failure_init(&call->failure, call->method->service, error, text);
    call->failure_set = true;
    call->error = error;
    answer_give(call);
}

void rpc_call_fail_status(struct rpc_call *call, const struct rpc_status *status)
{
    ASSERT(status->error != 0);
    answer_uncount(call);
    tell_answered(call, status->error);
    rpc__failure_init_status(&call->failure, status);
    call->failure_set = true;
    call->error = status->error;
    answer_give(call);
}

/* Returns NULL, or the reason for a refusal. */
static const char *call_admit(struct rpc_call *call)
{
    struct rpc_server *server = call->server;
    atomic_fetch_add_explicit(&server->calls_unanswered, 1, memory_order_relaxed);
    call->admitted = true;
    call->slot = (struct charge){.budget = &server->calls, .account = call->account};
    if (!charge_set(&call->slot, 1)) {
        return "too many calls at once: not executed, try again";
    }
    size_t request_bytes = grpc_byte_buffer_length(call->request);
    call->fixed_bytes = rpc__call_bytes(&call->initial, call->caller);
    call->memory = (struct charge){.budget = budget_client_memory(), .account = call->account};
    bool fits = charge_request(&call->memory, call->fixed_bytes + request_bytes);
    if (!fits && request_bytes <= SMALL_REQUEST_BYTES) {
        call->memory.budget = &server->spare;
        fits = charge_set(&call->memory, call->fixed_bytes + request_bytes);
    }
    return fits ? NULL : RPC_NO_MEMORY_TEXT;
}

const struct rpc_caller *rpc_call_caller(struct rpc_call *call)
{
    if (call->caller == NULL) {
        call->caller = rpc__caller_create(call->call, &call->initial, rpc_call_peer(call));
    }
    return rpc__caller_known(call->caller);
}

/* False: refused, and the call is over. */
static bool let_in(struct rpc_call *call, struct bytes request, void **note)
{
    struct rpc_guard *guard = call->server->guard;
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    int error = guard->admit(guard->context, call->method->name, rpc_call_caller(call), request,
                             note, text);
    if (error != 0) {
        rpc_call_fail(call, error, text);
    }
    return error == 0;
}

static void dispatch(struct rpc_call *call)
{
    struct rpc_server *server = call->server;
    call->begun_ns = clock_now_ns(clock_system()); /* latency excludes the upload */
    if (atomic_load(&server->stopping) && !MUTANT(call_executed_during_shutdown)) {
        metric_add(&rpc_server_call_refused_count, 1);
        rpc_call_fail(call, ERR_SHUTDOWN, NULL);
        return;
    }
    if (call->request == NULL) {
        rpc_call_fail(call, ERR_PROTOCOL, "the call carries no request, or one that is too large");
        return;
    }
    if (!rpc__buffer_is_plain(call->request) && call->method->service == NULL) {
        rpc_call_fail(call, ERR_UNSUPPORTED, "compressed messages are not supported");
        return;
    }
    const char *refusal = call_admit(call);
    if (refusal != NULL) {
        metric_add(&rpc_server_call_refused_count, 1);
        rpc_call_fail(call, ERR_BUSY, refusal);
        return;
    }
    call->request_encoding = call->request->data.raw.compression;
    struct blob *owner = rpc__blob_of_buffer(call->request);
    call->request = NULL;
    struct bytes checked = call->method->service == NULL ? blob_view(owner) : BYTES_EMPTY;
    int error = server->filter != NULL ? server->filter(server->filter_context, checked) : 0;
    uint32_t rules = rpc__guard_rules(server->guard);
    if (error != 0) {
        rpc_call_fail(call, error, NULL);
    } else if (rules == 0 || rules == call->rules || let_in(call, checked, &call->note)) {
        if (atomic_load_explicit(&call->method->is_slow, memory_order_relaxed)) {
            watch_close(call);
        }
        call->method->handler(call->method->context, call, blob_view(owner), owner);
    }
    blob_unref(owner);
}

static void receive_run(struct rpc__tag *tag, bool ok)
{
    struct rpc_call *call = RPC_CONTAINER_OF(tag, struct rpc_call, receive);
    size_t bytes = call->request != NULL ? grpc_byte_buffer_length(call->request) : 0;
    if (rpc__intake_leave(&call->receiver, bytes + rpc__metadata_bytes(&call->initial))) {
        if (ok && !atomic_load(&call->is_cancelled)) {
            dispatch(call);
        } else {
            rpc_call_fail(call, ERR_CANCELED, NULL); /* gRPC has ended it already */
        }
    }
    grpc_byte_buffer_destroy(call->request); /* of a refused call */
    call->request = NULL;
    call_unref(call);
}

static void begin_run(struct rpc__tag *tag, bool ok)
{
    struct rpc_call *call = RPC_CONTAINER_OF(tag, struct rpc_call, begin);
    struct rpc_server *server = call->server;
    if (!ok) {
        call_free(call);
        return;
    }
    call->begun_ns = clock_now_ns(clock_system());
    const char *peer = rpc_call_peer(call); /* newer gRPC forgets it when the call is cancelled */
    if (!atomic_load(&server->stopping)) {
        rpc__slot_renew(server, call->method, call->queue);
    }
    uint32_t rules = rpc__guard_rules(server->guard);
    /* The guard does not need the request of an rpc_service, so a denied one is never read. */
    if (rules != 0 && call->method->service != NULL) {
        if (!let_in(call, BYTES_EMPTY, NULL)) {
            return;
        }
        call->rules = rules;
    }
    call->account =
        rpc__account(server, call->method->name, peer, rules != 0 ? rpc_call_caller(call) : NULL);
    atomic_fetch_add(&call->refs, 1);
    if (rpc__seat_take(&server->call_seats, &call->seat, peer, true)) {
        receive_start(call);
    }
    call->receiver.call = call;
    call->receiver.is_service = call->method->service != NULL;
    rpc__intake_join(server->intake, &call->receiver, peer, call->account);
}

void rpc__call_post(struct rpc_server *server, struct rpc__method *method, struct rpc__queue *queue)
{
    struct rpc_call *call = mem_calloc(1, sizeof(*call));
    rpc__server_hold(server);
    call->server = server;
    call->method = method;
    call->queue = queue;
    call->begin.scope = call->receive.scope = call->close.scope = call->answer.scope =
        server->scope;
    atomic_init(&call->refs, 1);
    grpc_metadata_array_init(&call->initial);
    rpc__tag_arm(&call->begin, begin_run);
    grpc_call_error refused = grpc_server_request_registered_call(
        server->server, method->handle, &call->call, &call->deadline, &call->initial, NULL,
        queue->queue, queue->queue, &call->begin);
    ASSERT_CMP(refused, ==, GRPC_CALL_OK);
}

uint64_t rpc_call_deadline_ns(const struct rpc_call *call)
{
    return rpc__deadline_of_core(call->deadline);
}

uint64_t rpc_call_account(const struct rpc_call *call)
{
    return call->account;
}

bool rpc_call_is_abandoned(const struct rpc_call *call)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    if (now_ns - call->begun_ns >= WATCH_CLOSE_AFTER_NS) {
        watch_close((struct rpc_call *)(uintptr_t)call); /* for the next check */
    }
    return atomic_load(&call->is_cancelled) || rpc_call_deadline_ns(call) <= now_ns;
}

const char *rpc_call_peer(const struct rpc_call *call)
{
    /* The field is a cache, not state. */
    struct rpc_call *cache = (struct rpc_call *)(uintptr_t)call;
    char *peer = atomic_load_explicit(&cache->peer, memory_order_acquire);
    if (peer != NULL) {
        return peer;
    }
    char *made = rpc__peer_of_call(cache->call);
    if (atomic_compare_exchange_strong(&cache->peer, &peer, made)) {
        return made;
    }
    gpr_free(made);
    return peer;
}

/* --- calls to methods that are not there --- */

struct unknown_call {
    struct rpc_server *server;
    struct rpc__queue *queue;
    grpc_call *call;
    struct rpc__tag begin;
    struct rpc__tag end;
    grpc_call_details details;
    grpc_metadata_array initial;
    struct rpc__failure failure;
    struct rpc__refusal refusal;
    int cancelled;
};

static void unknown_free(struct unknown_call *unknown)
{
    struct rpc_server *server = unknown->server;
    grpc_call_details_destroy(&unknown->details);
    grpc_metadata_array_destroy(&unknown->initial);
    if (unknown->call != NULL) {
        grpc_call_unref(unknown->call);
    }
    rpc__refusal_finish(&unknown->refusal);
    free(unknown);
    rpc__server_release(server);
}

static void unknown_end_run(struct rpc__tag *tag, bool ok)
{
    (void)ok;
    struct unknown_call *unknown = RPC_CONTAINER_OF(tag, struct unknown_call, end);
    rpc__failure_deinit(&unknown->failure);
    unknown_free(unknown);
}

static void unknown_begin_run(struct rpc__tag *tag, bool ok)
{
    struct unknown_call *unknown = RPC_CONTAINER_OF(tag, struct unknown_call, begin);
    if (!ok) {
        unknown_free(unknown);
        return;
    }
    if (!atomic_load(&unknown->server->stopping)) {
        rpc__unknown_post(unknown->server, unknown->queue);
    }
    char *peer = rpc__peer_of_call(unknown->call);
    rpc__refusal_begin(&unknown->refusal, peer, rpc__call_bytes(&unknown->initial, NULL));
    gpr_free(peer);
    metric_add(&rpc_server_unknown_method_count, 1);
    rpc__failure_init(&unknown->failure, NULL, ERR_UNSUPPORTED, "no such method");
    grpc_op ops[3] = {0};
    ops[0].op = GRPC_OP_SEND_INITIAL_METADATA;
    rpc__status_op(&ops[1], GRPC_STATUS_UNIMPLEMENTED, &unknown->failure);
    ops[2].op = GRPC_OP_RECV_CLOSE_ON_SERVER;
    ops[2].data.recv_close_on_server.cancelled = &unknown->cancelled;
    (void)rpc__cancel_if_failed(unknown->call, unknown->server->scope);
    rpc__batch(unknown->call, ops, 3, &unknown->end, unknown_end_run);
}

void rpc__unknown_post(struct rpc_server *server, struct rpc__queue *queue)
{
    struct unknown_call *unknown = mem_calloc(1, sizeof(*unknown));
    rpc__server_hold(server);
    unknown->server = server;
    unknown->queue = queue;
    unknown->begin.scope = unknown->end.scope = server->scope;
    grpc_call_details_init(&unknown->details);
    grpc_metadata_array_init(&unknown->initial);
    rpc__tag_arm(&unknown->begin, unknown_begin_run);
    grpc_call_error refused =
        grpc_server_request_call(server->server, &unknown->call, &unknown->details,
                                 &unknown->initial, queue->queue, queue->queue, &unknown->begin);
    ASSERT_CMP(refused, ==, GRPC_CALL_OK);
}
