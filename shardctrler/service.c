/* See service.h. A change is proposed with the request's own bytes and answered with what the state
 * machine wrote; a query is a linearizable read. Each call in flight is one heap object that holds
 * its rpc_call. */
#include "shardctrler/service.h"

#include "base/assert.h"
#include "base/codec.h"
#include "base/log.h"
#include "base/node/link.h"
#include "base/rpc/rpc.h"
#include "base/threads/worker.h"
#include "proto/messages/messages.h"
#include "proto/methods.h"
#include "server/auth/auth.h"
#include "server/auth/certificate.h"
#include "shardctrler/change.h"
#include "shardctrler/quota_sums.h"
#include "shardctrler/roles_request.h"
#include "shardctrler/watch.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { PEM_BYTES_MAX = 1024 * 1024 };

struct service {
    struct service_options options;
    struct config_machine *machine;
    struct watch_hub *hub;
    struct quota_sums *quotas;
    struct node *node;
    const struct rpc_server *server;
    struct worker *reader; /* NULL: reads run on the calling thread */
    struct worker *pusher; /* of the hub */
    uint64_t hash;         /* of the state at `hashed`; only read jobs use these two */
    struct raft_position hashed;
    atomic_bool replaying; /* with TLS, until this replica has led and applied its whole log */
    pthread_mutex_t certificate_mutex;
    struct certificate_id certificate;
    struct buf certificate_pem; /* that it was read from; only for service_access_tick */
};

/* ---- shared ---------------------------------------------------------------------------------- */

static void fill_header(struct service *service, struct msg_response_header *header, int error,
                        const char *why)
{
    msg_response_header_set(header, error, why);
    if (error == 0) {
        header->message[0] = '\0';
    }
    if (error == ERR_NOT_LEADER || error == ERR_LEADER_LOST) {
        struct node_status status;
        node_status(service->node, &status);
        header->has_route = true;
        snprintf(header->route.leader_address, sizeof(header->route.leader_address), "%s",
                 status.leader_address);
    }
}

static void reply_change(struct service *service, struct rpc_call *call, int error, const char *why)
{
    struct msg_change_response response = {0};
    fill_header(service, &response.header, error, why);
    struct buf bytes;
    buf_init(&bytes);
    msg_change_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
}

static int check_cluster(const struct service *service, uint64_t cluster_id)
{
    return cluster_id == 0 || cluster_id == service->options.cluster_id ? 0 : ERR_WRONG_CLUSTER;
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

/* ---- what the log has come to ---------------------------------------------------------------- */

static uint64_t foundation(void *context)
{
    const struct service *service = context;
    return node_foundation(service->node);
}

/* What every replica can read. */
static enum config_level members_level(const struct service *service)
{
    bool upgraded = node_members_level(service->node) >= NODE_LEVEL_V0_2;
    return upgraded ? CONFIG_LEVEL_V0_2 : CONFIG_LEVEL_V0_1;
}

static void raise_done(void *context, int error, struct raft_position position, struct bytes result)
{
    (void)context;
    (void)position;
    (void)result;
    if (error != 0) {
        LOG_DBG("level.raise.failed", "error=%s", err_name(error)); /* the next change does it */
    }
}

/* Before a change, so that it is judged by the newest rules that every replica knows. Raising twice
 * changes nothing. */
static void raise_level(struct service *service)
{
    enum config_level level = members_level(service);
    if (level <= config_machine_level(service->machine)) {
        return;
    }
    struct buf payload;
    buf_init(&payload);
    put_u8(&payload, CONFIG_COMMAND_RAISE);
    put_varint(&payload, level);
    struct blob *owner = blob_take_buf(&payload);
    int error = node_propose(service->node, blob_view(owner), owner, raise_done, NULL);
    blob_unref(owner);
    if (error != 0) {
        raise_done(NULL, error, (struct raft_position){0, 0}, BYTES_EMPTY);
    }
}

/* ---- changes --------------------------------------------------------------------------------- */

struct change_call {
    struct service *service;
    struct rpc_call *call;
};

static void change_done(void *context, int error, struct raft_position position,
                        struct bytes result)
{
    (void)position;
    struct change_call *change = context;
    if (error != 0) {
        reply_change(change->service, change->call, error, NULL);
    } else {
        struct buf bytes;
        buf_init(&bytes);
        buf_append_bytes(&bytes, result);
        struct msg_change_response answer = {0};
        int unreadable = msg_change_response_decode(result, &answer);
        rpc_call_outcome(change->call, unreadable != 0 ? unreadable : answer.header.error);
        rpc_call_reply(change->call, &bytes);
        buf_deinit(&bytes);
    }
    free(change);
}

static const char NOT_ALL_READ[] =
    "the controllers cannot do this before their upgrade is finished: upgrade all servers, then "
    "run `shardctl upgrade finish`";

static void propose_change(struct service *service, struct rpc_call *call, enum config_command kind,
                           const struct msg_request_header *header, struct bytes request)
{
    int error = check_cluster(service, header->cluster_id);
    if (error == 0 && header->client_id != 0 && header->sequence == 0) {
        reply_change(service, call, ERR_INVALID,
                     "a request with a client_id needs a sequence of at least 1");
        return;
    }
    if (error != 0) {
        reply_change(service, call, error, NULL);
        return;
    }
    raise_level(service);
    enum config_level needed = change_level((uint8_t)kind);
    if (members_level(service) < needed && config_machine_level(service->machine) < needed) {
        bool leads =
            node_is_leader(service->node); /* another may just not have heard the level yet */
        reply_change(service, call, leads ? ERR_UNSUPPORTED : ERR_NOT_LEADER,
                     leads ? NOT_ALL_READ : NULL);
        return;
    }
    struct buf payload;
    buf_init(&payload);
    put_u8(&payload, (uint8_t)kind);
    buf_append_bytes(&payload, request);
    struct blob *owner = blob_take_buf(&payload);
    struct change_call *change = mem_calloc(1, sizeof(*change));
    *change = (struct change_call){.service = service, .call = call};
    error = node_propose(service->node, blob_view(owner), owner, change_done, change);
    blob_unref(owner);
    if (error != 0) {
        free(change);
        reply_change(service, call, error, NULL);
    }
}

static void handle_join(void *context, struct rpc_call *call, struct bytes request,
                        struct blob *owner)
{
    (void)owner;
    struct msg_join_request message;
    int error = msg_join_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_JOIN, &message.header, request);
    msg_join_request_deinit(&message);
}

