/* The service's frame: routes and headers of answers. See service.h. */
#include "shardkv/service/service_internal.h"

#include "server/auth/auth.h"
#include "base/assert.h"
#include "base/mutant.h"
#include "proto/methods.h"
#include "shardkv/service/watch/key_watch.h"
#include "shardkv/service/metrics/shard_metrics.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* key_watch_options.fill_header: a watch goes on elsewhere at once, so it is told who has the shard by now. */
static void fill_watch_header(void *context, uint32_t shard, int error, const char *text,
                              struct msg_response_header *header)
{
    struct kv_service *service = context;
    service__fill_header(service, shard, error, text, header);
    if (error == ERR_SHARD_MOVING || error == ERR_WRONG_GROUP) {
        struct kv_table *table = kv_machine_table(service->options.machine);
        (void)service__fill_source(service, table, shard, &header->route);
        kv_table_unref(table);
    }
}

static struct key_watch *create_watch(struct kv_service *service)
{
    const struct kv_service_options *options = &service->options;
    return key_watch_create(&(struct key_watch_options){
        .cluster_id = options->cluster_id,
        .node = options->node,
        .machine = options->machine,
        .worker = options->watch_worker != NULL ? options->watch_worker : options->worker,
        .clock = options->clock,
        .auth = options->auth,
        .watches_max = options->watches_max,
        .fill_header = fill_watch_header,
        .context = service,
    });
}

int service__add_watch(struct kv_service *service, struct rpc_server *server)
{
    const struct rpc_stream_events events = key_watch_events();
    return rpc_server_add_stream(server, METHOD_KV_WATCH, &events, service->watch);
}

struct kv_service *kv_service_create(const struct kv_service_options *options)
{
    struct kv_service *service = mem_calloc(1, sizeof(*service));
    service->options = *options;
    service->guard = options->auth != NULL ? auth_guard(options->auth) : NULL;
    if (options->auth != NULL && options->clock != NULL) {
        service->quotas = quota_gate_create(options->auth);
        quota_gate_measure_in(service->quotas, options->machine);
    }
    service->disks = disk_gate_create(options->machine);
    if (options->clock != NULL) {
        service->operations = op_metrics_create();
        service->shards =
            shard_metrics_create(options->machine, service->operations, options->clock);
        service->slow_calls = slow_calls_create();
        op_metrics_want(service->operations, options->counts_always ? UINT64_MAX : 0);
    }
    pthread_mutex_init(&service->mutex, NULL);
    service->watch = create_watch(service);
    service->scan_hints = kv_scan_hints_create();
    service->brakes = brakes_create();
    service->load = load_sampler_create(options->clock != NULL ? options->clock : clock_system());
    service->deferral = deferral_create(options->node, options->rpc, options->clock);
    service->admission =
        admission_create(options->node, options->machine, service->deferral,
                         options->write_worker != NULL ? options->write_worker : options->worker, options->rpc);
    return service;
}

int kv_service_add_methods(struct kv_service *service, struct rpc_server *server)
{
    int error = service__add_operations(service, server);
#define ADD(NAME, word, path, by, needs, whom)                                                     \
    error = error != 0 ? error : service__add_##word(service, server);
    METHODS_REPLICA(ADD)
    METHODS_STATUS(ADD)
#undef ADD
    return error;
}

void kv_service_learn_config(struct kv_service *service, const struct config *config)
{
    struct config_share *share = config_share_create(config_clone(config));
    pthread_mutex_lock(&service->mutex);
    bool newer =
        service->newest == NULL || config_share_get(service->newest)->number < config->number;
    if (newer) {
        struct config_share *old = service->newest;
        service->newest = share;
        share = old;
    }
    pthread_mutex_unlock(&service->mutex);
    config_share_unref(share);
}

void kv_service_set_attention(struct kv_service *service, const char *text)
{
    pthread_mutex_lock(&service->mutex);
    snprintf(service->attention, sizeof(service->attention), "%s", text);
    pthread_mutex_unlock(&service->mutex);
}

