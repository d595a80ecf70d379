/* Kv.Snapshot: one group's part in a consistent snapshot (docs/internals/snapshots.md, kv_barrier.h).
 *
 * OBSERVE and VALIDATE each put an entry into the log and answer when it is applied. The entry
 * proves that this replica still leads without relying on a lease, and the writes that were in
 * flight are applied before it. */
#include "proto/ranges/snapshot_scope.h"
#include "server/auth/caller_view.h"
#include "shardkv/machine/read/kv_view.h"
#include "shardkv/service/redirect.h"
#include "shardkv/service/service_internal.h"
#include "shardkv/store/store_failure.h"

#include "base/min_max.h"
#include "proto/methods.h"

#include <stdlib.h>

struct snapshot_call {
    struct kv_service *service;
    struct rpc_call *call;
    struct blob *owner; /* of the request's bytes */
    struct msg_snapshot_request request;
    struct msg_snapshot_response response;
    struct buf values;
    uint32_t shard;       /* that a refusal is about */
    uint64_t user;        /* kv_pin.user */
    uint64_t begun_ms;    /* of OBSERVE; log time */
    struct charge memory; /* of the decoded request */
};

static void remove_barrier(const struct snapshot_call *call)
{
    kv_barrier_remove(call->service->options.machine, call->request.id);
    deferral_end(call->service->deferral, call->request.id);
}

/* takes `call` */
static void finish(struct snapshot_call *call, int error, const char *text)
{
    struct kv_service *service = call->service;
    struct msg_snapshot_response *response = &call->response;
    if (error != 0 || response->conflict) {
        remove_barrier(call);
        msg_snapshot_response_deinit(response);
        response->conflict = error == 0;
    }
    service__fill_header(service, call->shard, error, text, &response->header);
    if (error == ERR_SHARD_MOVING || error == ERR_WRONG_GROUP) {
        struct kv_table *table = kv_machine_table(service->options.machine);
        (void)service__fill_source(service, table, call->shard, &response->header.route);
        kv_table_unref(table);
    }
    struct buf bytes = {0};
    msg_snapshot_response_encode(response, &bytes);
    rpc_call_outcome(call->call, error);
    rpc_call_reply(call->call, &bytes);
    buf_deinit(&bytes);
    buf_deinit(&call->values);
    msg_snapshot_response_deinit(response);
    msg_snapshot_request_deinit(&call->request);
    blob_unref(call->owner);
    charge_release(&call->memory);
    free(call);
}

static uint64_t user_of(const struct snapshot_call *call)
{
    return service__user_of(call->service, rpc_call_caller(call->call));
}

static struct kv_barrier_call barrier_call(const struct snapshot_call *call)
{
    return (struct kv_barrier_call){.now_ms = node_log_time(call->service->options.node),
                                    .user = user_of(call),
                                    .account = call->memory.account};
}

/* ---- OBSERVE ---- */

static void observed(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)result;
    struct snapshot_call *call = context;
    if (error == 0) {
        struct kv_service *service = call->service;
        uint64_t now_ms = max_of(node_log_time(service->options.node), call->begun_ms);
        pthread_mutex_lock(&service->mutex);
        service->pauses.commit_ms = now_ms - call->begun_ms;
        pthread_mutex_unlock(&service->mutex);
        error = kv_barrier_observe(call->service->options.machine, call->request.id, position.index,
                                   &call->response);
    }
    finish(call, error, NULL);
}

/* Shortens the pause of a user who keeps pausing a group that others use too. */
static void limit_pause(struct snapshot_call *call)
{
    struct kv_service *service = call->service;
    struct msg_snapshot_request *request = &call->request;
    const struct pause_request wanted = {
        .account = call->memory.account,
        .now_ms = call->begun_ms,
        .pause_ms = (uint32_t)max_of(request->pause_ms, request->defer_ms)};
    if (wanted.pause_ms == 0 || !auth_is_on(service->guard) ||
        auth_is_staff(service->options.auth, rpc_call_caller(call->call)) ||
        !admission_is_shared(service->admission, wanted.account)) {
        return;
    }
    pthread_mutex_lock(&service->mutex);
    uint32_t granted_ms = pause_allowance_grant(&service->pauses, wanted);
    pthread_mutex_unlock(&service->mutex);
    request->pause_ms = (uint32_t)min_of(request->pause_ms, granted_ms);
    request->defer_ms = (uint32_t)min_of(request->defer_ms, granted_ms);
}

