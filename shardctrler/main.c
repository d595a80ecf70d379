/* shardctrler: one replica of the shard controller. */
#include "base/log.h"
#include "base/metrics.h"
#include "base/rpc/openssl_exit.h"
#include "proto/limits.h"
#include "server/api/api.h"
#include "server/api/memory.h"
#include "server/monitor/monitor.h"
#include "server/recover_command.h"
#include "server/server_main.h"
#include "shardctrler/balancer.h"
#include "shardctrler/config_machine.h"
#include "shardctrler/host_tracker.h"
#include "shardctrler/legacy/finalizer.h"
#include "shardctrler/ordered/fence_driver.h"
#include "shardctrler/placement/placement.h"
#include "shardctrler/service.h"

#include <string.h>

enum {
    CONTROLLER_GROUP_ID = 0, /* groups of shards start at 1 */
    SHARDS_DEFAULT = 64,
    MEMORY_BYTES_MIN = 96 << 20,
};

METRIC(controller_memory_budget_bytes, GAUGE, "memory budget of the controller")

/* Nobody else knows whether there are controllers already, but they speak up by themselves: a member that
 * is away is called again and again, at least once in this time. Who is one of the first three or more needs
 * no such pause, as it hears all of them before it founds anything; one that was started alone, and has been
 * given company since, hears nobody when its disk is emptied, and would found a second group. */
#define LISTENS_NS (2500 * NS_PER_MS)
enum { NEEDS_NO_PAUSE = 3 };

/* node_may_found_fn; context: when the process began to listen */
static int may_found(void *context)
{
    uint64_t now_ns = clock_now_ns(clock_system());
    return now_ns - *(const uint64_t *)context < LISTENS_NS ? ERR_BUSY : 0;
}

struct controller {
    struct server *server;
    struct api *api;
    struct placement *placement;
    bool is_new;
};

static struct api *create_api(const struct server *server)
{
    struct buf addresses = {0};
    for (size_t i = 0; i < server->peers.count; i++) {
        buf_printf(&addresses, "%s%s", i > 0 ? "," : "", server->peers.members[i].address);
    }
    buf_append(&addresses, "", 1);
    struct api *api = api_create(&(struct api_clients_options){
        .rpc = server->rpc,
        .auth = server->auth,
        .controllers = server->peers.count > 0 ? (const char *)addresses.data : server->listen,
        .cluster_id = server->cluster_id});
    buf_deinit(&addresses);
    return api;
}

static void config_applied(void *context, const struct config *config)
{
    const struct controller *controller = context;
    tls_transition_set_config(controller->server->tls_transition, config);
    api_set_config(controller->api, config);
}

static void stopping(void *context)
{
    const struct controller *controller = context;
    placement_stop(controller->placement);
    api_stop(controller->api, controller->server->settings.stop_grace_ns);
}

static enum server_exit run(struct controller *controller, struct config_machine *machine,
                            struct service *service)
{
    struct server *server = controller->server;
    char why[512] = "";
    struct state_machine sm = config_machine_interface(machine);
    struct node_observer observer = service_observer(service);
    struct node *node = NULL;
    uint64_t began_ns = clock_now_ns(clock_system());
    if (server->peers.count < NEEDS_NO_PAUSE && !controller->is_new) {
        server->node.may_found = may_found;
        server->node.may_found_context = &began_ns;
    }
    int error = node_create(&server->node, &sm, &observer, server->rpc, &node, why, sizeof(why));
    if (error != 0) {
        return server_main_cannot_open(server, error, why);
    }
    error = node_add_methods(node, server->rpc_server);
    if (error == 0) {
        error = service_attach(service, node, server->rpc_server);
    }
    error = error != 0 ? error : service_start_workers(service);
    error = error != 0 ? error : api_add_methods(controller->api, server->rpc_server);
    struct balancer *balancer = NULL;
    if (error == 0) {
        struct balancer_options options = balancer_options_default();
        options.cluster_id = server->cluster_id;
        options.rpc = server->rpc;
        options.clock = clock_system();
        options.machine = machine;
        options.node = node;
        error = balancer_create(&options, &balancer);
    }
    if (error == 0) {
        error = placement_create(&(struct placement_options){.cluster = server->settings.cluster,
                                                             .cluster_id = server->cluster_id,
                                                             .rpc = server->rpc,
                                                             .auth = server->auth,
                                                             .node = node,
                                                             .balancer = balancer,
                                                             .machine = machine},
                                 server->rpc_server, &controller->placement);
    }
    struct host_tracker *hosts = NULL;
    if (error == 0 && server->settings.tls_ca != NULL) {
        error = host_tracker_create(server->rpc, node, machine, &hosts);
    }
    struct fence_driver *fences = NULL;
    if (error == 0) {
        error = fence_driver_create(server->rpc, server->cluster_id, node, machine, &fences);
    }
    struct finalizer *finalizer = NULL;
    if (error == 0) {
        error = finalizer_create(server->rpc, server->cluster_id, node, machine, &finalizer);
    }
    enum server_exit exit_code;
    if (error != 0) {
        server_main_complain("adding methods: %s", err_text(error));
        exit_code = SERVER_EXIT_FAILURE;
    } else {
        struct monitor *monitor = NULL;
        exit_code = monitor_open(&(struct monitor_options){.server = server,
                                                           .node = node,
                                                           .kind = METHOD_BY_CONTROLLERS,
                                                           .version = SHARDKV_VERSION,
                                                           .stopping = stopping,
                                                           .context = controller},
                                 &monitor);
        server->access_tick = service_access_tick;
        server->access_context = service;
        exit_code = exit_code != SERVER_EXIT_OK ? exit_code : server_main_start(server, node);
        if (exit_code == SERVER_EXIT_OK) {
            server_main_run(server);
        }
        monitor_close(monitor);
    }
    placement_destroy(controller->placement);
    host_tracker_destroy(hosts);
    fence_driver_destroy(fences);
    finalizer_destroy(finalizer);
    balancer_destroy(balancer);
    service_stop_workers(service);
    node_destroy(node);
    return exit_code;
}

