/* Admin.Status: the node's part, the shards' states, and on request the hash of the whole state.
 * Sizes of shards are read from the disk, by the worker, a shard at a time so that moves get their
 * turn between. And Admin.KnownRoles. */
#include "shardkv/service/service_internal.h"

#include "base/assert.h"
#include "proto/methods.h"
#include "server/auth/auth.h"
#include "server/auth/caller_view.h"
#include "shardkv/machine/checksum/kv_hash.h"
#include "shardkv/machine/ranges/kv_fence.h"
#include "shardkv/machine/ranges/range_config.h"
#include "shardkv/service/checksum/scrubber.h"
#include "shardkv/service/ranges/hidden_ranges.h"
#include "shardkv/service/ranges/range_survey.h"
#include "shardkv/store/store_failure.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum {
    SHARDS_SIZED_MAX = 1024, /* of a group with more shards than this the others show size 0 */
    /* Rows are counted up to here, of all shards together, and each shard's estimated beyond its
     * part: a busy group of any size answers within the time that an impatient caller has. */
    ROWS_COUNTED_MAX = 128 * 1024,
    ROWS_COUNTED_MIN = 128, /* of one shard */
    /* To count in one range, the store searches the unflushed rows of all ranges. */
    UNFLUSHED_BYTES_SEARCHED_MAX = 128 << 20,
    /* A transfer would restart a transaction that has prepared more. */
    PREPARED_BYTES_MAX = 4 << 20,
};

struct status_call {
    struct kv_service *service;
    struct rpc_call *call;
    struct msg_status_response *response;
    struct charge memory; /* of `response`, while a worker has it */
    struct msg_status_request request;
    uint64_t unflushed_bytes; /* of all ranges */
    uint64_t searched_bytes;
    uint32_t next_shard;
    uint32_t sized;
    uint64_t count_until_ns;
    struct kv_shard_size counted; /* all that was */
};

static void status_finish(struct status_call *status, int error)
{
    struct buf bytes = {0};
    if (error != 0) {
        msg_response_header_set(&status->response->header, error, NULL);
    }
    msg_status_response_encode(status->response, &bytes);
    rpc_call_outcome(status->call, error);
    rpc_call_reply(status->call, &bytes);
    buf_deinit(&bytes);
    msg_status_response_deinit(status->response);
    free(status->response);
    charge_release(&status->memory);
    free(status);
}

/* kv_hash_check_fn */
static int check_call(void *call)
{
    return service__check_call(call, 0);
}

static bool hash_job(void *context, bool stopping)
{
    struct status_call *status = context;
    struct raft_position position = {0};
    uint64_t hash = 0;
    int error = stopping ? ERR_SHUTDOWN : check_call(status->call);
    error = error != 0 ? error
                       : kv_machine_hash(status->service->options.machine, check_call, status->call,
                                         &hash, &position);
    if (error == 0) {
        status->response->state_hash = hash;
        status->response->state_hash_applied = position.index;
    }
    status_finish(status, error == ERR_CORRUPT ? store_failure_stop(error, "hash") : error);
    return true;
}

/* takes `status` */
static void run_on(struct worker *worker, worker_job_fn job, struct status_call *status)
{
    size_t bytes = sizeof(*status->response) + status->response->range_stats.size +
                   status->response->shard_count * sizeof(*status->response->shards);
    int error = charge_set(&status->memory, bytes)
                    ? worker_add_for(worker, status->memory.account, job, status)
                    : ERR_BUSY;
    if (error != 0) {
        status_finish(status, error);
    }
}

static uint32_t rows_counted_max(const struct msg_status_response *response)
{
    uint32_t part = ROWS_COUNTED_MAX / (response->shard_count > 0 ? response->shard_count : 1);
    return part > ROWS_COUNTED_MIN ? part : ROWS_COUNTED_MIN;
}

/* Large values make each look at a shard slow. Then its bytes are estimated, and its keys as if
 * they were like those that were counted. */
