/* The node's own port. Replicas and controllers move, but this address stays, so clients list it:
 *
 *   Controller.*   NOT_LEADER, with the addresses of the leader and of all controllers
 *   Admin.Status   the cluster's identity, with the role "node"
 *   KeyValue.*     forwarded, as by any server (server/api/api.h)
 *   Node.*         enrollment.c and diagnostics.h
 *   health         SERVING while it can forward
 *   reflection     as by a controller
 *
 * Handlers run on RPC threads. */
#include "node/agent_internal.h"

#include "base/interpose/server_accept.h"
#include "base/threads/worker.h"
#include "node/diagnostics.h"
#include "node/fitness/reachability.h"
#include "node/recovery/recovery.h"
#include "proto/instance_id.h"
#include "proto/methods.h"
#include "proto/roles/wire.h"
#include "proto/shard_hash.h"
#include "server/api/api.h"
#include "server/auth/connection/slot.h"
#include "server/monitor/health.h"
#include "server/monitor/reflection.h"

#define STOP_GRACE_NS (2 * NS_PER_S)

struct frontend {
    struct agent *agent;
    struct rpc_server *server;
    struct auth *auth;
    struct rpc_guard guard;
    struct api *api;
    struct health *health;
    struct diagnostics *diagnostics;
    _Atomic bool has_config;
    struct worker *worker; /* stores the rules, which RPC threads must not wait for */
    bool is_watching;
    pthread_mutex_t mutex; /* guards the next two */
    struct buf roles;      /* that have arrived */
    struct config *config; /* likewise */
};

/* ---- redirects ---- */

static void fill_redirect(struct agent *agent, struct msg_response_header *header)
{
    struct msg_route *route = &header->route;
    pthread_mutex_lock(&agent->mutex);
    const json_t *controllers = json_object_get(agent->contact, "controllers");
    if (agent->contact == NULL || agent->is_refused) {
        msg_response_header_set(header, ERR_SHUTDOWN, agent->problem);
    } else {
        msg_response_header_set(header, ERR_NOT_LEADER, NULL);
        header->has_route = true;
    }
    for (size_t i = 0; i < json_array_size(controllers) && i < GROUP_REPLICAS_MAX; i++) {
        const json_t *controller = json_array_get(controllers, i);
        const char *address = json_text(controller, "address");
        (void)snprintf(route->addresses[route->address_count++], ADDRESS_BYTES_MAX, "%s", address);
        if (json_flag(controller, "leader")) {
            (void)snprintf(route->leader_address, sizeof(route->leader_address), "%s", address);
        }
    }
    pthread_mutex_unlock(&agent->mutex);
}

/* Every response of the controllers has its header in the same field. */
static void encode_redirect(struct agent *agent, struct buf *out)
{
    struct msg_admin_response response = {0};
    fill_redirect(agent, &response.header);
    msg_admin_response_encode(&response, out);
}

static void handle_redirect(void *context, struct rpc_call *call, struct bytes request,
                            struct blob *owner)
{
    (void)request;
    (void)owner;
    struct buf reply = {0};
    encode_redirect(context, &reply);
    rpc_call_reply(call, &reply);
}

static bool watch_message(void *context, struct rpc_stream *stream, struct bytes message,
                          struct blob *owner)
{
    (void)message;
    (void)owner;
    struct buf reply = {0};
    encode_redirect(context, &reply);
    (void)!rpc_stream_send(stream, &reply); /* the stream ends either way */
    rpc_stream_finish(stream);
    buf_deinit(&reply);
    return true;
}

static void watch_closed(void *context, struct rpc_stream *stream, int error, const char *text)
{
    (void)context;
    (void)stream;
    (void)error;
    (void)text;
}

/* ---- status ---- */

/* A client confirms its cluster by the share of its addresses that a status lists. */
static void list_known_nodes(const struct agent *agent, char peers[TEXT_BYTES_MAX])
{
    const json_t *neighbors = json_object_get(agent->contact, "neighbors");
    uint32_t join_count = agent->settings.join_count;
    size_t used = 0;
    for (size_t i = 0; i < join_count + json_array_size(neighbors); i++) {
        const char *address = i < join_count
                                  ? agent->settings.join[i]
                                  : json_string_value(json_array_get(neighbors, i - join_count));
        if (address != NULL && strlen(address) + 1 < TEXT_BYTES_MAX - used) {
            used += (size_t)snprintf(peers + used, TEXT_BYTES_MAX - used, "%s%s",
                                     used > 0 ? "," : "", address);
        }
    }
}

