/* How a stream begins: opened by a client, accepted by a server. Between the call's arrival and
 * `opened`'s return nothing is started, so what the handler sends meanwhile waits in the queue. */
#include "base/rpc/bundle/lane.h"
#include "base/rpc/rpc_internal.h"

#include <stdio.h>
#include <string.h>

/* --- client --- */

/* `op` has a list of credentials, possibly empty, only on a connection with TLS. */
static void add_vouchers(struct rpc_stream *stream, struct bytes vouchers, grpc_op *op)
{
    const grpc_metadata *credentials = op->data.send_initial_metadata.metadata;
    if (vouchers.size == 0 || credentials == NULL) {
        return;
    }
    size_t count = op->data.send_initial_metadata.count++;
    stream->vouched = mem_calloc(count + 1, sizeof(*stream->vouched));
    stream->vouched[0].key = grpc_slice_from_static_string(RPC__VOUCHERS_KEY);
    stream->vouched[0].value =
        grpc_slice_from_copied_buffer((const char *)vouchers.data, vouchers.size);
    memcpy(stream->vouched + 1, credentials, count * sizeof(*credentials));
    op->data.send_initial_metadata.metadata = stream->vouched;
}

static void headers_run(struct rpc__tag *tag, bool ok)
{
    (void)ok; /* on failure, the metadata is empty and the end follows */
    struct rpc_stream *stream = RPC_CONTAINER_OF(tag, struct rpc_stream, begin);
    pthread_mutex_lock(&stream->lock);
    stream->awaits_headers = false;
    pthread_mutex_unlock(&stream->lock);
    if (stream->wants_bundles) {
        rpc__dialer_consider(stream);
    }
    rpc__stream_close_if_over(stream);
}

int rpc_stream_open(struct rpc_channel *channel, const char *method,
                    const struct rpc_stream_events *events, void *context, uint64_t send_bytes_max,
                    struct rpc_stream **out)
{
    return rpc_stream_open_vouched(channel, method, BYTES_EMPTY, events, context, send_bytes_max,
                                   out);
}

int rpc_stream_open_vouched(struct rpc_channel *channel, const char *method, struct bytes vouchers,
                            const struct rpc_stream_events *events, void *context,
                            uint64_t send_bytes_max, struct rpc_stream **out)
{
    ASSERT(events->message != NULL);
    ASSERT(events->closed != NULL);
    struct rpc_stream *stream = rpc__stream_new(channel->queue, scope_current());
    stream->check = rpc__server_check_of_scope(channel->rpc);
    stream->channel = channel;
    stream->is_trunk = channel->is_for_trunk;
    rpc__channel_ref(channel);
    stream->events = *events;
    stream->context = context;
    stream->send_bytes_max = send_bytes_max;
    stream->peer = mem_strdup(channel->target);
    stream->tls_generation = rpc__tls_generation(channel->rpc);
    grpc_call *call = rpc__channel_call(channel, method, gpr_inf_future(GPR_CLOCK_MONOTONIC),
                                        &stream->connection);
    pthread_mutex_lock(&channel->lock);
    rpc__list_add(&channel->streams, &stream->link);
    pthread_mutex_unlock(&channel->lock);
    rpc_stream_ref(stream); /* the caller's */
    *out = stream;          /* before anything can call back */

    grpc_op ops[3] = {0};
    ops[0].op = GRPC_OP_SEND_INITIAL_METADATA;
    rpc__channel_credentials(channel, stream->connection, &ops[0]);
    add_vouchers(stream, vouchers, &ops[0]);
    ops[1].op = GRPC_OP_RECV_INITIAL_METADATA;
    ops[1].data.recv_initial_metadata.recv_initial_metadata = &stream->initial;
    ops[2].op = GRPC_OP_RECV_STATUS_ON_CLIENT;
    ops[2].data.recv_status_on_client.trailing_metadata = &stream->trailing;
    ops[2].data.recv_status_on_client.status = &stream->status;
    ops[2].data.recv_status_on_client.status_details = &stream->details;
    pthread_mutex_lock(&stream->lock);
    stream->call = call;
    stream->started = true;
    (void)rpc__cancel_if_failed(call, stream->scope);
    stream->awaits_headers = true;
    rpc__batch(call, ops, 2, &stream->begin, headers_run);
    rpc__batch(call, ops + 2, 1, &stream->end, rpc__stream_end_run);
    rpc__stream_receive_locked(stream);
    rpc__channel_check_stream_locked(stream);
    pthread_mutex_unlock(&stream->lock);
    return 0;
}

