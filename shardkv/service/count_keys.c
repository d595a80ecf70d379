/* Kv.CountRedisKeys (docs/internals/redis-gateway.md). A call goes from an RPC thread through
 * ReadIndex to a worker. */
#include "shardkv/service/service_internal.h"

#include "base/codec.h"
#include "base/rng.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "server/auth/auth.h"
#include "shardkv/machine/count/kv_count.h"
#include "shardkv/store/store_failure.h"

#include <stdlib.h>

enum {
    BUILD_MS_MAX = 200, /* the client then gets a partial result, and asks again */
    COUNT_BYTES = 48 * 1024,
    BYTES_PER_EXCLUDED_BYTE = 12,
};

struct count_call {
    struct kv_service *service;
    struct rpc_call *call;            /* NULL after the reply */
    struct msg_count_request request; /* points into `owner` */
    struct blob *owner;
    struct charge memory;
    struct kv_count *count;
    uint64_t reply_ms; /* log time */
    struct kv_count_progress progress;
};

static void add_counts(struct msg_count_response *response, const struct key_counts *counts)
{
    response->readable = counts->readable;
    for (uint32_t db = 0; db < KEY_DATABASES; db++) {
        const struct key_count *count = &counts->databases[db];
        if ((counts->known >> db & 1) != 0) {
            response->counts[response->count_count++] =
                (struct msg_key_count){.database = db,
                                       .keys = count->keys,
                                       .expiring = count->expiring,
                                       .overdue = count->overdue,
                                       .ttl_sum_ms = count->ttl_sum_ms,
                                       .position = count->position,
                                       .approximate = count->is_approximate};
        }
    }
}

static void send_reply(struct count_call *call, int error, const char *text)
{
    struct kv_service *service = call->service;
    struct msg_count_response response = {0};
    if (error == 0) {
        add_counts(&response, &call->progress.counts);
        response.shards = call->progress.shards;
        response.started_ms = call->progress.started_ms;
        response.is_building = call->progress.is_building;
    }
    service__fill_header(service, call->request.shard, error, text, &response.header);
    if (error == ERR_SHARD_MOVING || error == ERR_WRONG_GROUP) {
        struct kv_table *table = kv_machine_table(service->options.machine);
        (void)service__fill_source(service, table, call->request.shard, &response.header.route);
        kv_table_unref(table);
    }
    struct buf reply = {0};
    msg_count_response_encode(&response, &reply);
    rpc_call_outcome(call->call, error);
    rpc_call_reply(call->call, &reply);
    buf_deinit(&reply);
    call->call = NULL;
}

/* takes `call` */
static void finish(struct count_call *call, int error, const char *text)
{
    if (call->call != NULL) {
        send_reply(call, error, text);
    }
    kv_count_destroy(call->count);
    charge_release(&call->memory);
    blob_unref(call->owner);
    free(call);
}

/* INFO asks for all databases, so a missing permission is not logged as a denial. */
static uint32_t readable_databases(const struct count_call *call)
{
    uint32_t readable = 0;
    struct buf prefix = {0};
    for (uint32_t db = 0; db < KEY_DATABASES; db++) {
        buf_clear(&prefix);
        buf_append_bytes(&prefix, call->request.query.prefix);
        redis_key_convention.counting->append_database(&prefix, db);
        if ((call->request.query.databases >> db & 1) != 0 &&
            auth_reads_prefix(call->service->options.auth, rpc_call_caller(call->call),
                              buf_view(&prefix))) {
            readable |= 1U << db;
        }
    }
    buf_deinit(&prefix);
    return readable;
}