static void fill_status(struct agent *agent, struct msg_status_response *out)
{
    const json_t *controllers = json_object_get(agent->contact, "controllers");
    (void)snprintf(out->role, sizeof(out->role), "node");
    (void)snprintf(out->version, sizeof(out->version), "%s", SHARDKV_VERSION);
    (void)snprintf(out->attention, sizeof(out->attention), "%s", agent->problem);
    if (agent->contact == NULL) {
        return;
    }
    out->cluster_id = cluster_id_of_name(json_text(agent->contact, "cluster"));
    out->foundation = (uint64_t)json_integer_value(json_object_get(agent->contact, "instance_id"));
    for (size_t i = 0; i < json_array_size(controllers) && i < GROUP_REPLICAS_MAX; i++) {
        struct msg_member *member = &out->members[out->member_count++];
        member->id = json_uint(json_array_get(controllers, i), "id");
        (void)snprintf(member->address, sizeof(member->address), "%s",
                       json_text(json_array_get(controllers, i), "address"));
    }
    list_known_nodes(agent, out->peers);
}

static void handle_status(void *context, struct rpc_call *call, struct bytes request,
                          struct blob *owner)
{
    (void)owner;
    struct agent *agent = context;
    struct msg_status_request message = {0};
    struct msg_status_response *response = mem_calloc(1, sizeof(*response));
    struct buf reply = {0};
    int error = msg_status_request_decode(request, &message);
    pthread_mutex_lock(&agent->mutex);
    fill_status(agent, response);
    pthread_mutex_unlock(&agent->mutex);
    if (error == 0 && message.cluster_id != 0 && response->cluster_id != 0 &&
        message.cluster_id != response->cluster_id) {
        error = ERR_WRONG_CLUSTER;
    }
    if (error != 0) {
        *response = (struct msg_status_response){0};
    }
    msg_response_header_set(&response->header, error, NULL);
    msg_status_response_encode(response, &reply);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &reply);
    free(response);
}

/* health_serves_fn. The groups serve without the controllers, so losing contact with those must not
 * make a load balancer drop every node. */
static bool can_forward(void *context)
{
    struct frontend *frontend = context;
    pthread_mutex_lock(&frontend->agent->mutex);
    bool is_refused = frontend->agent->is_refused;
    pthread_mutex_unlock(&frontend->agent->mutex);
    return frontend->has_config && !is_refused &&
           !reachability_has_failed(frontend->agent->reachability);
}

/* ---- authorization ---- */

/* A redirect reveals only addresses, and the controllers authorize the call. So redirects work
 * before this node has the rules, which its own replicas depend on. */
static int admit(void *context, const char *method, const struct rpc_caller *caller,
                 struct bytes request, void **note, char text[RPC_ERROR_TEXT_BYTES_MAX])
{
    static const char prefix[] = "/shardkv.v1.Controller/";
    const struct rpc_guard *guard = auth_guard(((struct frontend *)context)->auth);
    if (strncmp(method, prefix, sizeof(prefix) - 1) == 0) {
        return auth_admit_connection(((struct frontend *)context)->auth, caller, text);
    }
    return guard->admit(guard->context, method, caller, request, note, text);
}

static uint64_t account(void *context, const char *method, const struct rpc_caller *caller)
{
    const struct rpc_guard *guard = auth_guard(((struct frontend *)context)->auth);
    return guard->account(guard->context, method, caller);
}

static void answered(void *context, void *note, int error)
{
    const struct rpc_guard *guard = auth_guard(((struct frontend *)context)->auth);
    guard->answered(guard->context, note, error);
}

/* worker_job_fn. The controllers send the rules before any config, so a config confirms them. */
static bool apply_news(void *context, bool stopping)
{
    struct frontend *frontend = context;
    pthread_mutex_lock(&frontend->mutex);
    struct buf roles = frontend->roles;
    struct config *config = frontend->config;
    frontend->roles = (struct buf){0};
    frontend->config = NULL;
    pthread_mutex_unlock(&frontend->mutex);
    if (roles.size > 0 && !stopping) {
        auth_take_roles(frontend->auth, buf_view(&roles));
    }
    if (config != NULL && !stopping) {
        auth_know_config(frontend->auth, config);
        auth_confirm(frontend->auth, AUTH_OWN_CONTROLLERS);
        auth_defer_denials(frontend->auth, 0);
        auth_save(frontend->auth);
        api_set_config(frontend->api, config);
        frontend->has_config = config->group_count > 0;
    }
    buf_deinit(&roles);
    config_free(config);
    return true;
}

static void roles_heard(void *context, struct bytes roles)
{
    struct frontend *frontend = context;
    pthread_mutex_lock(&frontend->mutex);
    roles_message_queue(&frontend->roles, roles);
    pthread_mutex_unlock(&frontend->mutex);
    (void)!worker_add(frontend->worker, apply_news, frontend); /* else one is queued */
}

static void config_heard(void *context, const struct config *config)
{
    struct frontend *frontend = context;
    pthread_mutex_lock(&frontend->mutex);
    config_free(frontend->config);
    frontend->config = config_clone(config);
    pthread_mutex_unlock(&frontend->mutex);
    (void)!worker_add(frontend->worker, apply_news, frontend);
}