static int size_shard(struct status_call *status, const struct msg_shard_status *shard,
                      struct kv_shard_size *out)
{
    const struct kv_service_options *options = &status->service->options;
    struct kv_shard_size *counted = &status->counted;
    bool late = options->clock != NULL && clock_now_ns(options->clock) > status->count_until_ns;
    if (shard->shard >= status->response->cluster_shards) {
        status->searched_bytes += status->unflushed_bytes;
        late |= status->searched_bytes > UNFLUSHED_BYTES_SEARCHED_MAX &&
                (counted->bytes > 0 || shard->bytes == 0);
    }
    uint32_t rows_max = late ? 0 : rows_counted_max(status->response);
    int error = kv_machine_shard_size(options->machine, shard->shard, rows_max, out);
    bool is_partial = out->keys >= rows_max || out->bytes >= KV_SIZE_BYTES_COUNTED_MAX;
    if (is_partial && shard->bytes > out->bytes) { /* measure_ranges has included unflushed rows */
        out->keys = (uint64_t)((double)out->keys * (double)shard->bytes / (double)(out->bytes + 1));
        out->bytes = shard->bytes;
    }
    if (error == 0 && !late) {
        counted->keys += out->keys;
        counted->bytes += out->bytes;
    } else if (error == 0 && out->bytes > 0) {
        double keys = counted->bytes == 0
                          ? 0
                          : (double)out->bytes / (double)counted->bytes * (double)counted->keys;
        out->keys = keys < 1 ? 1 : (uint64_t)keys;
    }
    return error;
}

/* All but the hash, which takes as long as it takes. */
static void finish_sized(struct status_call *status)
{
    const struct kv_service_options *options = &status->service->options;
    if (status->request.with_hash) {
        run_on(options->hash_worker != NULL ? options->hash_worker : options->worker, hash_job,
               status);
    } else {
        status_finish(status, 0);
    }
}

static bool size_shards(void *context, bool stopping)
{
    struct status_call *status = context;
    struct msg_status_response *response = status->response;
    int error = stopping ? ERR_SHUTDOWN : service__check_call(status->call, 0);
    if (error != 0) {
        status_finish(status, error);
        return true;
    }
    while (status->next_shard < response->shard_count) {
        struct msg_shard_status *shard = &response->shards[status->next_shard];
        status->next_shard++;
        kv_fence_report(status->service->options.machine, response->config_number, shard);
        if (shard->state == SHARD_ABSENT || status->sized == SHARDS_SIZED_MAX) {
            continue;
        }
        struct kv_shard_size size;
        if (size_shard(status, shard, &size) == 0) {
            shard->keys = size.keys;
            shard->bytes = size.bytes;
        }
        status->sized++;
        return false;
    }
    finish_sized(status);
    return true;
}

/* takes `status` */
static void start_sizing(struct status_call *status)
{
    const struct kv_service_options *options = &status->service->options;
    if (status->request.without_sizes) {
        finish_sized(status);
        return;
    }
    if (options->clock != NULL) {
        status->count_until_ns = clock_now_ns(options->clock) + STATUS_SIZES_NS;
    }
    run_on(options->worker, size_shards, status);
}

static void measure_ranges(struct status_call *status, const struct kv_table *table)
{
    const struct kv_service_options *options = &status->service->options;
    const struct msg_status_request *request = &status->request;
    struct msg_status_response *response = status->response;
    struct kv_sizes *sizes = node_is_leader(options->node) || !request->without_sizes
                                 ? kv_sizes_open(options->machine)
                                 : NULL;
    bool defers_planner = request->split_bytes != 0 &&
                          kv_machine_promised_bytes(options->machine) > PREPARED_BYTES_MAX;
    for (uint32_t i = 0; i < response->shard_count; i++) {
        struct msg_shard_status *shard = &response->shards[i];
        shard->transferable &= !defers_planner;
        if (sizes != NULL && !request->without_sizes && shard->state == SHARD_SERVING &&
            shard_map_is_range(table->map, shard->shard)) {
            shard->bytes = kv_sizes_of_range(sizes, shard_map_keys(table->map, shard->shard));
        }
    }
    status->unflushed_bytes = sizes != NULL ? kv_sizes_unflushed(sizes) : 0;
    if (request->with_range_stats) {
        range_survey_run(&(struct range_survey){.table = table,
                                                .sampler = status->service->load,
                                                .sizes = sizes,
                                                .split_bytes = request->split_bytes,
                                                .seed = node_log_time(options->node)},
                         &response->range_stats);
    }
    kv_sizes_close(sizes);
}

static bool ranges_job(void *context, bool stopping)
{
    struct status_call *status = context;
    int error = stopping ? ERR_SHUTDOWN : check_call(status->call);
    if (error != 0) {
        status_finish(status, error);
        return true;
    }
    struct kv_table *table = kv_machine_table(status->service->options.machine);
    if (table->map != NULL) {
        measure_ranges(status, table);
    }
    kv_table_unref(table);
    start_sizing(status);
    return true;
}