/* --- server --- */

static void accept_refuse(struct rpc_stream *stream, int error, const char *text)
{
    grpc_op ops[3] = {0};
    ops[0].op = GRPC_OP_SEND_INITIAL_METADATA;
    ops[2].op = GRPC_OP_RECV_CLOSE_ON_SERVER;
    ops[2].data.recv_close_on_server.cancelled = &stream->cancelled;
    rpc__refusal_begin(&stream->refusal, stream->peer, rpc__call_bytes(&stream->initial, NULL));
    pthread_mutex_lock(&stream->lock);
    stream->refused = true;
    stream->send_broken = true;
    stream->finishing = true;
    if (stream->failure_set) { /* the server's shutdown came in between */
        rpc__failure_deinit(&stream->failure);
    }
    rpc__failure_init(&stream->failure, stream->method->service, error, text);
    stream->failure_set = true;
    rpc__status_op(&ops[1], rpc__status_of_error(error), &stream->failure);
    (void)rpc__cancel_if_failed(stream->call, stream->scope);
    rpc__batch(stream->call, ops, 3, &stream->end, rpc__stream_end_run);
    pthread_mutex_unlock(&stream->lock);
}

static void accept_start(struct rpc_stream *stream)
{
    grpc_op ops[2] = {0};
    ops[0].op = GRPC_OP_SEND_INITIAL_METADATA;
    ops[0].data.send_initial_metadata.metadata = rpc__listener_announce(stream);
    ops[0].data.send_initial_metadata.count = stream->lane != NULL ? 1 : 0;
    ops[1].op = GRPC_OP_RECV_CLOSE_ON_SERVER;
    ops[1].data.recv_close_on_server.cancelled = &stream->cancelled;
    pthread_mutex_lock(&stream->lock);
    stream->started = true;
    rpc__batch(stream->call, ops, 2, &stream->end, rpc__stream_end_run);
    rpc__stream_receive_locked(stream);
    rpc__stream_send_next_locked(stream);
    pthread_mutex_unlock(&stream->lock);
}

/* Into the server's list, unless it stops or has too many: then an error. */
static int accept_count(struct rpc_stream *stream, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    struct rpc_server *server = stream->server;
    uint64_t account = stream->account;
    stream->slot = (struct charge){.budget = &stream->method->streams, .account = account};
    stream->fixed_memory = (struct charge){.budget = budget_client_memory(), .account = account};
    stream->queue_memory = stream->fixed_memory;
    stream->unread = (struct charge){.budget = &server->unread, .account = account};
    int error = 0;
    pthread_mutex_lock(&server->lock);
    if (atomic_load(&server->stopping)) {
        error = ERR_SHUTDOWN;
    } else if (!rpc__seat_take(&server->stream_seats, &stream->seat, stream->peer, false)) {
        snprintf(text, RPC_ERROR_TEXT_BYTES_MAX,
                 "this connection has reached its limit of %u open streams, such as watches: close "
                 "some, or use another connection; with more --memory, the limit is up to 8192",
                 server->options.connection_streams_max);
        error = ERR_BUSY;
    } else if (!charge_set(&stream->slot, 1)) {
        snprintf(text, RPC_ERROR_TEXT_BYTES_MAX,
                 "too many streams at once: close some, or try again");
        error = ERR_BUSY;
    } else if (!charge_set(&stream->fixed_memory,
                           rpc__call_bytes(&stream->initial, stream->caller))) {
        snprintf(text, RPC_ERROR_TEXT_BYTES_MAX, RPC_NO_MEMORY_TEXT);
        error = ERR_BUSY;
    } else {
        server->stream_count++;
        stream->method->stream_count++;
        rpc__list_add(&server->streams, &stream->link);
        stream->counted = true;
    }
    pthread_mutex_unlock(&server->lock);
    rpc__count_client_stream(server->rpc, stream->counted && account != ACCOUNT_CLUSTER);
    return error;
}

