/* The calls that do not write the log, and the worker threads that accounts share for them. */
#include "shardctrler/handlers/handlers.h"

#include "base/assert.h"
#include "base/threads/worker.h"
#include "proto/ranges/range_info.h"
#include "server/auth/caller_view.h"
#include "shardctrler/history/truncator.h"
#include "shardctrler/quota_sums.h"
#include "shardctrler/watch.h"

#include "shardctrler/handlers/update_cache.h"
#include <stdio.h>
#include <stdlib.h>

int service_start_workers(struct service *service)
{
    int error = worker_create(&service->reader);
    error = error != 0 ? error : worker_create(&service->pusher);
    watch_hub_set_worker(service->hub, service->pusher);
    return error;
}

void service_stop_workers(struct service *service)
{
    watch_hub_set_worker(service->hub, NULL);
    worker_destroy(service->pusher);
    worker_destroy(service->reader);
}

/* `job` runs exactly once. If the account has too many waiting, that is at once, with `stopping`. */
static void run_read(struct service *service, struct rpc_call *call, worker_job_fn job,
                     void *context)
{
    if (service->reader == NULL ||
        worker_add_for(service->reader, rpc_call_account(call), job, context) != 0) {
        (void)job(context, service->reader != NULL);
    }
}

static int read_refusal(const struct rpc_call *call, bool stopping)
{
    return stopping || rpc_call_is_abandoned(call) ? ERR_BUSY : 0;
}

/* ---- query ----------------------------------------------------------------------------------- */

struct query_call {
    struct service *service;
    bool has_filter;
    struct roles_filter filter;
    struct rpc_call *call;
    uint64_t number;
    bool latest;
    bool may_skip;
    struct history_report report;
    bool with_moved;
    struct msg_known_config known;
};

/* Redacts `config` for the caller. */
static void reply_query(struct service *service, struct rpc_call *call, int error, const char *why,
                        struct config *config, const struct query_call *query)
{
    struct msg_query_response response = {
        .config = config,
        .roles_version = config_machine_roles_version(service->machine),
        .balances = config_machine_balances(service->machine),
        .has_nodes = config_machine_topology(service->machine, NULL) != 0};
    struct range_info ranges;
    struct buf update = {0};
    struct map_view view = {0};
    if (config != NULL && config->map->prefix_count > 0 && service->options.auth != NULL) {
        view = auth_caller_view(service->options.auth, rpc_call_caller(call));
        map_view_redact_config(&view, config);
    }
    if (config != NULL && query != NULL &&
        update_cache_encode(watch_hub_updates(service->hub), query->known, &view, config,
                            &update)) {
        response.config = NULL;
        response.update = buf_view(&update);
    }
    if (query != NULL && query->with_moved) {
        response.ranges = config_machine_ranges(service->machine, &ranges) ? &ranges : NULL;
        response.moved_count = config_machine_moved(service->machine, &response.moved);
    }
    handlers__fill_header(service, &response.header, error, why);
    watch_list_controllers(service->node, &response.header);
    struct buf bytes;
    buf_init(&bytes);
    msg_query_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
    buf_deinit(&update);
    map_view_deinit(&view);
    free(response.moved);
}

static void take_report(const struct query_call *query)
{
    struct service *service = query->service;
    struct auth *auth = service->options.auth;
    if (query->report.applied != 0 &&
        query->report.applied <= config_machine_latest_number(service->machine) &&
        (auth == NULL || auth_is_server(auth, rpc_call_caller(query->call)))) {
        truncator_report(service->truncator, &query->report);
    }
    truncator_poll(service->truncator, service->node);
}

/* takes `query` */
static void finish_query(struct query_call *query, int error)
{
    struct config *config = NULL;
    char why[TEXT_BYTES_MAX];
    if (error == 0) {
        take_report(query);
        if (query->may_skip) {
            query->number =
                config_machine_skip(query->service->machine, query->number, query->report.group_id);
        }
        error = query->latest ? config_machine_latest(query->service->machine, &config)
                              : config_machine_get(query->service->machine, query->number, &config);
    }
    if (error == ERR_NOT_FOUND) {
        truncator_explain(query->service->machine, query->number, why);
    }
    reply_query(query->service, query->call, error, error == ERR_NOT_FOUND ? why : NULL, config,
                query);
    if (config != NULL) {
        config_free(config);
    }
    free(query);
}

static bool query_job(void *context, bool stopping)
{
    struct query_call *query = context;
    finish_query(query, read_refusal(query->call, stopping));
    return true;
}