static void fill_shards(const struct kv_table *table, uint64_t now_ms, bool with_ranges,
                        struct msg_status_response *response)
{
    response->config_number = table->config_number;
    response->former_controllers = table->is_recovering ? table->former_controllers : 0;
    response->cluster_shards = table->map != NULL ? table->map->hash_count : 0;
    uint32_t count = with_ranges ? table->shard_count : response->cluster_shards;
    response->shards = mem_calloc(count + 1, sizeof(*response->shards));
    for (uint32_t i = 0; i < count; i++) {
        const struct shard_record *record = &table->shards[i];
        if (record->state == SHARD_ABSENT) {
            continue;
        }
        bool by_job = record->number >= KV_JOB_NAMES; /* no config says anything of it */
        bool waits = record->state == SHARD_FROZEN && record->peer_group != 0;
        response->shards[response->shard_count] = (struct msg_shard_status){
            .shard = i,
            .state = shard_record_is_ahead(record) ? SHARD_ABSENT : record->state,
            .config_number = by_job ? 0 : record->number,
            .moved_bytes = record->bytes,
            .transferable = shard_record_is_transferable(record),
            .ttl_clock_ms = record->bounds != NULL && record->first_end_ms != 0
                                ? now_ms + record->clock_ahead_ms
                                : 0,
            .peer_group = record->peer_group,
            .waiting_ms = waits && now_ms > record->frozen_ms ? now_ms - record->frozen_ms : 0,
        };
        response->shard_count++;
    }
    response->shards =
        mem_realloc(response->shards, (response->shard_count + 1) * sizeof(*response->shards));
}

void kv_service_set_delay(struct kv_service *service, uint32_t shard, uint64_t number,
                          enum msg_delay delay, bool holds)
{
    if (service == NULL || shard >= SHARD_COUNT_MAX) {
        return;
    }
    pthread_mutex_lock(&service->mutex);
    if (holds && service->delays == NULL) {
        service->delays = mem_calloc(SHARD_COUNT_MAX, sizeof(*service->delays));
    }
    struct move_delays *told = service->delays != NULL ? &service->delays[shard] : NULL;
    if (told != NULL && told->number == number) {
        told->bits = holds ? told->bits | (uint32_t)delay : told->bits & ~(uint32_t)delay;
    } else if (told != NULL && holds) {
        *told = (struct move_delays){.number = number, .bits = (uint32_t)delay};
    }
    pthread_mutex_unlock(&service->mutex);
}

/* A shard that has arrived keeps the number of its move. */
static bool is_in_move(const struct shard_record *record, uint64_t number)
{
    return record->ahead_number == number ||
           (record->number == number && record->peer_group != 0 && record->state != SHARD_DROPPING);
}

static void fill_delays(struct kv_service *service, const struct kv_table *table,
                        struct msg_status_response *response)
{
    bool full = !node_stores_more(service->options.node);
    pthread_mutex_lock(&service->mutex);
    for (uint32_t i = 0; i < response->shard_count; i++) {
        struct msg_shard_status *shard = &response->shards[i];
        const struct shard_record *record = &table->shards[shard->shard];
        if (service->delays != NULL && is_in_move(record, service->delays[shard->shard].number)) {
            shard->delays = service->delays[shard->shard].bits;
        }
        if (record->is_suspect) {
            shard->delays |= MSG_DELAY_SUSPECT;
        }
        if (record->state == SHARD_PULLING && full) {
            shard->delays |= MSG_DELAY_FULL;
        }
        if (record->state == SHARD_PULLING && record->live && shard_record_has_all_keys(record)) {
            shard->delays |= MSG_DELAY_CHANGES;
        }
    }
    pthread_mutex_unlock(&service->mutex);
}

/* And goes on counting, for who asks again to see what has changed. */
static void fill_operations(const struct kv_service *service, const struct rpc_caller *caller,
                            struct msg_status_response *response)
{
    struct op_metrics *metrics = service->operations;
    if (metrics == NULL) {
        return;
    }
    response->operations.clock_ns = clock_now_ns(service->options.clock);
    op_metrics_want(metrics, response->operations.clock_ns + OP_METRICS_WANTED_NS);
    op_metrics_sum(metrics, &response->operations);
    bool with_keys = auth_reads_all(service->options.auth, caller);
    response->slow_call_count = slow_calls_look(service->slow_calls, response->operations.clock_ns,
                                                with_keys, response->slow_calls);
    if (with_keys) {
        response->hot_key_count = hot_keys_look(op_metrics_hot_keys(metrics),
                                                response->operations.clock_ns, response->hot_keys);
    }
    for (uint32_t i = 0; i < response->shard_count; i++) {
        response->shards[i].operations = op_metrics_of_shard(metrics, response->shards[i].shard);
    }
}