const struct rpc_caller *rpc_stream_caller(struct rpc_stream *stream)
{
    if (stream->caller == NULL) {
        stream->caller = rpc__caller_create(stream->call, &stream->initial, stream->peer);
    }
    return rpc__caller_known(stream->caller);
}

uint64_t rpc_stream_account(const struct rpc_stream *stream)
{
    return stream->account;
}

uint64_t rpc_stream_deadline_ns(const struct rpc_stream *stream)
{
    return rpc__deadline_of_core(stream->deadline);
}

int rpc__stream_admit(struct rpc_stream *stream, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    struct rpc_guard *guard = stream->server->guard;
    uint32_t rules = rpc__guard_rules(guard);
    if (rules == 0) {
        stream->rules = 0;
        return 0;
    }
    int error = guard->admit(guard->context, stream->method->name, rpc_stream_caller(stream),
                             BYTES_EMPTY, NULL, text);
    stream->rules = error == 0 ? rules : 0;
    return error;
}

static void accept_run(struct rpc__tag *tag, bool ok)
{
    struct rpc_stream *stream = RPC_CONTAINER_OF(tag, struct rpc_stream, begin);
    struct rpc_server *server = stream->server;
    if (!ok) {
        rpc__stream_free_unstarted(stream);
        rpc__server_release(server);
        return;
    }
    if (!atomic_load(&server->stopping)) {
        rpc__slot_renew(server, stream->method, stream->queue);
    }
    char *peer = rpc__peer_of_call(stream->call);
    stream->peer = mem_strdup(peer);
    gpr_free(peer);
    stream->account =
        rpc__account(server, stream->method->name, stream->peer,
                     rpc__guard_rules(server->guard) != 0 ? rpc_stream_caller(stream) : NULL);
    char text[RPC_ERROR_TEXT_BYTES_MAX] = "";
    int error = accept_count(stream, text);
    if (error == 0) {
        error = rpc__stream_admit(stream, text);
    }
    if (error == 0 && stream->events.opened != NULL) {
        error = stream->events.opened(stream->context, stream);
    }
    if (error != 0) {
        accept_refuse(stream, error, text);
    } else {
        accept_start(stream);
        stream->receiver.stream = stream;
        rpc__intake_join(server->intake, &stream->receiver, stream->peer, stream->account);
        rpc__intake_deliver(&stream->receiver, rpc__metadata_bytes(&stream->initial));
    }
}

void rpc__stream_post(struct rpc_server *server, struct rpc__method *method,
                      struct rpc__queue *queue)
{
    struct rpc_stream *stream = rpc__stream_new(queue, server->scope);
    rpc__server_hold(server);
    stream->server = server;
    stream->method = method;
    stream->events = method->events;
    stream->context = method->context;
    stream->send_bytes_max = server->options.stream_send_bytes_max;
    rpc__tag_arm(&stream->begin, accept_run);
    grpc_call_error refused = grpc_server_request_registered_call(
        server->server, method->handle, &stream->call, &stream->deadline, &stream->initial, NULL,
        queue->queue, queue->queue, &stream->begin);
    ASSERT_CMP(refused, ==, GRPC_CALL_OK);
}