static void handle_leave(void *context, struct rpc_call *call, struct bytes request,
                         struct blob *owner)
{
    (void)owner;
    struct msg_leave_request message;
    int error = msg_leave_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_LEAVE, &message.header, request);
}

static void handle_move(void *context, struct rpc_call *call, struct bytes request,
                        struct blob *owner)
{
    (void)owner;
    struct msg_move_request message;
    int error = msg_move_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_MOVE, &message.header, request);
}

static void handle_update_members(void *context, struct rpc_call *call, struct bytes request,
                                  struct blob *owner)
{
    (void)owner;
    struct msg_update_members_request message;
    int error = msg_update_members_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_UPDATE_MEMBERS, &message.header, request);
}

static void handle_change_jobs(void *context, struct rpc_call *call, struct bytes request,
                               struct blob *owner)
{
    (void)owner;
    struct msg_change_jobs_request message;
    int error = msg_change_jobs_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_CHANGE_JOBS, &message.header, request);
    msg_change_jobs_request_deinit(&message);
}

static void handle_restore(void *context, struct rpc_call *call, struct bytes request,
                           struct blob *owner)
{
    (void)owner;
    struct msg_restore_request message;
    int error = msg_restore_request_decode(request, &message);
    if (error != 0) {
        reply_change(context, call, error, NULL);
        return;
    }
    propose_change(context, call, CONFIG_COMMAND_RESTORE, &message.header, request);
    msg_restore_request_deinit(&message);
}

/* Who asks, and when, is for this server to say. */
static void handle_change_roles(void *context, struct rpc_call *call, struct bytes request,
                                struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    const struct rpc_caller *caller = rpc_call_caller(call);
    struct msg_change_roles_request *message = mem_calloc(1, sizeof(*message));
    int error = msg_change_roles_request_decode(request, message);
    const char *why = NULL;
    struct buf hosts = {0};
    if (error == 0) {
        pthread_mutex_lock(&service->certificate_mutex);
        const struct roles_request check = {.node = service->node,
                                            .machine = service->machine,
                                            .caller = caller,
                                            .accepts_plaintext =
                                                rpc_server_accepts_plaintext(service->server),
                                            .own_certificate = service->certificate};
        pthread_mutex_unlock(&service->certificate_mutex);
        error = roles_request_prepare(&check, &message->change, &hosts, &why);
    }
    if (error != 0) {
        reply_change(service, call, error, why);
    } else {
        struct buf stamped = {0};
        message->change.at_ms = node_link_time_ms(clock_system());
        message->change.foundation = foundation(service);
        auth_user_of(service->options.auth, caller, message->change.by);
        msg_change_roles_request_encode(message, &stamped);
        propose_change(service, call, CONFIG_COMMAND_CHANGE_ROLES, &message->header,
                       buf_view(&stamped));
        buf_deinit(&stamped);
    }
    buf_deinit(&hosts);
    free(message);
}