/* The state machine compares true bounds. It must accept a restricted user's checksum only if that is
 * of the user's current view, or else the answer would confirm a guess at a hidden bound. */
static void translate_checksum(struct snapshot_call *call)
{
    struct msg_snapshot_request *request = &call->request;
    if (request->ranges_checksum == 0 || !auth_is_on(call->service->guard)) {
        return;
    }
    struct map_view view =
        auth_caller_view(call->service->options.auth, rpc_call_caller(call->call));
    if (view.id != 0) {
        struct kv_table *table = kv_machine_table(call->service->options.machine);
        bool matches =
            table->map != NULL &&
            request->ranges_checksum == snapshot_redacted_checksum(&view, table->map, request);
        request->ranges_checksum = matches ? snapshot_ranges_checksum(table->map, request) : 0;
        kv_table_unref(table);
    }
    map_view_deinit(&view);
}

static int observe(struct snapshot_call *call)
{
    struct kv_service *service = call->service;
    call->begun_ms = node_log_time(service->options.node);
    limit_pause(call);
    translate_checksum(call);
    int error = kv_barrier_raise(service->options.machine, &call->request, barrier_call(call),
                                 &call->shard);
    if (error == ERR_UNSUPPORTED) {
        finish(call, ERR_DENIED, service_ordered_keys_text);
        return 0;
    }
    if (error != 0) {
        return error;
    }
    if (call->request.defer_ms > 0 && kv_barrier_is_linearizable(&call->request)) {
        deferral_begin(service->deferral, call->request.id, call->request.defer_ms);
    } else {
        deferral_end(service->deferral, call->request.id);
    }
    return service__propose(service, &(struct kv_command){.kind = KV_COMMAND_TIME}, observed, call);
}

/* ---- VALIDATE ---- */

/* Writes that do not conflict may have been applied since the view was opened. */
static void take_pinned_versions(struct snapshot_call *call, uint64_t moment)
{
    struct msg_snapshot_response *response = &call->response;
    response->moment = moment;
    for (uint32_t i = 0; i < response->versions.count && !response->conflict; i++) {
        response->conflict =
            kv_hold_version(call->service->options.machine, (uint32_t)call->request.shards.items[i],
                            moment, &response->versions.items[i]) != 0;
    }
}

/* takes `call`, whose entry at `index` is applied */
static void finish_validation(struct snapshot_call *call, int error, uint64_t index)
{
    enum { SLOW_MS = 3, OFFLOAD_FACTOR = 8 };
    struct kv_service *service = call->service;
    struct kv_machine *machine = service->options.machine;
    uint64_t begun_ms = node_log_time(service->options.node);
    if (error == 0 && call->request.keys.count > 0) {
        error = service__check_call(call->call, KV_VIEW_PAGE_BYTES);
    }
    if (error == 0 && !call->response.conflict) {
        error = kv_barrier_validate(machine, &call->request, &call->response, &call->values);
        error = error == ERR_INVALID ? error : store_failure_stop(error, "snapshot");
        if (call->request.pin) {
            take_pinned_versions(call, index);
        }
    }
    deferral_end(call->service->deferral, call->request.id);
    finish(call, error, NULL);
    uint64_t now_ms = node_log_time(service->options.node);
    if (now_ms >= begun_ms + SLOW_MS) {
        service->offload_until_ms = now_ms + OFFLOAD_FACTOR * (now_ms - begun_ms);
    }
}

