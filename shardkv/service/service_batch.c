/* Kv.Batch: blocks in, results out, many in flight on one stream.
 *
 * A block is answered in whatever order it finishes. Blocks without an answer are bounded by number
 * and bytes: over the bound the stream is not read (the client's sends stop at gRPC's window) until
 * half of them are answered. An answer that the stream's send queue has no room for waits here and
 * still counts as unanswered; when STREAM_BYTES_MAX of answers wait, reads are answered BUSY.
 *
 * A block counts from `message` until its answer was taken by the stream, or the stream is closed.
 * A client may say that it asks no more; then the stream ends behind the last answer. */
#include "shardkv/service/redirect.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/store/store_failure.h"

#include "server/auth/auth.h"
#include "base/assert.h"
#include "base/log.h"
#include "base/rpc/bundle/bundle.h"
#include "proto/methods.h"

#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    BLOCK_OVERHEAD_BYTES = 512, /* what tracks a block until its answer */
    UNCHARGED_BYTES_MAX =
        4096, /* of a stream's only block: the stream's fixed charge covers them */
};

struct waiting_answer {
    struct charge memory;
    struct buf bytes;
    size_t charged_bytes;
    struct waiting_answer *next;
};

struct batch_stream {
    struct kv_service *service;
    struct rpc_stream *stream; /* one reference */
    atomic_uint references;    /* the stream's events, and every block under way */
    pthread_mutex_t mutex;     /* guards the rest */
    uint32_t blocks;
    size_t bytes;
    bool paused;
    bool finished; /* by the client: no more blocks come */
    bool closed;
    struct waiting_answer *waiting;
    struct waiting_answer **waiting_end;
    size_t waiting_bytes;
};

struct block_call {
    struct batch_stream *stream;
    uint64_t batch_id;
    uint64_t map_version;     /* the client's */
    uint64_t map_view;
    uint64_t instance_id;     /* that it named */
    struct charge memory;     /* of the message */
    const char *refusal_text; /* NULL: the error's own */
    bool reads;
    enum writer writer;
    bool wants_notices;
    uint8_t quota_ticket;
    bool time_passed; /* for its sake: see service__is_over */
    struct replica_read replica;
    uint64_t begun_ns;
    uint64_t write_epoch; /* when it was checked */
    uint64_t write_index; /* in the log, once it is applied */
    struct bytes block;
    struct blob *owner;   /* of block */
    size_t charged_bytes; /* of the block as it came */
    const struct rpc_caller *caller;
    struct refusals *refusals; /* of operations that are not in `block` any more; NULL: none */
};

static void stream_unref(struct batch_stream *stream)
{
    if (atomic_fetch_sub_explicit(&stream->references, 1, memory_order_acq_rel) > 1) {
        return;
    }
    ASSERT(stream->waiting == NULL);
    rpc_stream_unref(stream->stream);
    pthread_mutex_destroy(&stream->mutex);
    free(stream);
}

/* ---- answers ---- */

/* With the mutex held. */
static void finish_if_done(struct batch_stream *stream)
{
    if (stream->finished && stream->blocks == 0) {
        rpc_stream_finish(stream->stream);
    }
}

/* With the mutex held. True: reading goes on, the caller resumes without the mutex. */
static bool uncount(struct batch_stream *stream, size_t bytes)
{
    ASSERT_CMP(stream->blocks, >, 0);
    ASSERT_CMP(stream->bytes, >=, bytes);
    stream->blocks--;
    stream->bytes -= bytes;
    finish_if_done(stream);
    if (stream->paused && stream->blocks <= STREAM_BLOCKS_MAX / 2 &&
        stream->bytes <= STREAM_BYTES_MAX / 2) {
        stream->paused = false;
        return !stream->closed;
    }
    return false;
}