void agent__tend_frontend(struct agent *agent)
{
    struct frontend *frontend = agent->frontend;
    pthread_mutex_lock(&agent->mutex);
    if (agent->contact != NULL) {
        api_set_cluster_id(frontend->api, cluster_id_of_name(json_text(agent->contact, "cluster")));
    }
    pthread_mutex_unlock(&agent->mutex);
    if (!frontend->is_watching && agent->was_in_contact) {
        controller_client_want_role_deltas(agent->controllers, roles_heard);
        frontend->is_watching =
            controller_client_watch_latest(agent->controllers, config_heard, frontend) == 0;
    }
    (void)auth_review_streams(frontend->auth, frontend->server);
    auth_save(frontend->auth);
}

struct auth *agent__auth(const struct agent *agent)
{
    return agent->frontend->auth;
}

/* ---- life ---- */

static int add_methods(struct frontend *frontend)
{
    static const struct rpc_stream_events watch = {.message = watch_message,
                                                   .closed = watch_closed};
    struct agent *agent = frontend->agent;
    struct rpc_server *server = frontend->server;
    int error = rpc_server_add_stream(server, METHOD_CONTROLLER_WATCH, &watch, agent);
#define ADD(NAME, word, path, by, needs, whom)                                                     \
    error =                                                                                        \
        error != 0 ? error : rpc_server_add_unary(server, METHOD_##NAME, handle_redirect, agent);
    METHODS_CONTROLLER(ADD)
    METHODS_PLACEMENT(ADD)
    METHODS_MEMBERSHIP(ADD)
#undef ADD
    error = error != 0 ? error
                       : rpc_server_add_unary(server, METHOD_ADMIN_STATUS, handle_status, agent);
    error = error != 0 ? error : recovery_add_methods(agent, server);
    error = error != 0 ? error : agent__add_join_methods(agent, server);
    error = error != 0 ? error : diagnostics_create(agent, server, &frontend->diagnostics);
    error = error != 0 ? error
                       : health_create_for_proxy(agent->rpc, server, can_forward, frontend,
                                                 &frontend->health);
    error = error != 0 ? error : reflection_add_methods(server, METHOD_BY_CONTROLLERS);
    return error != 0 ? error : api_add_methods(frontend->api, server);
}

bool agent__open_frontend(struct agent *agent)
{
    struct frontend *frontend = mem_calloc(1, sizeof(*frontend));
    char address[ADDRESS_BYTES_MAX];
    char why[512] = "";
    agent->frontend = frontend;
    frontend->agent = agent;
    pthread_mutex_init(&frontend->mutex, NULL);
    const struct auth_options auth_options = {
        .vfs = vfs_system(), .dir = agent->dir, .uses_tls = agent->tls.ca != NULL};
    int error = auth_create(&auth_options, &frontend->auth, why, sizeof(why));
    error = error != 0 ? error : worker_create(&frontend->worker);
    agent_listen_address(agent->address, 0, address);
    const struct rpc_server_options options = rpc_server_options_default(address);
    error = error != 0 ? error : rpc_server_create(agent->rpc, &options, &frontend->server);
    if (error == 0) {
        auth_defer_denials(frontend->auth, UINT64_MAX); /* it cannot forward without a config */
        frontend->api = api_create(&(struct api_clients_options){
            .rpc = agent->rpc, .auth = frontend->auth, .controllers = agent->address});
        frontend->guard.admit = admit;
        frontend->guard.answered = answered;
        frontend->guard.context = frontend;
        frontend->guard.rules = auth_options.uses_tls; /* auth_review_streams follows changes */
        frontend->guard.account = account;
        rpc_server_set_guard(frontend->server, &frontend->guard);
        error = add_methods(frontend);
    }
    error = error != 0 ? error : agent__open_fitness(agent, frontend->server);
    server_accept_limit_main_port(auth_options.uses_tls);
    error = error != 0 ? error : rpc_server_start(frontend->server);
    return agent__check_listening(agent, address, error);
}

void agent__stop_frontend(struct agent *agent)
{
    struct frontend *frontend = agent->frontend;
    if (frontend != NULL && frontend->health != NULL) {
        health_stop(frontend->health);
    }
    if (frontend != NULL && frontend->api != NULL) {
        api_stop(frontend->api, STOP_GRACE_NS);
        rpc_server_shutdown(frontend->server, STOP_GRACE_NS);
    }
}

void agent__close_frontend(struct agent *agent)
{
    struct frontend *frontend = agent->frontend;
    if (frontend == NULL) {
        return;
    }
    if (frontend->worker != NULL) {
        worker_destroy(frontend->worker);
    }
    diagnostics_destroy(frontend->diagnostics);
    api_destroy(frontend->api);
    if (frontend->server != NULL) {
        rpc_server_destroy(frontend->server);
    }
    health_destroy(frontend->health);
    auth_destroy(frontend->auth);
    buf_deinit(&frontend->roles);
    config_free(frontend->config);
    pthread_mutex_destroy(&frontend->mutex);
    free(frontend);
    agent->frontend = NULL;
}