static void query_serve(void *context, int error)
{
    struct query_call *query = context;
    if (error != 0) {
        finish_query(query, error);
    } else {
        run_read(query->service, query->call, query_job, query);
    }
}

void handlers__handle_query(void *context, struct rpc_call *call, struct bytes request,
                            struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_query_request message;
    int error = request.size > READ_REQUEST_BYTES_MAX ? ERR_PROTOCOL
                                                      : msg_query_request_decode(request, &message);
    if (error == 0) {
        error = handlers__check_cluster(service, message.header.cluster_id);
    }
    if (error != 0) {
        reply_query(service, call, error, NULL, NULL, NULL);
        return;
    }
    struct query_call *query = mem_calloc(1, sizeof(*query));
    *query = (struct query_call){
        .service = service,
        .call = call,
        .number = message.number,
        .latest = message.latest,
        .known = message.known,
        .may_skip = message.may_skip,
        .report = {message.group_id, message.group_instance_id, message.applied},
        .with_moved = message.with_moved};
    error = node_read(service->node, query_serve, query);
    if (error != 0) {
        free(query);
        reply_query(service, call, error, NULL, NULL, NULL);
    }
}

/* Appends what the groups use of the quotas; returns how many are silent. */
static uint32_t tell_quotas(struct service *service, struct buf *out)
{
    struct config *config = NULL;
    uint32_t silent = 0;
    if (config_machine_latest(service->machine, &config) == 0) {
        silent = quota_sums_tell(service->quotas, config, clock_now_ns(clock_system()), out);
        config_free(config);
    }
    return silent;
}

/* `filter` is NULL for all rules. */
static void reply_roles(struct service *service, struct rpc_call *call,
                        const struct roles_filter *filter, int error, const char *why)
{
    struct msg_query_roles_response response = {0};
    struct buf roles = {0};
    struct buf uses = {0};
    struct buf bytes = {0};
    handlers__fill_header(service, &response.header, error, why);
    if (error == 0 && filter != NULL) {
        struct roles excerpt;
        config_machine_roles_excerpt(service->machine, filter, &excerpt);
        roles_encode(&excerpt, &roles);
        roles_deinit(&excerpt);
    } else if (error == 0) {
        config_machine_roles(service->machine, &roles);
        response.silent_groups = tell_quotas(service, &uses);
        response.quota_uses = buf_view(&uses);
    }
    response.roles = buf_view(&roles);
    msg_query_roles_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
    buf_deinit(&uses);
    buf_deinit(&roles);
}

static void roles_serve(void *context, int error)
{
    struct query_call *query = context;
    reply_roles(query->service, query->call, query->has_filter ? &query->filter : NULL, error,
                NULL);
    free(query);
}

void handlers__handle_query_roles(void *context, struct rpc_call *call, struct bytes request,
                                  struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_query_roles_request message;
    int error = msg_query_roles_request_decode(request, &message);
    if (error == 0) {
        error = handlers__check_cluster(service, message.header.cluster_id);
    }
    if (error == 0 && !message.with_rotations) {
        reply_roles(service, call, NULL, ERR_UNSUPPORTED, ROLES_READER_TOO_OLD);
        return;
    }
    if (error == 0) {
        struct query_call *query = mem_calloc(1, sizeof(*query));
        *query = (struct query_call){.service = service, .call = call};
        query->has_filter = roles_filter_of_request(&message, &query->filter);
        error = node_read(service->node, roles_serve, query);
        if (error == 0) {
            return;
        }
        free(query);
    }
    reply_roles(service, call, NULL, error, NULL);
}

/* A group's leader tells what it sees, and hears what all see together. */
void handlers__handle_share_quotas(void *context, struct rpc_call *call, struct bytes request,
                                   struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_share_quotas_request message;
    struct msg_share_quotas_response response = {0};
    struct config *config = NULL;
    struct buf uses = {0};
    struct buf bytes = {0};
    int error = msg_share_quotas_request_decode(request, &message);
    error = error != 0 ? error : handlers__check_cluster(service, message.header.cluster_id);
    if (error == 0 && !node_is_leader(service->node)) {
        error = ERR_NOT_LEADER;
    }
    error = error != 0 ? error : config_machine_latest(service->machine, &config);
    if (error == 0) {
        struct node_status status;
        node_status(service->node, &status);
        const struct quota_report report = {.term = status.raft.term,
                                            .group_id = message.group_id,
                                            .uses = message.quota_uses,
                                            .now_ns = clock_now_ns(clock_system())};
        error =
            quota_sums_exchange(service->quotas, config, report, &uses, &response.silent_groups);
        config_free(config);
    }
    handlers__fill_header(service, &response.header, error, NULL);
    response.quota_uses = buf_view(&uses);
    msg_share_quotas_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
    buf_deinit(&uses);
}