/* Sends, or keeps until the stream is writable. Takes the memory of `bytes`. */
static void answer_send(struct batch_stream *stream, uint64_t account, struct buf *bytes,
                        size_t charged_bytes)
{
    bool resume = false;
    pthread_mutex_lock(&stream->mutex);
    int error = stream->waiting != NULL ? ERR_BUSY : rpc_stream_send(stream->stream, bytes);
    if (error == ERR_BUSY && !stream->closed) {
        struct waiting_answer *answer = mem_alloc(sizeof(*answer));
        *answer = (struct waiting_answer){.bytes = *bytes, .charged_bytes = charged_bytes};
        answer->memory = charge_for_memory(account);
        charge_force(&answer->memory, sizeof(*answer) + bytes->capacity);
        *bytes = (struct buf){0};
        stream->waiting_bytes += answer->bytes.size;
        *stream->waiting_end = answer;
        stream->waiting_end = &answer->next;
    } else {
        resume = uncount(stream, charged_bytes);
    }
    pthread_mutex_unlock(&stream->mutex);
    buf_deinit(bytes); /* a closed stream takes nothing */
    if (resume) {
        rpc_stream_resume(stream->stream);
    }
}

static void stream_writable(void *context, struct rpc_stream *handle)
{
    (void)context;
    struct batch_stream *stream = rpc_stream_user(handle);
    bool resume = false;
    pthread_mutex_lock(&stream->mutex);
    while (stream->waiting != NULL) {
        struct waiting_answer *answer = stream->waiting;
        size_t size = answer->bytes.size; /* the send takes them */
        if (rpc_stream_send(stream->stream, &answer->bytes) == ERR_BUSY) {
            break; /* writable comes again */
        }
        stream->waiting_bytes -= size;
        stream->waiting = answer->next;
        if (stream->waiting == NULL) {
            stream->waiting_end = &stream->waiting;
        }
        resume = uncount(stream, answer->charged_bytes) || resume;
        buf_deinit(&answer->bytes);
        charge_release(&answer->memory);
        free(answer);
    }
    pthread_mutex_unlock(&stream->mutex);
    if (resume) {
        rpc_stream_resume(stream->stream);
    }
}

static uint32_t first_shard(struct bytes block, const struct shard_map *map)
{
    struct block_reader reader;
    struct op op;
    bool is_valid = block_open(block, &reader) == 0 && block_next(&reader, &op) == 0;
    return is_valid ? op_shard(&op, map) : 0;
}

/* Without it, the client cannot tell a long transfer from a silent server. */
static void send_notice(const struct block_call *call, size_t answer_bytes)
{
    const struct msg_batch_response notice = {.batch_id = call->batch_id,
                                              .next_bytes = (uint32_t)answer_bytes};
    struct buf bytes = {0};
    msg_batch_response_encode(&notice, &bytes);
    if (rpc_stream_send(call->stream->stream, &bytes) != 0) {
        buf_deinit(&bytes);
    }
}

/* Takes `call` and the memory of `bytes`. */
static void call_answer(struct block_call *call, struct buf *bytes)
{
    struct batch_stream *stream = call->stream;
    size_t charged_bytes = call->charged_bytes;
    uint64_t account = call->memory.account;
    if (call->wants_notices && bytes->size >= BATCH_LARGE_BYTES) {
        send_notice(call, bytes->size);
    }
    quota_gate_end_write(stream->service->quotas, &call->quota_ticket);
    service__refusals_free(call->refusals);
    blob_unref(call->owner);
    charge_release(&call->memory);
    free(call);
    answer_send(stream, account, bytes, charged_bytes);
    stream_unref(stream);
}

/* As of op_metrics_add_block. */
static void call_count(const struct block_call *call, int error, struct bytes results)
{
    const struct kv_service *service = call->stream->service;
    uint64_t took_ns = 0;
    /* The leader counts the gets that fall back to it. */
    if (call->begun_ns != 0 && (error == 0 || !call->replica.allowed)) {
        took_ns = service__took_ns(service, call->begun_ns);
        struct kv_table *table = kv_machine_table(service->options.machine);
        /* BUSY would count as a failure of an overloaded server. */
        int outcome = error == ERR_BUSY && node_refused_for_leader_change() ? ERR_NOT_LEADER : error;
        op_metrics_add_block(service->operations, table->map, call->block, outcome, results,
                             took_ns);
        kv_table_unref(table);
    }
    if (error == 0) {
        load_sampler_add_block(service->load, call->block, results);
    }
    service__note_slow(service, call->block, took_ns);
}

