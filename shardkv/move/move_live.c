/* The source's side of copying a shard that it goes on serving: see shardkv/machine/migration/kv_live.c. Open has the log
 * note changes; ReadLive and Changes read; HandOver freezes the shard, but not before its keys at the mark were
 * counted by two replicas, since whoever waits for the shard would wait for that, too. */
#include "shardkv/move/move_service_internal.h"

#include "shardkv/store/store_failure.h"

static bool read_live_job(void *context, bool stopping)
{
    struct move_call *call = context;
    struct kv_move_rows rows = {0};
    int error = stopping ? ERR_SHUTDOWN
                         : kv_live_read(call->service->options.machine, call->request.shard,
                                        call->request.config_number, call->request.to_group,
                                        buf_view(&call->after_row), call->bytes_max, &rows);
    error = store_failure_stop(error, "move_read_live");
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

void move__read_live(void *context, struct rpc_call *rpc_call, struct bytes request,
                     struct blob *owner)
{
    (void)owner;
    move__read_in_worker(context, rpc_call, request, read_live_job);
}

static bool changes_job(void *context, bool stopping)
{
    struct move_call *call = context;
    struct kv_live_changes changes = {0};
    int error = stopping ? ERR_SHUTDOWN
                         : kv_live_changes(call->service->options.machine, call->request.shard,
                                           call->request.config_number, call->request.to_group,
                                           call->after_change, call->bytes_max, &changes);
    error = store_failure_stop(error, "move_changes");
    if (error == 0 && call->brakes && !changes.frozen) {
        kv_service_brake(call->service->options.status, call->request.shard, changes.rows.size);
    } else {
        kv_service_release(call->service->options.status, call->request.shard);
    }
    uint8_t key[REQUEST_ROW_KEY_BYTES];
    struct bytes last_request =
        changes.last_request != 0 ? request_row_key(changes.last_request, key) : BYTES_EMPTY;
    move__reply_read(call->service, call->call,
                     &(struct msg_peer_read_response){.error = error,
                                                      .rows = buf_view(&changes.rows),
                                                      .last_row = last_request,
                                                      .end = changes.end,
                                                      .to_change = changes.to,
                                                      .frozen = changes.frozen});
    buf_deinit(&changes.rows);
    move__call_free(call);
    return true;
}

void move__changes(void *context, struct rpc_call *rpc_call, struct bytes request,
                   struct blob *owner)
{
    (void)owner;
    move__read_in_worker(context, rpc_call, request, changes_job);
}

static bool history_job(void *context, bool stopping)
{
    struct move_call *call = context;
    const struct move_service_options *options = &call->service->options;
    struct kv_live_changes history = {0};
    uint64_t unix_ms = options->clock != NULL ? clock_wall_ns(options->clock) / NS_PER_MS : 0;
    const struct kv_history_request request = {.shard = call->request.shard,
                                               .number = call->request.config_number,
                                               .to_group = call->request.to_group,
                                               .after = call->after_change,
                                               .now_ms = node_log_time(options->node),
                                               .unix_ms = unix_ms,
                                               .bytes_max = call->bytes_max};
    int error = stopping ? ERR_SHUTDOWN : kv_history_read(options->machine, &request, &history);
    if (error == 0 && call->brakes && !history.frozen) {
        /* Half, because Changes fetches the same writes again, and admits more for them. */
        kv_service_brake(options->status, call->request.shard, history.rows.size / 2);
    }
    move__reply_read(call->service, call->call,
                     &(struct msg_peer_read_response){.error = error,
                                                      .rows = buf_view(&history.rows),
                                                      .end = history.end,
                                                      .to_change = history.to,
                                                      .frozen = history.frozen});
    buf_deinit(&history.rows);
    move__call_free(call);
    return true;
}

void move__history(void *context, struct rpc_call *rpc_call, struct bytes request,
                   struct blob *owner)
{
    (void)owner;
    move__read_in_worker(context, rpc_call, request, history_job);
}

static void end_with(struct move_call *call, int error)
{
    move__finish(call, error, NULL);
}

static void end_busy(struct move_call *call, int error)
{
    move__finish(call, error != 0 ? error : ERR_BUSY, NULL);
}

/* Prepared chunks are copied while the shard is frozen, so all its clients would wait for that. The delay is limited,
 * because large transactions may keep overlapping, or wait for a coordinator that is down. */
static bool waits_for_chunks(const struct move_call *call, const struct kv_live_state *state)
{
    enum { FROZEN_CHUNK_BYTES_MAX = 2 * 1024 * 1024, DELAY_MS_MAX = 15 * 1000 };
    if (state->chunk_bytes <= FROZEN_CHUNK_BYTES_MAX) {
        return false;
    }
    struct move_service *service = call->service;
    const struct put_off now = {call->request.shard, call->request.config_number,
                                node_log_time(service->options.node)};
    pthread_mutex_lock(&service->mutex);
    struct put_off *slot = &service->put_off[now.shard % MOVE_PUT_OFF_SLOTS];
    bool is_own = slot->shard == now.shard && slot->number == now.number;
    bool expired = slot->number == 0 || slot->since_ms + DELAY_MS_MAX <= now.since_ms;
    if (!is_own && expired) {
        *slot = now;
    }
    pthread_mutex_unlock(&service->mutex);
    return !is_own || !expired;
}

void move__hand_over(void *context, struct rpc_call *rpc_call, struct bytes request,
                     struct blob *owner)
{
    (void)owner;
    struct move_call *call = move__call_create(context, rpc_call, request, true);
    if (call == NULL) {
        return;
    }
    struct kv_machine *machine = call->service->options.machine;
    const struct msg_peer_move_request *wanted = &call->request;
    int error = kv_live_check(machine, wanted->shard, wanted->config_number, wanted->to_group);
    struct kv_live_state state =
        kv_live_state(machine, wanted->shard, wanted->config_number, wanted->to_group);
    if (error != 0 || !(state.leaving || state.ahead)) {
        move__finish(call, error, NULL); /* frozen before */
        return;
    }
    if (move__cannot_read(call, &state)) {
        return;
    }
    enum move_marked marked = state.noted_from == 0
                                  ? MOVE_MARK_MISSING
                                  : move__count_marked(call->service, wanted, state.noted_from);
    move__set_delay(call, MSG_DELAY_UNCONFIRMED, marked != MOVE_MARK_CONFIRMED);
    if (marked == MOVE_MARK_CONFIRMED && waits_for_chunks(call, &state)) {
        kv_live_add_step(machine, wanted->shard); /* so that the shard is not taken back meanwhile */
        move__finish(call, ERR_BUSY, NULL);
        return;
    }
    if (marked == MOVE_MARK_COUNTING || (marked == MOVE_MARK_CONFIRMED && state.ahead)) {
        /* Ahead of a config we only say whether it could be done at once. */
        move__finish(call, marked == MOVE_MARK_COUNTING ? ERR_BUSY : 0, NULL);
        return;
    }
    error = marked == MOVE_MARK_CONFIRMED ? move__propose_hand_over(call, &state, end_with)
                                          : move__propose(call, KV_COMMAND_NOTE, end_busy);
    if (error != 0) {
        move__finish(call, error, NULL);
    }
}