/* ---- plan ------------------------------------------------------------------------------------ */

struct plan_call {
    struct service *service;
    struct rpc_call *call;
    enum config_command kind;
    struct blob *request;
};

static void plan_serve(void *context, int error)
{
    struct plan_call *plan = context;
    struct config *config = NULL;
    char why[TEXT_BYTES_MAX] = "";
    if (error == 0) {
        error = config_machine_plan(plan->service->machine, plan->kind, blob_view(plan->request),
                                    &config, why, sizeof(why));
    }
    reply_query(plan->service, plan->call, error, why[0] != '\0' ? why : NULL, config, NULL);
    config_free(config);
    blob_unref(plan->request);
    free(plan);
}

static enum config_command command_of(enum msg_change change)
{
    switch (change) {
    case MSG_CHANGE_JOIN:
        return CONFIG_COMMAND_JOIN;
    case MSG_CHANGE_LEAVE:
        return CONFIG_COMMAND_LEAVE;
    case MSG_CHANGE_MOVE:
        return CONFIG_COMMAND_MOVE;
    }
    UNREACHABLE();
}

void handlers__handle_plan(void *context, struct rpc_call *call, struct bytes request,
                           struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_plan_request message;
    int error = msg_plan_request_decode(request, &message);
    if (error == 0) {
        error = handlers__check_cluster(service, message.header.cluster_id);
    }
    if (error != 0) {
        reply_query(service, call, error, NULL, NULL, NULL);
        return;
    }
    struct plan_call *plan = mem_calloc(1, sizeof(*plan));
    *plan = (struct plan_call){
        .service = service,
        .call = call,
        .kind = command_of(message.change),
        .request = blob_copy(message.request),
    };
    error = node_read(service->node, plan_serve, plan);
    if (error != 0) {
        blob_unref(plan->request);
        free(plan);
        reply_query(service, call, error, NULL, NULL, NULL);
    }
}

/* ---- status ---------------------------------------------------------------------------------- */

/* Hashing locks and encodes the whole state, so it is done at most once per log entry. */
static int fill_hash(struct service *service, struct msg_status_response *response)
{
    const struct state_machine sm = config_machine_interface(service->machine);
    int error = 0;
    if (service->hashed.index == 0 || service->hashed.index != sm.ops->applied(sm.sm).index) {
        error = sm.ops->hash(sm.sm, &service->hash, &service->hashed);
    }
    response->state_hash = service->hash;
    response->state_hash_applied = service->hashed.index;
    return error;
}

static void reply_status(struct service *service, struct rpc_call *call, int error, bool with_hash)
{
    struct msg_status_response *response = mem_calloc(1, sizeof(*response));
    if (error == 0) {
        node_fill_status(service->node, response);
        response->unix_time_ns = clock_wall_ns(clock_system());
        response->config_number = config_machine_latest_number(service->machine);
        if (service->options.auth != NULL) {
            response->roles_version = auth_roles_version(service->options.auth);
        }
        snprintf(response->version, sizeof(response->version), "%s", SHARDKV_VERSION);
        error = with_hash ? fill_hash(service, response) : 0;
    }
    msg_response_header_set(&response->header, error, NULL);
    struct buf bytes;
    buf_init(&bytes);
    msg_status_response_encode(response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
    free(response);
}

static bool hash_job(void *context, bool stopping)
{
    struct query_call *query = context;
    reply_status(query->service, query->call, read_refusal(query->call, stopping), true);
    free(query);
    return true;
}

void handlers__handle_status(void *context, struct rpc_call *call, struct bytes request,
                             struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_status_request message;
    int error = request.size > READ_REQUEST_BYTES_MAX
                    ? ERR_PROTOCOL
                    : msg_status_request_decode(request, &message);
    error = error != 0 ? error : handlers__check_cluster(service, message.cluster_id);
    if (error == 0 && message.with_hash) {
        const struct query_call query = {.service = service, .call = call};
        run_read(service, call, hash_job, mem_dup(&query, sizeof(query)));
    } else {
        reply_status(service, call, error, false);
    }
}