/* A small request may have a large reply, so a client that does not read its replies gets BUSY;
 * and what was asked over a stream that has ended is not looked up, so that others need not wait
 * for it. */
static int check_answers_read(struct batch_stream *stream)
{
    pthread_mutex_lock(&stream->mutex);
    size_t bytes = stream->waiting_bytes;
    bool closed = stream->closed;
    pthread_mutex_unlock(&stream->mutex);
    return closed ? ERR_CANCELED : bytes < STREAM_BYTES_MAX ? 0 : ERR_BUSY;
}

/* Ends the call: takes `call`, sends the answer. */
static void call_finish(struct block_call *call, int error, struct bytes answer)
{
    struct kv_service *service = call->stream->service;
    struct msg_batch_response *response = mem_calloc(1, sizeof(*response));
    uint8_t flags = 0;
    response->batch_id = call->batch_id;
    response->applied_index = call->write_index;
    if (error == 0 && !service__split_result(answer, &flags, &response->results)) {
        error = ERR_PROTOCOL;
    }
    call_count(call, error, response->results);
    struct kv_table *table = kv_machine_table(service->options.machine);
    const struct answered_batch batch = {call->caller,
                                         call->map_version,
                                         call->map_view,
                                         call->instance_id,
                                         call->block,
                                         (flags & KV_RESULT_REFUSED) != 0};
    struct buf update = {0};
    bool needs_map = error == 0 ? service__add_routes(service, table, &batch, response)
                                : error == ERR_SHARD_RANGE;
    if (needs_map && check_answers_read(call->stream) == 0) {
        service__add_update(service, table, &batch, response, &update);
    }
    if (error == 0 && !call->reads && auth_is_on(service->guard)) {
        auth_block_answered(service->options.auth, call->caller, call->block, response->results);
    }
    struct buf merged = {0};
    if (error == 0 && call->refusals != NULL) {
        bool right = service__answer_refused(call->refusals, call->reads, response->results,
                                             &merged, response->header.message);
        call->refusals = NULL;
        response->results = buf_view(&merged);
        error = right ? 0 : ERR_PROTOCOL;
    }
    if (error != 0) {
        service__fill_header(service, first_shard(call->block, table->map), error,
                             call->refusal_text, &response->header);
    }
    struct buf bytes = {0};
    msg_batch_response_encode(response, &bytes);
    free(response->routes);
    free(response);
    buf_deinit(&merged);
    buf_deinit(&update);
    kv_table_unref(table);
    call_answer(call, &bytes);
}

static void write_done(void *context, int error, struct raft_position position, struct bytes result)
{
    struct block_call *call = context;
    call->write_index = error == 0 ? position.index : 0;
    call_finish(call, error, result);
}

/* True when this group serves at least one of the block's shards. Otherwise `answer` becomes what
 * every operation is refused with, and nothing goes into the log. */
static bool serves_any(const struct kv_table *table, struct bytes block, struct buf *answer)
{
    struct block_reader reader;
    struct op op;
    int error = block_open(block, &reader);
    ASSERT(error == 0); /* block_check passed */
    put_u8(answer, KV_RESULT_REFUSED);
    results_put_count(answer, reader.header.count);
    while (block_next(&reader, &op) == 0) {
        struct op_result result = {.error = kv_table_serves(table, op_shard(&op, table->map))};
        if (result.error == 0) {
            return true;
        }
        results_put(answer, op.kind, &result);
    }
    return false;
}