static bool validate_job(void *context, bool stopping)
{
    struct snapshot_call *call = context;
    int error =
        stopping ? ERR_SHUTDOWN
                 : service__reauthorize(call->service, call->call, METHOD_KV_SNAPSHOT, call->owner);
    finish_validation(call, error, 0);
    return true;
}

/* Keys are read at once, before further writes can conflict. After a slow read, they are read for a
 * while on the worker, where they do not delay the apply thread. */
static void validated(void *context, int error, struct raft_position position, struct bytes result)
{
    struct snapshot_call *call = context;
    struct kv_service *service = call->service;
    call->response.conflict =
        error == 0 && kv_command_result(result) != 0; /* the first shard has left */
    uint64_t begun_ms = node_log_time(service->options.node);
    if (error == 0 && call->request.keys.count > 0 && begun_ms < service->offload_until_ms) {
        error = worker_add_for(service->options.worker, call->memory.account, validate_job, call);
        if (error == 0) {
            return;
        }
    }
    finish_validation(call, error, position.index);
}

/* PIN and RENEW close the barrier (kv_barrier.h). */
static struct kv_command validation_entry(const struct snapshot_call *call)
{
    const struct msg_snapshot_request *request = &call->request;
    const struct msg_numbers *shards = &request->shards;
    if (request->pin) {
        return (struct kv_command){.kind = KV_COMMAND_PIN,
                                   .shard = (uint32_t)shards->items[0],
                                   .number = shards->items[shards->count - 1] + 1,
                                   .generation = request->id,
                                   .user = call->user};
    }
    return (struct kv_command){.kind = KV_COMMAND_RENEW, .generation = request->id};
}

static int validate(struct snapshot_call *call)
{
    const struct msg_snapshot_request *request = &call->request;
    const struct msg_numbers *shards = &request->shards;
    if (request->known_versions.count != request->keys.count ||
        (request->pin && (shards->count == 0 || request->keys.count > 0))) {
        return ERR_INVALID;
    }
    if (kv_barrier_has_conflict(call->service->options.machine, request)) {
        call->response.conflict = true;
        finish(call, 0, NULL);
        return 0;
    }
    call->user = request->pin ? user_of(call) : 0;
    const struct kv_command entry = validation_entry(call);
    struct kv_service *service = call->service; /* the callback frees `call` */
    int error = service__propose(service, &entry, validated, call);
    deferral_end(service->deferral, entry.generation);
    return error;
}

/* ---- RENEW and UNPIN ---- */

static void pin_changed(void *context, int error, struct raft_position position,
                        struct bytes result)
{
    (void)position;
    (void)result;
    finish(context, error, NULL);
}

static int change_pin(struct snapshot_call *call, enum kv_command_kind kind)
{
    struct kv_service *service = call->service;
    uint64_t id = call->request.id;
    remove_barrier(call); /* UNPIN also ends an attempt whose VALIDATE was lost */
    return service__propose(service, &(struct kv_command){.kind = kind, .generation = id},
                            pin_changed, call);
}

/* ---- ADD_KEYS and READ ---- */

static int add_keys(struct snapshot_call *call)
{
    const struct kv_service_options *options = &call->service->options;
    int error = kv_barrier_add_keys(options->machine, &call->request, barrier_call(call),
                                    &call->response.conflict);
    if (error == 0) {
        finish(call, 0, NULL);
    }
    return error;
}

static bool read_job(void *context, bool stopping)
{
    struct snapshot_call *call = context;
    int error = stopping ? ERR_SHUTDOWN : service__check_call(call->call, KV_VIEW_PAGE_BYTES);
    if (error == 0) {
        error = service__reauthorize(call->service, call->call, METHOD_KV_SNAPSHOT, call->owner);
    }
    if (error != 0) {
        finish(call, error, NULL);
        return true;
    }
    error = kv_view_read(call->service->options.machine, &call->request, &call->response,
                         &call->values);
    finish(call, service__view_error(call->service, store_failure_stop(error, "snapshot")), NULL);
    return true;
}