static enum server_exit open_and_run(struct server *server, uint32_t shard_count, bool is_new)
{
    char why[512] = "";
    struct config_machine *machine = NULL;
    int error = config_machine_open(server->node.vfs, server->node.dir, &machine, why, sizeof(why));
    if (error != 0) {
        return server_main_cannot_open(server, error, why);
    }
    struct controller controller = {.server = server, .api = create_api(server), .is_new = is_new};
    struct service *service = service_create(
        &(struct service_options){.cluster_id = server->cluster_id,
                                  .shard_count = shard_count,
                                  .auth = server->auth,
                                  .config_applied = config_applied,
                                  .context = &controller,
                                  .certificate_file = server->settings.tls_certificate},
        machine);
    enum server_exit exit_code = run(&controller, machine, service);
    service_destroy(service);
    api_destroy(controller.api);
    config_machine_close(machine);
    return exit_code;
}

struct trust_flag {
    const char *names;
    const struct server_settings *settings;
};

static int check_trust(const void *context, char *why, size_t why_size)
{
    const struct trust_flag *trust = context;
    if (trust->names != NULL && trust->settings->tls_ca == NULL) {
        (void)snprintf(why, why_size, "--trust needs --tls-ca, --tls-cert and --tls-key");
        return ERR_INVALID;
    }
    return 0;
}

int main(int argc, char **argv)
{
    rpc_keep_openssl_at_exit();
    if (argc > 1 && strcmp(argv[1], "recover") == 0) {
        return recover_main("shardctrler", NULL, argc - 1, argv + 1, stdin);
    }
    uint64_t shards = SHARDS_DEFAULT;
    bool is_new = false;
    struct server server;
    struct trust_flag trust = {.settings = &server.settings};
    uint64_t memory_bytes = UINT64_C(4) << 30; /* 20,000 clients with TLS */
    const struct flag flags[] = {
        {.name = "shards",
         .kind = FLAG_UINT,
         .value = &shards,
         .min = 1,
         .max = SHARD_COUNT_MAX,
         .placeholder = "N",
         .help = "number of hash shards in a new cluster; cannot be changed later"},
        {.name = "new-group",
         .kind = FLAG_BOOL,
         .value = &is_new,
         .help = "declare that these controllers have never had data, so that one or two of them "
                 "start without first listening for others"},
        {.name = "trust",
         .kind = FLAG_STRING,
         .value = &trust.names,
         .placeholder = "NAME,...",
         .help = "with TLS: while this controller has neither groups nor authorization, admit only "
                 "its peers and certificates with these names"},
        {.name = "memory",
         .kind = FLAG_BYTES,
         .value = &memory_bytes,
         .min = MEMORY_BYTES_MIN,
         .max = (uint64_t)4 << 40,
         .placeholder = "SIZE",
         .help = "memory budget, which limits the calls and streams of clients"},
    };
    const struct server_program program = {
        .name = "shardctrler",
        .summary = "Run one replica of the shard controller, which assigns shards to groups.",
        .version = SHARDKV_VERSION,
        .examples = "shardctrler --cluster prod --id 1 --data /var/lib/shardctrler "
                    "--peers 1=a:7000,2=b:7000,3=c:7000 "
                    "--tls-ca ca.pem --tls-cert a.pem --tls-key a.key\n"
                    "shardctrler --config /etc/shardkv/shardctrler.conf\n"
                    "shardctrler --config /etc/shardkv/shardctrler.conf --check",
        .details = "Start three replicas with the same --cluster and --peers, each with its own "
                   "--id and --data.\n"
                   "Then add groups with `shardctl join`.",
        .flags = flags,
        .flag_count = sizeof(flags) / sizeof(flags[0]),
        .check = check_trust,
        .check_context = &trust,
    };
    enum server_exit exit_code;
    if (!server_main_parse(&program, argc, argv, &server, &exit_code)) {
        return (int)exit_code;
    }
    /* The RPC server's limits follow the budget, but nothing may be logged yet. */
    budget_set_limit(budget_client_memory(), api_client_memory(memory_bytes));
    exit_code = server_main_open(&server, CONTROLLER_GROUP_ID);
    if (exit_code != SERVER_EXIT_OK) {
        return (int)exit_code;
    }
    api_set_process_memory(memory_bytes);
    metric_set(&controller_memory_budget_bytes, memory_bytes);
    if (trust.names != NULL) {
        auth_trust_only(server.auth, trust.names);
    }
    exit_code = open_and_run(&server, (uint32_t)shards, is_new);
    server_main_close(&server);
    return (int)exit_code;
}