/* Removes the operations that `checks` refuse. False: none is left to execute, and the call has ended. */
static bool filter(struct block_call *call, unsigned checks)
{
    struct kv_service *service = call->stream->service;
    if (!service__refuse(service, call->caller, checks, &call->block, &call->owner,
                         &call->refusals)) {
        const uint8_t none[2] = {0}; /* no flags, no results */
        call->begun_ns = 0;
        call_finish(call, 0, bytes_of(none, sizeof(none)));
        return false;
    }
    struct kv_table *table = kv_machine_table(service->options.machine);
    struct buf refusal = {0};
    bool serves = serves_any(table, call->block, &refusal);
    kv_table_unref(table);
    if (!serves) {
        call_finish(call, 0, buf_view(&refusal));
    }
    buf_deinit(&refusal);
    return serves;
}

static bool check_read(struct admission_request *request)
{
    struct block_call *call = request->context;
    int error = check_answers_read(call->stream);
    if (error != 0) {
        call_finish(call, error, BYTES_EMPTY);
    }
    return error == 0;
}

static bool check_write(struct admission_request *request)
{
    struct block_call *call = request->context;
    struct kv_service *service = call->stream->service;
    bool closed = check_answers_read(call->stream) == ERR_CANCELED;
    if (closed || !node_is_leader(service->options.node)) {
        call_finish(call, closed ? ERR_CANCELED : ERR_NOT_LEADER, BYTES_EMPTY);
        return false;
    }
    call->write_epoch = service__write_epoch(call->stream->service);
    quota_gate_begin_write(service->quotas, &call->quota_ticket);
    service__set_user(service, call->caller, &call->block, &call->owner);
    unsigned checks = service__write_checks(service, call->writer, call->map_version, call->block);
    if (!filter(call, checks)) {
        return false;
    }
    request->payload = call->block;
    request->owner = call->owner;
    return true;
}

static bool may_continue(void *context)
{
    const struct block_call *call = context;
    return check_answers_read(call->stream) != ERR_CANCELED &&
           call->write_epoch == service__write_epoch(call->stream->service);
}

static size_t read_serve(void *context, int error);

/* takes the call */
static void submit(void *context)
{
    struct block_call *call = context;
    struct block_reader reader;
    int error = block_open(call->block, &reader);
    ASSERT(error == 0); /* block_check passed */
    bool slow =
        !call->reads && service__check_reads_disk(call->stream->service, call->caller, call->block);
    const struct admission_request request = {.account = call->memory.account,
                                              .payload = call->block,
                                              .owner = call->owner,
                                              .operation_count = reader.header.count,
                                              .context = call,
                                              .check = call->reads ? check_read : check_write,
                                              .may_continue = may_continue,
                                              .check_reads_disk = slow,
                                              .done = call->reads ? NULL : write_done,
                                              .serve = call->reads ? read_serve : NULL,
                                              .any_role = call->replica.allowed,
                                              .staleness_ms = call->replica.staleness_ms};
    admission_submit(call->stream->service->admission, &request);
}

static void read_in_new_time(void *context, int error)
{
    if (error != 0) {
        call_finish(context, error, BYTES_EMPTY);
    } else {
        submit(context);
    }
}

/* `message` holds flags and results behind `begun_size`. What is results alone leaves as it is. */
static void read_finish(struct block_call *call, int error, struct buf *message, size_t begun_size)
{
    struct bytes answer =
        error != 0 ? BYTES_EMPTY : bytes_of(message->data + begun_size, message->size - begun_size);
    uint8_t flags = 0;
    struct bytes results;
    if (error == 0 && call->refusals == NULL && service__split_result(answer, &flags, &results) &&
        flags == 0) {
        const struct kv_machine *machine = call->stream->service->options.machine;
        uint64_t applied_index = 0;
        struct bytes ages = kv_machine_read_ages(machine, &applied_index);
        call_count(call, 0, kv_machine_read_all_well(machine) ? BYTES_EMPTY : results);
        msg_batch_response_end(message, begun_size);
        msg_batch_response_add_ages(message, applied_index, ages);
        buf_trim(message);
        call_answer(call, message);
        return;
    }
    call_finish(call, error, answer);
    buf_deinit(message);
}