static int read_view(struct snapshot_call *call)
{
    const struct msg_snapshot_request *request = &call->request;
    if (request->keys.count == 0 || request->known_versions.count != request->keys.count) {
        return ERR_INVALID;
    }
    return worker_add_for(call->service->options.worker, call->memory.account, read_job, call);
}

/* ---- requests ---- */

static int check_request(const struct snapshot_call *call, const char **text)
{
    int error = service__check_cluster(call->service, call->request.header.cluster_id);
    if (error != 0) {
        return error;
    }
    if (call->request.id == 0 || call->request.pause_ms > SNAPSHOT_PAUSE_MS_MAX ||
        call->request.defer_ms > SNAPSHOT_PAUSE_MS_MAX) {
        *text = "a snapshot needs an id other than 0, and a pause of at most 500 ms";
        return ERR_INVALID;
    }
    if (call->request.step == SNAPSHOT_READ) {
        return 0; /* any replica that has the view may answer */
    }
    return node_is_leader(call->service->options.node) ? 0 : ERR_NOT_LEADER;
}

/* Charges the request's memory, and counts it against the rate limit. */
static int admit(struct snapshot_call *call, const char **text)
{
    const struct msg_snapshot_request *request = &call->request;
    size_t number_count =
        (size_t)request->shards.count + request->coordinators.count + request->known_versions.count;
    /* A list has up to twice the space that it uses. */
    size_t bytes = sizeof(*call) + 2 * (number_count * sizeof(uint64_t) +
                                        request->keys.count * sizeof(struct bytes));
    if (request->step != SNAPSHOT_OBSERVE && request->step != SNAPSHOT_ADD_KEYS) {
        charge_force(&call->memory, bytes); /* the later steps release what a snapshot holds */
        return 0;
    }
    if (!charge_request(&call->memory, bytes)) {
        *text = CLIENT_MEMORY_FULL_TEXT;
        return ERR_BUSY;
    }
    const struct quota_snapshot snapshot = {
        .is_new = !kv_barrier_exists(call->service->options.machine, request->id),
        .pause_ms = (uint32_t)max_of(request->pause_ms, request->defer_ms)};
    if (!service__count_snapshot(call->service, rpc_call_caller(call->call), snapshot)) {
        *text = service_snapshot_rate_text;
        return ERR_BUSY;
    }
    return 0;
}

/* takes `call` if it returns 0 */
static int start(struct snapshot_call *call)
{
    switch (call->request.step) {
    case SNAPSHOT_OBSERVE:
        return observe(call);
    case SNAPSHOT_VALIDATE:
        return validate(call);
    case SNAPSHOT_CANCEL:
        remove_barrier(call);
        finish(call, 0, NULL);
        return 0;
    case SNAPSHOT_RENEW:
        return change_pin(call, KV_COMMAND_RENEW);
    case SNAPSHOT_UNPIN:
        return change_pin(call, KV_COMMAND_UNPIN);
    case SNAPSHOT_ADD_KEYS:
        return add_keys(call);
    case SNAPSHOT_READ:
        return read_view(call);
    }
    return ERR_INVALID;
}

static void handle_snapshot(void *context, struct rpc_call *rpc_call, struct bytes request,
                            struct blob *owner)
{
    struct snapshot_call *call = mem_calloc(1, sizeof(*call));
    call->service = context;
    call->call = rpc_call;
    call->owner = blob_ref(owner);
    call->memory = charge_for_memory(rpc_call_account(rpc_call));
    const char *text = NULL;
    int error = msg_snapshot_request_decode(request, &call->request);
    error = error != 0 ? error : check_request(call, &text);
    error = error != 0 ? error : admit(call, &text);
    error = error != 0 ? error : start(call);
    if (error != 0) {
        finish(call, error, text);
    }
}

int service__add_snapshot(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_KV_SNAPSHOT, handle_snapshot, service);
}