static int begin(struct count_call *call)
{
    struct kv_service *service = call->service;
    struct kv_table *table = kv_machine_table(service->options.machine);
    bool exists = table->shard_count == 0 || call->request.shard < table->shard_count;
    int error = exists ? kv_table_serves(table, call->request.shard) : ERR_SHARD_RANGE;
    kv_table_unref(table);
    if (error != 0) {
        return error;
    }
    if (!charge_set(&call->memory,
                    COUNT_BYTES + BYTES_PER_EXCLUDED_BYTE * call->request.query.excluded.size)) {
        return ERR_BUSY;
    }
    const struct clock *clock = service->options.clock;
    const struct kv_count_options options = {
        .counting = redis_key_convention.counting,
        .query = call->request.query,
        .shards = call->request.shards,
        .map_version = call->request.header.map_version,
        .started_ms = call->request.started_ms,
        .readable = readable_databases(call),
        .account = rpc_call_account(call->call),
        .random = rng_seed_from_system(),
        .log_time_ms = node_log_time(service->options.node),
        .unix_ms = clock != NULL ? clock_wall_ns(clock) / NS_PER_MS : 0,
        .index_bytes_max = budget_limit(budget_client_memory()) / 2,
    };
    call->count = kv_count_create(service->options.machine, &options);
    call->reply_ms = options.log_time_ms + BUILD_MS_MAX;
    return 0;
}

/* After the reply. True: it has freed the call. */
static bool refresh_slice(struct count_call *call, bool stopping)
{
    bool is_done = false;
    if (stopping || store_failure_stop(kv_count_refresh(call->count, &is_done), "count") != 0 ||
        is_done) {
        finish(call, 0, NULL);
        return true;
    }
    return false;
}

/* worker_job_fn */
static bool count_slice(void *context, bool stopping)
{
    struct count_call *call = context;
    if (call->call == NULL) {
        return refresh_slice(call, stopping);
    }
    int error = stopping ? ERR_SHUTDOWN : service__check_call(call->call, 0);
    bool is_first = call->count == NULL; /* that step builds nothing yet */
    if (error == 0 && is_first) {
        error = begin(call);
    }
    if (error == 0) {
        error = store_failure_stop(kv_count_step(call->count, &call->progress), "count");
    }
    if (error == 0 && call->progress.is_building &&
        (is_first || node_log_time(call->service->options.node) < call->reply_ms)) {
        return false;
    }
    send_reply(call, error, NULL);
    return refresh_slice(call, error != 0);
}

/* Apply thread. */
static void serve(void *context, int error)
{
    struct count_call *call = context;
    if (error == 0) {
        error = worker_add_for(call->service->options.worker, rpc_call_account(call->call),
                               count_slice, call);
    }
    if (error != 0) {
        finish(call, error, NULL);
    }
}

/* NULL: the request is valid. */
static const char *find_fault(const struct msg_count_request *request)
{
    const struct key_count_query *query = &request->query;
    if (query->prefix.size == 0 || memchr(query->prefix.data, 0, query->prefix.size) != NULL) {
        return "'prefix' must not be empty or contain a zero byte";
    }
    if (query->databases >> KEY_DATABASES != 0) {
        return "'databases' may select only the databases 0 to 15";
    }
    if (query->unix_ms > INT64_MAX) {
        return "'unix_ms' must be below 2^63";
    }
    if (!msg_scan_has_shard(request->shards, request->shard)) {
        return "the bitmap 'shards' must include 'shard'";
    }
    struct reader reader = reader_of(query->excluded);
    while (!reader.failed && reader_left(&reader) > 0) {
        (void)get_sized(&reader, KEY_BYTES_MAX);
    }
    return reader.failed ? "'excluded' must contain keys, each after its size as a varint" : NULL;
}

static void handle_count(void *context, struct rpc_call *rpc_call, struct bytes request,
                         struct blob *owner)
{
    struct kv_service *service = context;
    struct count_call *call = mem_calloc(1, sizeof(*call));
    call->service = service;
    call->call = rpc_call;
    call->owner = blob_ref(owner);
    call->memory = charge_for_memory(rpc_call_account(rpc_call));
    int error = msg_count_request_decode(request, &call->request);
    error = error != 0 ? error : service__check_cluster(service, call->request.header.cluster_id);
    if (error == 0 && !node_is_leader(service->options.node)) {
        error = ERR_NOT_LEADER;
    }
    const char *fault = error == 0 ? find_fault(&call->request) : NULL;
    if (error == 0) {
        error = fault != NULL ? ERR_INVALID : node_read(service->options.node, serve, call);
    }
    if (error != 0) {
        finish(call, error, fault);
    }
}

int service__add_count_keys(struct kv_service *service, struct rpc_server *server)
{
    return rpc_server_add_unary(server, METHOD_KV_COUNT_KEYS, handle_count, service);
}