/* Apply thread. */
static size_t read_serve(void *context, int error)
{
    struct block_call *call = context;
    struct kv_service *service = call->stream->service;
    if (error == 0 && !call->replica.allowed && call->replica.rules != service__rules(service)) {
        call->replica.rules = service__rules(service);
        if (filter(call, CHECK_PERMISSIONS)) {
            submit(call); /* the rows were looked up for the former block */
        }
        return 0;
    }
    struct buf answer = {0};
    msg_batch_response_begin(call->batch_id, &answer);
    size_t begun_size = answer.size;
    if (error == 0) {
        error = check_answers_read(call->stream);
    }
    if (error == 0 && call->replica.allowed) {
        error = service__replica_serve(service, &call->replica, call->block, &answer);
    } else if (error == 0) {
        error = store_failure_stop(kv_machine_read(service->options.machine, call->block, &answer),
                                   "get");
    }
    size_t read_bytes = error == 0 ? kv_machine_read_row_bytes(service->options.machine) : 0;
    if (error == 0 && !call->time_passed && !call->replica.allowed &&
        service__is_over(service, kv_machine_read_until(service->options.machine))) {
        buf_deinit(&answer);
        call->time_passed = true;
        service__let_time_pass(service, read_in_new_time, call);
        return read_bytes;
    }
    if (error == 0) {
        switch (rpc_stream_room(call->stream->stream, answer.size, submit, call)) {
        case RPC_ROOM_NOW:
            break;
        case RPC_ROOM_LATER:
            buf_deinit(&answer);
            return read_bytes;
        case RPC_ROOM_NONE:
            error = ERR_BUSY;
            break;
        }
    }
    read_finish(call, error, &answer, begun_size);
    return read_bytes;
}

/* ---- blocks ---- */

static int check_block(struct kv_service *service, const struct kv_table *table,
                       const struct msg_batch_request *request, bool any_role)
{
    struct block_header header;
    int error = service__check_cluster(service, request->cluster_id);
    error = error != 0 ? error : node_check_instance(service->options.node, request->instance_id);
    if (error != 0) {
        return error;
    }
    if (!any_role && !node_is_leader(service->options.node)) {
        return ERR_NOT_LEADER;
    }
    if (table->shard_count == 0) {
        return ERR_WRONG_GROUP; /* no config yet: nothing is ours */
    }
    if (request->operations.size == 0 && request->map_version != 0) {
        return ERR_SHARD_RANGE; /* the client only wants the update that comes with it */
    }
    error = block_check(request->operations, request->reads, table->map->hash_count, &header);
    error = error != 0 ? error : service__check_level(service, header.level);
    if (error == 0 && !request->reads && header.client_id != 0 &&
        header.age_ms > COMMAND_AGE_MS_MAX) {
        error = ERR_SESSION_EXPIRED;
    }
    return error;
}

static void call_start(struct block_call *call, const struct msg_batch_request *request)
{
    struct kv_service *service = call->stream->service;
    struct kv_table *table = kv_machine_table(service->options.machine);
    int error = check_block(service, table, request, call->replica.allowed);
    kv_table_unref(table);
    if (error == 0 && call->replica.allowed) {
        error = service__replica_admit(service, &call->replica, call->caller, call->block);
    }
    if (error != 0) {
        call_finish(call, error, BYTES_EMPTY);
    } else if (!call->reads || filter(call, CHECK_PERMISSIONS | CHECK_QUOTAS)) {
        submit(call);
    }
}

/* ---- the stream's events --------------------------------------------------------------------- */