/* ---- query ----------------------------------------------------------------------------------- */

struct query_call {
    struct service *service;
    struct rpc_call *call;
    uint64_t number;
    bool latest;
    bool with_moved;
    enum roles_format format;
};

static void reply_query(struct service *service, struct rpc_call *call, int error, const char *why,
                        const struct config *config, bool with_moved)
{
    struct msg_query_response response = {.config = config,
                                          .roles_version =
                                              config_machine_roles_version(service->machine),
                                          .balances = config_machine_balances(service->machine),
                                          .has_nodes =
                                              config_machine_topology(service->machine, NULL) != 0};
    if (with_moved) {
        response.moved_count = config_machine_moved(service->machine, &response.moved);
    }
    fill_header(service, &response.header, error, why);
    watch_list_controllers(service->node, &response.header);
    struct buf bytes;
    buf_init(&bytes);
    msg_query_response_encode(&response, &bytes);
    rpc_call_outcome(call, error);
    rpc_call_reply(call, &bytes);
    buf_deinit(&bytes);
    free(response.moved);
}

/* takes `query` */
static void finish_query(struct query_call *query, int error)
{
    struct config *config = NULL;
    if (error == 0) {
        error = query->latest ? config_machine_latest(query->service->machine, &config)
                              : config_machine_get(query->service->machine, query->number, &config);
    }
    reply_query(query->service, query->call, error, NULL, config, query->with_moved);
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

static void handle_query(void *context, struct rpc_call *call, struct bytes request,
                         struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_query_request message;
    int error = request.size > READ_REQUEST_BYTES_MAX ? ERR_PROTOCOL
                                                      : msg_query_request_decode(request, &message);
    if (error == 0) {
        error = check_cluster(service, message.header.cluster_id);
    }
    if (error != 0) {
        reply_query(service, call, error, NULL, NULL, false);
        return;
    }
    struct query_call *query = mem_calloc(1, sizeof(*query));
    *query = (struct query_call){.service = service,
                                 .call = call,
                                 .number = message.number,
                                 .latest = message.latest,
                                 .with_moved = message.with_moved};
    error = node_read(service->node, query_serve, query);
    if (error != 0) {
        free(query);
        reply_query(service, call, error, NULL, NULL, false);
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

static void reply_roles(struct service *service, struct rpc_call *call, enum roles_format format,
                        int error)
{
    struct msg_query_roles_response response = {0};
    struct buf roles = {0};
    struct buf uses = {0};
    struct buf bytes = {0};
    fill_header(service, &response.header, error, NULL);
    if (error == 0) {
        config_machine_roles(service->machine, format, &roles);
        response.roles = buf_view(&roles);
    }
    if (error == 0 && format >= ROLES_FORMAT_QUOTAS) {
        response.silent_groups = tell_quotas(service, &uses);
        response.quota_uses = buf_view(&uses);
    }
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
    reply_roles(query->service, query->call, query->format, error);
    free(query);
}

static void handle_query_roles(void *context, struct rpc_call *call, struct bytes request,
                               struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_query_roles_request message;
    int error = msg_query_roles_request_decode(request, &message);
    if (error == 0) {
        error = check_cluster(service, message.header.cluster_id);
    }
    if (error == 0) {
        struct query_call *query = mem_calloc(1, sizeof(*query));
        *query = (struct query_call){
            .service = service,
            .call = call,
            .format = roles_format_wanted(message.with_quotas, message.with_credentials)};
        error = node_read(service->node, roles_serve, query);
        if (error == 0) {
            return;
        }
        free(query);
    }
    reply_roles(service, call, ROLES_FORMAT_FIRST, error);
}

/* A group's leader tells what it sees, and hears what all see together. */
static void handle_share_quotas(void *context, struct rpc_call *call, struct bytes request,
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
    error = error != 0 ? error : check_cluster(service, message.header.cluster_id);
    if (error == 0 && !node_is_leader(service->node)) {
        error = ERR_NOT_LEADER;
    }
    error = error != 0 ? error : config_machine_latest(service->machine, &config);
    if (error == 0) {
        error = quota_sums_take(service->quotas, config, message.group_id, message.quota_uses,
                                clock_now_ns(clock_system()));
        config_free(config);
    }
    fill_header(service, &response.header, error, NULL);
    if (error == 0) {
        response.silent_groups = tell_quotas(service, &uses);
        response.quota_uses = buf_view(&uses);
    }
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
    enum config_level level;
    enum config_command kind;
    struct blob *request;
};

static void plan_serve(void *context, int error)
{
    struct plan_call *plan = context;
    struct config *config = NULL;
    char why[TEXT_BYTES_MAX] = "";
    if (error == 0) {
        error = config_machine_plan(plan->service->machine, plan->level, plan->kind,
                                    blob_view(plan->request), &config, why, sizeof(why));
    }
    reply_query(plan->service, plan->call, error, why[0] != '\0' ? why : NULL, config, false);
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

static void handle_plan(void *context, struct rpc_call *call, struct bytes request,
                        struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_plan_request message;
    int error = msg_plan_request_decode(request, &message);
    if (error == 0) {
        error = check_cluster(service, message.header.cluster_id);
    }
    if (error != 0) {
        reply_query(service, call, error, NULL, NULL, false);
        return;
    }
    struct plan_call *plan = mem_calloc(1, sizeof(*plan));
    *plan = (struct plan_call){
        .service = service,
        .call = call,
        .level = members_level(service), /* to which the change would raise the log first */
        .kind = command_of(message.change),
        .request = blob_copy(message.request),
    };
    error = node_read(service->node, plan_serve, plan);
    if (error != 0) {
        blob_unref(plan->request);
        free(plan);
        reply_query(service, call, error, NULL, NULL, false);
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

static void handle_status(void *context, struct rpc_call *call, struct bytes request,
                          struct blob *owner)
{
    (void)owner;
    struct service *service = context;
    struct msg_status_request message;
    int error = request.size > READ_REQUEST_BYTES_MAX
                    ? ERR_PROTOCOL
                    : msg_status_request_decode(request, &message);
    error = error != 0 ? error : check_cluster(service, message.cluster_id);
    if (error == 0 && message.with_hash) {
        const struct query_call query = {.service = service, .call = call};
        run_read(service, call, hash_job, mem_dup(&query, sizeof(query)));
    } else {
        reply_status(service, call, error, false);
    }
}

/* ---- role ------------------------------------------------------------------------------------ */

static void create_done(void *context, int error, struct raft_position position,
                        struct bytes result)
{
    (void)context;
    (void)position;
    (void)result;
    if (error != 0) {
        LOG_DBG("cluster.create.failed", "error=%s", err_name(error)); /* the next leader does it */
    }
}

static void propose_create(struct service *service)
{
    struct buf payload;
    buf_init(&payload);
    put_u8(&payload, CONFIG_COMMAND_CREATE);
    put_varint(&payload, service->options.shard_count);
    struct blob *owner = blob_take_buf(&payload);
    int error = node_propose(service->node, blob_view(owner), owner, create_done, NULL);
    blob_unref(owner);
    if (error != 0) {
        create_done(NULL, error, (struct raft_position){0, 0}, BYTES_EMPTY);
    }
}

/* node_read_fn */
static void log_applied(void *context, int error)
{
    struct service *service = context;
    if (error == 0) {
        auth_confirm(service->options.auth, AUTH_OWN_CONTROLLERS);
        atomic_store(&service->replaying, false);
        watch_hub_hold_servers(service->hub, false);
    }
}

static void await_log(struct service *service)
{
    if (atomic_load(&service->replaying)) {
        (void)!node_read(service->node, log_applied, service); /* the next tick retries */
    }
}

void service_access_tick(void *context, bool changed)
{
    (void)changed;
    struct service *service = context;
    const char *file = service->options.certificate_file;
    struct certificate certificate;
    struct node_status status;
    node_status(service->node, &status);
    if (status.role == NODE_LEADER) {
        await_log(service);
    } else if (status.role == NODE_FOLLOWER && status.raft.leader != 0 &&
               status.raft.last.term == status.raft.term &&
               status.raft.applied >= status.raft.last.index) {
        /* A leader of an older release sends the roles only through the log. */
        auth_confirm(service->options.auth, AUTH_OWN_CONTROLLERS);
    }
    /* Reading is cheap, but parsing five times a second would dominate an idle controller. */
    struct buf pem = {0};
    if (file != NULL && vfs_read_all(vfs_system(), file, PEM_BYTES_MAX, &pem) == 0 &&
        !bytes_equal(buf_view(&pem), buf_view(&service->certificate_pem)) &&
        certificate_parse(buf_view(&pem), &certificate)) {
        buf_clear(&service->certificate_pem);
        buf_append_bytes(&service->certificate_pem, buf_view(&pem));
        pthread_mutex_lock(&service->certificate_mutex);
        service->certificate = certificate.id;
        pthread_mutex_unlock(&service->certificate_mutex);
    }
    buf_deinit(&pem);
}

static void role_changed(void *context, enum node_role role, uint64_t term, uint64_t leader_id,
                         const char *leader_address)
{
    (void)term;
    (void)leader_id;
    struct service *service = context;
    watch_hub_set_leading(service->hub, role == NODE_LEADER, leader_address);
    if (role != NODE_LEADER) {
        return;
    }
    await_log(service);
    uint32_t shard_count = config_machine_shard_count(service->machine);
    if (shard_count == 0) {
        propose_create(service);
    } else if (shard_count != service->options.shard_count &&
               config_machine_topology(service->machine, NULL) == 0) { /* nodes pass no --shards */
        log_event(LOG_WARN, "shards.flag.ignored",
                  "given=%u cluster=%u reason=\"fixed when the cluster was created\"",
                  service->options.shard_count, shard_count);
    }
}

static void members_committed(void *context, const struct raft_membership *membership)
{
    const struct service *service = context;
    if (service->options.auth != NULL) {
        const char *addresses[RAFT_MEMBERS_MAX];
        for (uint32_t i = 0; i < membership->count; i++) {
            addresses[i] = membership->members[i].address;
        }
        auth_know_servers(service->options.auth, AUTH_FROM_MEMBERS, addresses, membership->count);
    }
}

/* On the apply thread, or before there is one. */
static void tell_auth(struct service *service)
{
    struct config *config = NULL;
    struct buf roles = {0};
    if (service->options.auth == NULL) {
        return;
    }
    if (config_machine_roles_version(service->machine) >
        auth_roles_version(service->options.auth)) {
        config_machine_roles(service->machine, ROLES_FORMAT_CREDENTIALS, &roles);
        auth_take_roles(service->options.auth, buf_view(&roles));
        buf_deinit(&roles);
    }
    if (config_machine_latest(service->machine, &config) == 0) {
        auth_know_config(service->options.auth, config);
        if (service->options.config_applied != NULL) {
            service->options.config_applied(service->options.context, config);
        }
        config_free(config);
    }
}

static void configs_changed(void *context)
{
    struct service *service = context;
    tell_auth(service);
    watch_hub_push(service->hub);
}

/* ---- life ------------------------------------------------------------------------------------ */

struct service *service_create(const struct service_options *options,
                               struct config_machine *machine)
{
    struct service *service = mem_calloc(1, sizeof(*service));
    service->options = *options;
    service->machine = machine;
    service->quotas = quota_sums_create();
    service->hub = watch_hub_create(machine, options->cluster_id, options->auth);
    pthread_mutex_init(&service->certificate_mutex, NULL);
    if (options->auth != NULL &&
        (options->certificate_file != NULL || !auth_is_confirmed(options->auth))) {
        atomic_store(&service->replaying, true);
        watch_hub_hold_servers(service->hub, true);
    }
    config_machine_on_change(machine, configs_changed, service);
    tell_auth(service);
    return service;
}

struct node_observer service_observer(struct service *service)
{
    return (struct node_observer){
        .role_changed = role_changed, .members_committed = members_committed, .context = service};
}

int service_attach(struct service *service, struct node *node, struct rpc_server *server)
{
    service->node = node;
    service->server = server;
    watch_hub_set_node(service->hub, node);
    config_machine_stamp(service->machine, foundation, service);
    int error = 0;
#define ADD(NAME, word, path, by, needs, whom)                                                     \
    error =                                                                                        \
        error != 0 ? error : rpc_server_add_unary(server, METHOD_##NAME, handle_##word, service);
    METHODS_CONTROLLER(ADD)
    METHODS_STATUS(ADD)
#undef ADD
    if (error != 0) {
        return error;
    }
    struct rpc_stream_events events = watch_hub_events();
    return rpc_server_add_stream(server, METHOD_CONTROLLER_WATCH, &events, service->hub);
}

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

void service_destroy(struct service *service)
{
    if (service == NULL) {
        return;
    }
    watch_hub_destroy(service->hub);
    quota_sums_destroy(service->quotas);
    pthread_mutex_destroy(&service->certificate_mutex);
    buf_deinit(&service->certificate_pem);
    free(service);
}
