/* See service.h. Follows the replica's role and state; handlers/ serves the unary calls. */
#include "shardctrler/service.h"

#include "base/codec.h"
#include "base/log.h"
#include "shardctrler/handlers/grants.h"
#include "shardctrler/handlers/handlers.h"
#include "shardctrler/history/truncator.h"
#include "shardctrler/quota_sums.h"
#include "shardctrler/watch.h"

#include <stdio.h>
#include <stdlib.h>

enum { PEM_BYTES_MAX = 1024 * 1024 };

/* ---- shared ---------------------------------------------------------------------------------- */

void handlers__fill_header(struct service *service, struct msg_response_header *header, int error,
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

int handlers__check_cluster(const struct service *service, uint64_t cluster_id)
{
    return cluster_id == 0 || cluster_id == service->options.cluster_id ? 0 : ERR_WRONG_CLUSTER;
}

uint64_t handlers__foundation(void *context)
{
    const struct service *service = context;
    return node_foundation(service->node);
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
        /* A leader without TLS sends the roles only through the log. */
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
    grants_set_leading(service->grants, role == NODE_LEADER);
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
    uint64_t version = auth_roles_version(service->options.auth);
    if (config_machine_roles_version(service->machine) > version) {
        if (!auth_is_confirmed(service->options.auth) ||
            !config_machine_roles_deltas(service->machine, version, &roles)) {
            config_machine_roles(service->machine, &roles);
        }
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
    service->grants = grants_create(options->auth);
    service->truncator = truncator_create(machine);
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
    config_machine_stamp(service->machine, handlers__foundation, service);
    int error = 0;
#define ADD(NAME, word, path, by, needs, whom)                                                     \
    error = error != 0                                                                             \
                ? error                                                                            \
                : rpc_server_add_unary(server, METHOD_##NAME, handlers__handle_##word, service);
    METHODS_CONTROLLER(ADD)
    METHODS_STATUS(ADD)
#undef ADD
    if (error == 0) {
        error = rpc_server_add_stream(server, METHOD_CONTROLLER_GRANTS, &grants_events,
                                      service->grants);
    }
    if (error != 0) {
        return error;
    }
    struct rpc_stream_events events = watch_hub_events();
    return rpc_server_add_stream(server, METHOD_CONTROLLER_WATCH, &events, service->hub);
}

void service_destroy(struct service *service)
{
    if (service == NULL) {
        return;
    }
    watch_hub_destroy(service->hub);
    grants_destroy(service->grants);
    truncator_destroy(service->truncator);
    quota_sums_destroy(service->quotas);
    pthread_mutex_destroy(&service->certificate_mutex);
    buf_deinit(&service->certificate_pem);
    free(service);
}
