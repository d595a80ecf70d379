/* The source's side of moves: calls and answers. See move_service.h. */
#include "shardkv/move/move_service_internal.h"

#include "base/assert.h"
#include "base/crc32c.h"
#include "base/log.h"
#include "shardkv/store/store_failure.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

struct move_service *move_service_create(const struct move_service_options *options)
{
    struct move_service *service = mem_calloc(1, sizeof(*service));
    service->options = *options;
    pthread_mutex_init(&service->mutex, NULL);
    return service;
}

void move_service_destroy(struct move_service *service)
{
    if (service != NULL) {
        pthread_mutex_destroy(&service->mutex);
        free(service);
    }
}

/* ---- answers ---- */

static void leader_address(struct move_service *service, char out[ADDRESS_BYTES_MAX])
{
    struct node_status status;
    node_status(service->options.node, &status);
    snprintf(out, ADDRESS_BYTES_MAX, "%s", status.leader_address);
}

static bool keeps_changes(const struct move_service *service)
{
    struct kv_table *table = kv_machine_table(service->options.machine);
    bool keeps = table->keeps_changes;
    kv_table_unref(table);
    return keeps;
}

void move__reply_read(struct move_service *service, struct rpc_call *call,
                      struct msg_peer_read_response *response)
{
    if (response->error == ERR_NOT_LEADER) {
        leader_address(service, response->leader_address);
    }
    if (response->error != 0) {
        snprintf(response->message, sizeof(response->message), "%s", err_text(response->error));
        response->rows = BYTES_EMPTY;
        response->last_row = BYTES_EMPTY;
    }
    const struct clock *clock = service->options.clock;
    if (clock != NULL) {
        uint64_t now_ns = clock_now_ns(clock);
        response->strained = kv_service_is_strained(service->options.status, now_ns);
        response->write_bytes_per_s = kv_service_write_rate(service->options.status, now_ns);
    }
    response->has_history = response->error == 0 && keeps_changes(service);
    response->rows_crc32c = crc32c_extend(0, response->rows.data, response->rows.size);
    struct buf bytes = {0};
    msg_peer_read_response_encode(response, &bytes);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
}

void move__call_free(struct move_call *call)
{
    buf_deinit(&call->after_row);
    kv_move_scan_deinit(&call->scan);
    free(call);
}

/* How long commands on the shard have waited by now, at least 1; 0: not known. */
static uint64_t waited_ms(const struct move_call *call)
{
    struct kv_table *table = kv_machine_table(call->service->options.machine);
    uint64_t now_ms = node_log_time(call->service->options.node);
    uint64_t waited = 0;
    if (call->request.shard < table->shard_count) {
        const struct shard_record *record = &table->shards[call->request.shard];
        bool waits = record->frozen_ms != 0 && record->number == call->request.config_number;
        waited = !waits ? 0 : now_ms > record->frozen_ms ? now_ms - record->frozen_ms : 1;
    }
    kv_table_unref(table);
    return waited;
}

/* The clock of a shard that is frozen for this call; 0: it is not. */
static uint64_t shard_time_ms(const struct move_call *call)
{
    struct kv_table *table = kv_machine_table(call->service->options.machine);
    uint64_t time_ms = 0;
    if (call->request.shard < table->shard_count) {
        const struct shard_record *record = &table->shards[call->request.shard];
        if (record->state == SHARD_FROZEN && record->number == call->request.config_number) {
            time_ms = node_log_time(call->service->options.node) + record->clock_ahead_ms;
        }
    }
    kv_table_unref(table);
    return time_ms;
}

void move__finish(struct move_call *call, int error, const struct totals *totals)
{
    bool live = error == 0 && call->live;
    struct msg_peer_move_response response = {
        .error = error, .live = live, .after_change = live ? call->after_change : 0};
    if (error == ERR_NOT_LEADER) {
        leader_address(call->service, response.leader_address);
    }
    if (error != 0) {
        snprintf(response.message, sizeof(response.message), "%s", err_text(error));
    } else if (call->call != NULL) {
        response.waited_ms = waited_ms(call);
        response.shard_time_ms = shard_time_ms(call);
        response.has_history = keeps_changes(call->service);
    }
    if (error == 0 && totals != NULL) {
        response.rows = totals->sums.rows;
        response.bytes = totals->sums.bytes;
        response.checksum = totals->sums.checksum;
        response.sample = totals->sample;
    }
    if (call->call != NULL) {
        struct buf bytes = {0};
        msg_peer_move_response_encode(&response, &bytes);
        rpc_call_reply(call->call, &bytes);
        buf_deinit(&bytes);
    }
    move__call_free(call);
}