void service__fill_attention(struct kv_service *service, struct msg_status_response *response)
{
    pthread_mutex_lock(&service->mutex);
    if (response->attention[0] == '\0') {
        snprintf(response->attention, sizeof(response->attention), "%s", service->attention);
    }
    pthread_mutex_unlock(&service->mutex);
}

void kv_service_brake(struct kv_service *service, uint32_t shard, uint64_t fetched_bytes)
{
    if (service != NULL) {
        brakes_pull(service->brakes, (struct shard_bytes){shard, fetched_bytes},
                    node_log_time(service->options.node));
    }
}

void kv_service_release(struct kv_service *service, uint32_t shard)
{
    if (service != NULL) {
        brakes_release(service->brakes, shard);
    }
}

bool kv_service_is_strained(struct kv_service *service, uint64_t now_ns)
{
    if (service == NULL) {
        return false;
    }
    pthread_mutex_lock(&service->mutex);
    bool strained = strain_look(&service->strain, node_waits(service->options.node), now_ns);
    pthread_mutex_unlock(&service->mutex);
    return strained;
}

uint64_t kv_service_write_rate(struct kv_service *service, uint64_t now_ns)
{
    if (service == NULL) {
        return 0;
    }
    pthread_mutex_lock(&service->mutex);
    uint64_t rate = write_rate_update(&service->write_rate,
                                      kv_machine_written_bytes(service->options.machine), now_ns);
    pthread_mutex_unlock(&service->mutex);
    return rate;
}

bool service__is_slowed(struct kv_service *service, uint64_t now_ns)
{
    pthread_mutex_lock(&service->mutex);
    (void)strain_look(&service->strain, node_waits(service->options.node), now_ns);
    bool slowed = service->strain.slowed;
    pthread_mutex_unlock(&service->mutex);
    return slowed;
}

void kv_service_keys_changed(struct kv_service *service)
{
    if (service != NULL) {
        key_watch_keys_changed(service->watch);
    }
}

void kv_service_role_changed(struct kv_service *service)
{
    if (service != NULL && service->quotas != NULL) {
        quota_gate_reset(service->quotas);
    }
    if (service != NULL) {
        key_watch_wake(service->watch);
    }
}

void kv_service_stop(struct kv_service *service)
{
    if (service != NULL) {
        admission_stop(service->admission);
    }
}

void kv_service_destroy(struct kv_service *service)
{
    if (service == NULL) {
        return;
    }
    admission_stop(service->admission);
    deferral_destroy(service->deferral);
    admission_destroy(service->admission);
    pause_allowance_deinit(&service->pauses);
    key_watch_destroy(service->watch);
    kv_scan_hints_destroy(service->scan_hints);
    brakes_destroy(service->brakes);
    quota_gate_destroy(service->quotas);
    disk_gate_destroy(service->disks);
    shard_metrics_destroy(service->shards);
    op_metrics_destroy(service->operations);
    slow_calls_destroy(service->slow_calls);
    load_sampler_destroy(service->load);
    config_share_unref(service->newest);
    pthread_mutex_destroy(&service->mutex);
    free(service->delays);
    free(service);
}

void kv_service_tell_metrics(struct kv_service *service, struct buf *out)
{
    op_metrics_text(service->operations, out);
    shard_metrics_text(service->shards, out);
}

uint64_t service__begun_ns(const struct kv_service *service)
{
    struct op_metrics *metrics = service->operations;
    return metrics == NULL ? 0 : op_metrics_begin(metrics, service->options.clock);
}

uint64_t service__took_ns(const struct kv_service *service, uint64_t begun_ns)
{
    return clock_now_ns(service->options.clock) - begun_ns;
}