static void fill_scrub(const struct kv_table *table, struct msg_scrub_status *out)
{
    const struct scrub_state *state = &table->scrub;
    out->finished_unix_ms = state->finished_ms;
    for (uint32_t i = 0; i < table->shard_count && state->running; i++) {
        if (table->shards[i].state != SHARD_ABSENT) {
            out->shards_total++;
            out->shards_done += i < state->next_shard;
        }
    }
    out->difference_count = state->difference_count;
    service__fill_samples(table, out);
    for (uint32_t i = 0; i < state->difference_count; i++) {
        out->differences[i] = (struct msg_scrub_difference){
            .shard = state->differences[i].shard, .replica_id = state->differences[i].replica_id};
    }
}

static void handle_status(void *context, struct rpc_call *call, struct bytes request,
                          struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct msg_status_request message;
    int error = msg_status_request_decode(request, &message);
    struct status_call *status = mem_calloc(1, sizeof(*status));
    status->service = service;
    status->call = call;
    status->response = mem_calloc(1, sizeof(*status->response));
    if (error == 0) {
        error = service__check_cluster(service, message.cluster_id);
    }
    if (error != 0) {
        status_finish(status, error);
        return;
    }
    node_fill_status(service->options.node, status->response);
    service__fill_attention(service, status->response);
    if (service->options.auth != NULL) {
        status->response->roles_version = auth_roles_version(service->options.auth);
    }
    snprintf(status->response->version, sizeof(status->response->version), "%s",
             service->options.version);
    struct kv_table *table = kv_machine_table(service->options.machine);
    fill_shards(table, node_log_time(service->options.node), message.with_ranges, status->response);
    if (!message.with_ranges && !message.with_map) {
        status->response->config_number = hidden_ranges_config_number(table);
    }
    message.with_map =
        message.with_map && auth_sees_all_bounds(service->options.auth, rpc_call_caller(call));
    fill_delays(service, table, status->response);
    fill_scrub(table, &status->response->scrub);
    bool has_ranges = table->map != NULL && table->map->prefix_count > 0;
    if (message.with_map && table->map != NULL && table->map->version != SHARD_MAP_FIRST_VERSION) {
        status->response->map = shard_map_ref(table->map);
        kv_table_put_other_bounds(table, &status->response->other_bounds);
    }
    kv_table_unref(table);
    if (message.with_operations) {
        fill_operations(service, rpc_call_caller(call), status->response);
    }
    if (message.split_bytes != 0 && !auth_is_staff(service->options.auth, rpc_call_caller(call))) {
        message.split_bytes = 0;
    }
    status->request = message;
    status->memory = charge_for_memory(rpc_call_account(call));
    if (has_ranges &&
        (message.with_range_stats || (message.with_ranges && !message.without_sizes))) {
        run_on(service->options.worker, ranges_job, status);
    } else {
        start_sizing(status);
    }
}

int service__add_status(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_ADMIN_STATUS, handle_status, service);
}

/* ---- users and roles ---- */

static void encode_roles(void *bytes, const struct roles *roles)
{
    roles_encode(roles, bytes);
}

static void handle_known_roles(void *context, struct rpc_call *call, struct bytes request,
                               struct blob *owner)
{
    (void)owner;
    struct kv_service *service = context;
    struct msg_query_roles_request message;
    struct buf roles = {0};
    struct buf bytes = {0};
    int error = msg_query_roles_request_decode(request, &message);
    error = error != 0 ? error : service__check_cluster(service, message.header.cluster_id);
    bool is_too_old = error == 0 && !message.with_rotations;
    error = is_too_old ? ERR_UNSUPPORTED : error;
    if (error == 0 && service->options.auth != NULL) {
        auth_read_roles(service->options.auth, encode_roles, &roles);
    }
    struct msg_query_roles_response response = {.roles = buf_view(&roles)};
    msg_response_header_set(&response.header, error, is_too_old ? ROLES_READER_TOO_OLD : NULL);
    msg_query_roles_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
    buf_deinit(&roles);
}

int service__add_known_roles(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_ADMIN_KNOWN_ROLES, handle_known_roles, service);
}