static int check_request(const struct move_service *service,
                         const struct msg_peer_move_request *request)
{
    if (request->cluster_id != service->options.cluster_id) {
        return ERR_WRONG_CLUSTER;
    }
    if (request->from_group != service->options.group_id) {
        return ERR_WRONG_GROUP;
    }
    bool is_move = request->to_group != 0 && request->to_group != request->from_group &&
                   request->config_number != 0;
    return is_move || request->mark_index != 0 ? 0 : ERR_INVALID;
}

static int check_leader(const struct move_service *service)
{
    return node_is_leader(service->options.node) ? 0 : ERR_NOT_LEADER;
}

struct move_call *move__call_create(struct move_service *service, struct rpc_call *rpc_call,
                                    struct bytes request, bool of_leader)
{
    struct move_call *call = mem_calloc(1, sizeof(*call));
    call->service = service;
    call->call = rpc_call;
    int error = msg_peer_move_request_decode(request, &call->request);
    error = error != 0 ? error : check_request(service, &call->request);
    error = error != 0 || !of_leader ? error : check_leader(service);
    if (error != 0) {
        move__finish(call, error, NULL);
        return NULL;
    }
    return call;
}

struct proposal {
    struct move_call *call;
    move_proposed_fn done;
};

static void proposal_done(void *context, int error, struct raft_position position,
                          struct bytes result)
{
    (void)position;
    struct proposal *proposal = context;
    proposal->done(proposal->call, error != 0 ? error : kv_command_result(result));
    free(proposal);
}

int move__propose(struct move_call *call, enum kv_command_kind kind, move_proposed_fn done)
{
    struct buf payload = {0};
    kv_command_encode(&(struct kv_command){.kind = kind,
                                           .shard = call->request.shard,
                                           .number = call->request.config_number,
                                           .group = call->request.to_group},
                      &payload);
    struct proposal *proposal = mem_alloc(sizeof(*proposal));
    *proposal = (struct proposal){.call = call, .done = done};
    struct blob *blob = blob_take_buf(&payload);
    int error =
        node_propose(call->service->options.node, blob_view(blob), blob, proposal_done, proposal);
    blob_unref(blob);
    if (error != 0) {
        free(proposal);
    }
    return error;
}

int move__propose_hand_over(struct move_call *call, const struct kv_live_state *state,
                            move_proposed_fn done)
{
    return move__propose(call,
                         move__is_old_destination(&call->request) ? move__old_hand_over_kind(state)
                                                                  : KV_COMMAND_HAND_OVER_LARGE,
                         done);
}

void move__set_delay(const struct move_call *call, enum msg_delay delay, bool holds)
{
    kv_service_set_delay(call->service->options.status, call->request.shard,
                         call->request.config_number, delay, holds);
}

/* ---- Open ---- */

static void open_serve(void *context, int error)
{
    struct move_call *call = context;
    struct kv_machine *machine = call->service->options.machine;
    const struct msg_peer_move_request *request = &call->request;
    if (error == 0) {
        error =
            call->live
                ? kv_live_check(machine, request->shard, request->config_number, request->to_group)
                : kv_move_check(machine, request->shard, request->config_number, request->to_group);
    }
    if (error == 0 && call->live) { /* long before anybody waits for it */
        struct kv_live_state state =
            kv_live_state(machine, request->shard, request->config_number, request->to_group);
        call->after_change = state.given_up_to;
        (void)(state.noted_from != 0 &&
               move__count_marked(call->service, request, state.noted_from) != 0);
    }
    move__finish(call, error, NULL);
}

static void open_read(struct move_call *call)
{
    int error = node_read(call->service->options.node, open_serve, call);
    if (error != 0) {
        move__finish(call, error, NULL);
    }
}