static const char *word_of(enum op_kind kind)
{
    static const char *const words[OP_KINDS_END] = {
#define WORD(NAME, number, word, Method, access, arguments, level, others, help, more)             \
    [OP_##NAME] = #word,
        OPERATIONS_KNOWN(WORD)
#undef WORD
    };
    return words[kind];
}

void service__note_slow(const struct kv_service *service, struct bytes block, uint64_t took_ns)
{
    uint64_t slow_ns = service->options.slow_ns;
    bool entry_was_slow = node_slow_text() != NULL;
    if (slow_ns == 0 || service->slow_calls == NULL || (!entry_was_slow && took_ns < slow_ns)) {
        return;
    }
    struct block_reader reader;
    struct op op;
    if (block_open(block, &reader) != 0 || block_next(&reader, &op) != 0) {
        return;
    }
    struct kv_table *table = kv_machine_table(service->options.machine);
    struct msg_slow_call call = {.took_ms = took_ns / NS_PER_MS,
                                 .operation_count = reader.header.count,
                                 .shard = op_shard(&op, table->map),
                                 .has_parts = entry_was_slow};
    kv_table_unref(table);
    if (entry_was_slow) {
        uint64_t entry_ms = node_slow_parts(&call.parts);
        call.took_ms = entry_ms > call.took_ms ? entry_ms : call.took_ms;
    }
    (void)snprintf(call.operation, sizeof(call.operation), "%s", word_of(op.kind));
    if (op.key.size <= sizeof(call.key)) {
        call.key_size = (uint16_t)op.key.size;
        memcpy(call.key, op.key.data, op.key.size);
    }
    slow_calls_add(service->slow_calls, &call, clock_now_ns(service->options.clock));
}

int service__check_level(const struct kv_service *service, uint32_t level)
{
    return level == 0 || node_members_level(service->options.node) >= level ? 0 : ERR_UNSUPPORTED;
}

int service__check_call(struct rpc_call *call, size_t reply_bytes)
{
    if (rpc_call_is_abandoned(call)) {
        return ERR_TIMEOUT;
    }
    uint64_t available = budget_available(budget_client_memory(), rpc_call_account(call));
    return available >= reply_bytes ? 0 : ERR_BUSY;
}

int service__view_error(const struct kv_service *service, int error)
{
    return error == ERR_NOT_FOUND && !node_is_leader(service->options.node) ? ERR_NOT_LEADER
                                                                            : error;
}

/* ---- time ---- */

struct time_passing {
    service_again_fn again;
    void *context;
};

bool service__is_over(const struct kv_service *service, uint64_t until_ms)
{
    return until_ms != UINT64_MAX && until_ms <= node_log_time(service->options.node) &&
           !MUTANT(get_returns_expired_key);
}

static void time_passed(void *context, int error, struct raft_position position,
                        struct bytes result)
{
    (void)position;
    (void)result;
    struct time_passing *passing = context;
    /* Whoever asked wanted to read: nothing of his is in the log. */
    passing->again(passing->context, error == ERR_LEADER_LOST ? ERR_NOT_LEADER : error);
    free(passing);
}

int service__propose(struct kv_service *service, const struct kv_command *command,
                     node_done_fn done, void *context)
{
    struct buf payload = {0};
    kv_command_encode(command, &payload);
    struct blob *blob = blob_take_buf(&payload);
    int error = node_propose(service->options.node, blob_view(blob), blob, done, context);
    blob_unref(blob);
    return error;
}

void service__let_time_pass(struct kv_service *service, service_again_fn again, void *context)
{
    struct time_passing *passing = mem_alloc(sizeof(*passing));
    *passing = (struct time_passing){.again = again, .context = context};
    int error = service__propose(service, &(struct kv_command){.kind = KV_COMMAND_TIME},
                                 time_passed, passing);
    if (error != 0) {
        free(passing);
        again(context, error);
    }
}

int service__check_cluster(const struct kv_service *service, uint64_t cluster_id)
{
    return cluster_id == 0 || cluster_id == service->options.cluster_id ? 0 : ERR_WRONG_CLUSTER;
}

/* From other controllers that do not list this group. Its routes would lead clients into another
 * cluster. */
static bool is_foreign(const struct kv_service *service, const struct kv_table *table,
                       const struct config *config)
{
    uint64_t own = table->config != NULL ? config_share_get(table->config)->foundation : 0;
    if (own == 0 || config->foundation == 0 || config->foundation == own) {
        return false;
    }
    const struct config_group *listed = config_find_group(config, table->group_id);
    return listed == NULL || node_check_instance(service->options.node, listed->foundation) != 0;
}

struct config_share *service__newest_config(struct kv_service *service,
                                            const struct kv_table *table)
{
    pthread_mutex_lock(&service->mutex);
    struct config_share *share = config_share_ref(service->newest);
    pthread_mutex_unlock(&service->mutex);
    if (share == NULL || config_share_get(share)->number < table->config_number ||
        is_foreign(service, table, config_share_get(share))) {
        config_share_unref(share);
        share = config_share_ref(table->config);
    }
    return share;
}

void service__fill_route(struct kv_service *service, const struct kv_table *table, uint32_t shard,
                         bool with_leader, struct msg_route *route)
{
    *route = (struct msg_route){.shard = shard};
    struct config_share *share = service__newest_config(service, table);
    if (share != NULL) {
        const struct config *config = config_share_get(share);
        if (shard < config->shard_count) {
            msg_route_from_config(route, config, shard);
        }
        config_share_unref(share);
    }
    if (with_leader) {
        struct node_status status;
        node_status(service->options.node, &status);
        snprintf(route->leader_address, sizeof(route->leader_address), "%s", status.leader_address);
    }
}

/* 0: nobody whom `newest` does not name. */
static uint64_t server_before(const struct kv_table *table, uint32_t shard,
                              const struct config *newest)
{
    const struct shard_record *record = &table->shards[shard];
    if (shard_record_source_may_serve(record)) {
        return record->peer_group;
    }
    const struct config *config = config_share_get(table->config);
    bool here = (record->state == SHARD_PULLING && !shard_record_is_ahead(record)) ||
                record->state == SHARD_SERVING;
    if (here || config->number == newest->number || config->owners[shard] == table->group_id ||
        shard >= newest->shard_count || config->owners[shard] == newest->owners[shard]) {
        return 0;
    }
    return config->owners[shard]; /* it has the shard until we get to the newest, or longer */
}

bool service__fill_source(struct kv_service *service, const struct kv_table *table, uint32_t shard,
                          struct msg_route *route)
{
    if (shard >= table->shard_count || table->config == NULL) {
        return false;
    }
    struct config_share *share = service__newest_config(service, table);
    const struct config *newest = config_share_get(share);
    uint64_t server = server_before(table, shard, newest);
    if (server != 0) {
        *route = (struct msg_route){.shard = shard};
        msg_route_to_group(route, newest, server);
        if (route->address_count == 0) { /* it has left since */
            msg_route_to_group(route, config_share_get(table->config), server);
        }
    }
    config_share_unref(share);
    return server != 0;
}

void service__fill_header(struct kv_service *service, uint32_t shard, int error, const char *text,
                          struct msg_response_header *header)
{
    if (error == 0) {
        return;
    }
    msg_response_header_set(header, error, text);
    bool with_leader = error == ERR_NOT_LEADER || error == ERR_LEADER_LOST;
    if (with_leader || error == ERR_WRONG_GROUP || error == ERR_SHARD_MOVING) {
        struct kv_table *table = kv_machine_table(service->options.machine);
        header->has_route = true;
        service__fill_route(service, table, shard, with_leader, &header->route);
        kv_table_unref(table);
    }
}

bool service__split_result(struct bytes result, uint8_t *flags, struct bytes *results)
{
    if (result.size < 2) {
        return false;
    }
    *flags = result.data[0];
    *results = bytes_of(result.data + 1, result.size - 1);
    return true;
}

void service__admin_reply(struct rpc_call *call, int error, const char *text)
{
    struct buf bytes = {0};
    struct msg_admin_response response = {0};
    if (error != 0) {
        msg_response_header_set(&response.header, error, text);
    }
    msg_admin_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
}