static int stream_opened(void *context, struct rpc_stream *handle)
{
    struct batch_stream *stream = mem_calloc(1, sizeof(*stream));
    stream->service = context;
    stream->stream = rpc_stream_ref(handle);
    atomic_init(&stream->references, 1);
    pthread_mutex_init(&stream->mutex, NULL);
    stream->waiting_end = &stream->waiting;
    rpc_stream_set_user(handle, stream);
    return 0;
}

static bool stream_message(void *context, struct rpc_stream *handle, struct bytes message,
                           struct blob *owner)
{
    (void)context;
    struct batch_stream *stream = rpc_stream_user(handle);
    struct msg_batch_request request;
    int error = msg_batch_request_decode(message, &request);
    if (error != 0) {
        LOG_DBG("batch.malformed", "peer=%s error=%s", rpc_stream_peer(handle), err_name(error));
        rpc_stream_cancel(handle); /* there is not even an id to answer to */
        return true;
    }
    pthread_mutex_lock(&stream->mutex);
    bool is_free = stream->blocks == 0 && message.size <= UNCHARGED_BYTES_MAX;
    stream->blocks++;
    stream->bytes += request.operations.size;
    bool pause = stream->blocks >= STREAM_BLOCKS_MAX || stream->bytes >= STREAM_BYTES_MAX;
    stream->paused = pause;
    pthread_mutex_unlock(&stream->mutex);

    struct block_call *call = mem_alloc(sizeof(*call));
    *call = (struct block_call){
        .stream = stream,
        .batch_id = request.batch_id,
        .map_version = request.map_version,
        .map_view = request.map_view,
        .instance_id = request.instance_id,
        .memory = charge_for_memory(rpc_stream_account(handle)),
        .reads = request.reads,
        .writer = request.writer,
        .wants_notices = request.wants_notices,
        .caller = rpc_stream_caller(handle),
        .replica = service__replica_read(stream->service, &request),
        .begun_ns = service__begun_ns(stream->service),
        .block = request.operations,
        .owner = blob_ref(owner),
        .charged_bytes = request.operations.size,
    };
    atomic_fetch_add_explicit(&stream->references, 1, memory_order_relaxed);
    if (request.alone) {
        rpc_stream_rest(handle); /* until the answer leaves */
    }
    if (is_free || charge_request(&call->memory, BLOCK_OVERHEAD_BYTES + message.size)) {
        call_start(call, &request);
    } else {
        call->refusal_text = CLIENT_MEMORY_FULL_TEXT;
        call_finish(call, ERR_BUSY, BYTES_EMPTY);
    }
    return !pause;
}

static void stream_finished(void *context, struct rpc_stream *handle)
{
    (void)context;
    struct batch_stream *stream = rpc_stream_user(handle);
    pthread_mutex_lock(&stream->mutex);
    stream->finished = true;
    finish_if_done(stream);
    pthread_mutex_unlock(&stream->mutex);
}

static void stream_closed(void *context, struct rpc_stream *handle, int error, const char *text)
{
    (void)context;
    (void)error;
    (void)text;
    struct batch_stream *stream = rpc_stream_user(handle);
    pthread_mutex_lock(&stream->mutex);
    stream->closed = true;
    while (stream->waiting != NULL) {
        struct waiting_answer *answer = stream->waiting;
        stream->waiting = answer->next;
        (void)uncount(stream, answer->charged_bytes);
        buf_deinit(&answer->bytes);
        charge_release(&answer->memory);
        free(answer);
    }
    stream->waiting_end = &stream->waiting;
    stream->waiting_bytes = 0;
    pthread_mutex_unlock(&stream->mutex);
    stream_unref(stream);
}

int service__add_batch(struct kv_service *service, struct rpc_server *server)
{
    const struct rpc_stream_events events = {
        .opened = stream_opened,
        .message = stream_message,
        .writable = stream_writable,
        .closed = stream_closed,
        .finished = stream_finished,
    };
    int error = rpc_server_add_stream(server, METHOD_KV_BATCH, &events, service);
    if (error == 0) {
        rpc_server_allow_bundles(server, METHOD_KV_BATCH);
    }
    return error;
}