/* After NOTE, or HAND_OVER for a group of 0.4.0 at the level of 0.1.0, which copies only a frozen shard. */
static void open_begun(struct move_call *call, int error)
{
    if (error != 0) {
        move__finish(call, error, NULL);
        return;
    }
    open_read(call);
}

void move__open(void *context, struct rpc_call *rpc_call, struct bytes request, struct blob *owner)
{
    (void)owner;
    struct move_call *call = move__call_create(context, rpc_call, request, true);
    if (call == NULL) {
        return;
    }
    struct kv_live_state state = kv_live_state(call->service->options.machine, call->request.shard,
                                               call->request.config_number, call->request.to_group);
    if (move__cannot_read(call, &state)) {
        return;
    }
    call->live = (state.leaving || state.ahead) && call->request.live;
    if (!(state.leaving || state.ahead) || (call->live && state.noted_from != 0)) {
        open_read(call);
        return;
    }
    int error = call->live ? move__propose(call, KV_COMMAND_NOTE, open_begun)
                           : move__propose_hand_over(call, &state, open_begun);
    if (error != 0) {
        move__finish(call, error, NULL);
    }
}

/* ---- Read ---- */

static bool read_job(void *context, bool stopping)
{
    struct move_call *call = context;
    struct kv_move_rows rows = {0};
    int error = stopping ? ERR_SHUTDOWN
                         : kv_move_read(call->service->options.machine, call->request.shard,
                                        call->request.config_number, call->request.to_group,
                                        buf_view(&call->after_row), call->bytes_max, &rows);
    error = store_failure_stop(error, "move_read");
    move__reply_read(call->service, call->call,
                     &(struct msg_peer_read_response){.error = error,
                                                      .rows = buf_view(&rows.rows),
                                                      .last_row = buf_view(&rows.last_row),
                                                      .end = rows.end});
    buf_deinit(&rows.rows);
    buf_deinit(&rows.last_row);
    move__call_free(call);
    return true;
}

void move__read_in_worker(struct move_service *service, struct rpc_call *rpc_call,
                          struct bytes request, worker_job_fn job)
{
    struct msg_peer_read_request message;
    int error = msg_peer_read_request_decode(request, &message);
    error = error != 0 ? error : check_request(service, &message.move);
    error = error != 0 ? error : check_leader(service);
    if (error != 0) {
        move__reply_read(service, rpc_call, &(struct msg_peer_read_response){.error = error});
        return;
    }
    struct move_call *call = mem_calloc(1, sizeof(*call));
    call->service = service;
    call->call = rpc_call;
    call->request = message.move;
    buf_append_bytes(&call->after_row, message.after_row);
    call->after_change = message.after_change;
    call->brakes = message.brakes;
    call->bytes_max =
        message.bytes_max < MOVE_SST_CHUNK_BYTES ? message.bytes_max : MOVE_SST_CHUNK_BYTES;
    error = worker_add(service->options.worker, job, call);
    if (error != 0) {
        move__reply_read(service, rpc_call, &(struct msg_peer_read_response){.error = error});
        move__call_free(call);
    }
}

void move__read(void *context, struct rpc_call *rpc_call, struct bytes request, struct blob *owner)
{
    (void)owner;
    move__read_in_worker(context, rpc_call, request, read_job);
}

/* ---- Drop ---- */

static void drop_done(struct move_call *call, int error)
{
    move__finish(call, error, NULL);
}

void move__drop(void *context, struct rpc_call *rpc_call, struct bytes request, struct blob *owner)
{
    (void)owner;
    struct move_call *call = move__call_create(context, rpc_call, request, true);
    int error = call != NULL ? move__propose(call, KV_COMMAND_DROP, drop_done) : 0;
    if (error != 0) {
        move__finish(call, error, NULL);
    }
}

int move_service_add_methods(struct move_service *service, struct rpc_server *server)
{
    int error = 0;
#define ADD(NAME, word, path, by, needs, whom)                                                     \
    error = error != 0 ? error : rpc_server_add_unary(server, METHOD_##NAME, move__##word, service);
    METHODS_MOVE(ADD)
#undef ADD
    return error;
}
