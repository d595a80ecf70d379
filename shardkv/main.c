/* shardkv: a replica of one shard group, alone or in a node's replica host. See server_main.h for what every server does. */
#include "base/assert.h"
#include "base/interpose/server_unlink.h"
#include "base/limits/budget.h"
#include "base/log.h"
#include "base/rng.h"
#include "base/rpc/openssl_exit.h"
#include "base/threads/scope.h"
#include "base/threads/cpu_count.h"
#include "client/controller/controller_client.h"
#include "client/controller/watch_checks.h"
#include "node/agent.h"
#include "raft/replica/storage/damage.h"
#include "server/api/api.h"
#include "server/auth/rules_exchange.h"
#include "server/host/host.h"
#include "server/monitor/monitor.h"
#include "server/recover_command.h"
#include "server/server_limits.h"
#include "server/server_main.h"
#include "server/server_reload.h"
#include "server/server_room.h"
#include "shardkv/move/founding_guard.h"
#include "shardkv/move/move_service.h"
#include "shardkv/move/mover_runtime.h"
#include "shardkv/move/quota_exchange.h"
#include "shardkv/service/checksum/scrubber.h"
#include "shardkv/service/service.h"
#include "shardkv/service/space/reclaimer.h"
#include "shardkv/store/memory/memory_governor.h"
#include "shardkv/store/store_failure.h"
#include "shardkv/store/write_buffer.h"

#include <inttypes.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

enum { WHY_BYTES = 512, FLAG_COUNT = 11 };

struct program {
    struct server server;
    struct server_program description;
    struct flag flags[FLAG_COUNT];
    uint64_t group_id;
    const char *controllers;
    uint64_t controllers_id; /* their instance ID at startup; 0: not known */
    _Atomic uint64_t roles_from; /* the instance ID of the controllers that sent the roles */
    atomic_bool has_roles;
    bool new_group;
    struct store_rocksdb_options store_options;
    struct memory_settings memory;
    struct memory_plan memory_plan;
    uint64_t compaction_threads;
    uint64_t scrub_rate_bytes;
    uint64_t scrub_every_ns;

    struct store tables; /* on disk */
    struct store store;  /* what is newest in memory, over `tables` */
    struct memory_governor *governor;
    struct kv_machine *machine;
    struct worker *worker;
    struct worker *watch_worker;
    struct worker *write_worker;
    struct worker *hash_worker;
    struct worker *move_worker;  /* of its own: a frozen shard must not wait behind scans, */
    struct worker *count_worker; /* nor behind the sums of others that are served */
    struct comparer *comparer;
    struct reclaimer *reclaimer;
    /* Made after the threads that tell it what changes. */
    _Atomic(struct scrubber *) scrubber;
    struct mover_runtime *mover;
    struct quota_exchange *quotas;
    struct founding_guard *guard;
    struct node *node;
    struct kv_service *service;
    struct move_service *moves;
    struct api *api;
    atomic_bool has_heard_config;
    struct monitor *monitor;
};

/* store_damage_fn: the next start reads it before anything else. */
static void note_damage(void *context, const char *reason)
{
    const struct program *program = context;
    int error = damage_note(vfs_system(), program->server.settings.data, reason);
    if (error != 0) {
        log_event(LOG_ERROR, "damage.not_noted", "error=%s reason=\"%s\"", err_name(error), reason);
    }
}

/* Until the controllers answer, calls are forwarded by the group's own stored config. */
static void forward_by_stored_config(struct program *program)
{
    if (program->api == NULL || atomic_load(&program->has_heard_config)) {
        return;
    }
    struct kv_table *table = kv_machine_table(program->machine);
    if (table->config != NULL) {
        api_set_config(program->api, config_share_get(table->config));
    }
    kv_table_unref(table);
}

/* ---- what the machine and the node tell to both drivers; `context` is the program ---- */

static void table_changed(void *context)
{
    struct program *program = context;
    mover_runtime_table_changed(program->mover);
    forward_by_stored_config(program);
    scrubber_wake(atomic_load(&program->scrubber));
}

static void keys_changed(void *context)
{
    const struct program *program = context;
    kv_service_keys_changed(program->service);
}

static void copy_sent(void *context)
{
    struct program *program = context;
    scrubber_copy_sent(atomic_load(&program->scrubber));
}

static void role_changed(void *context, enum node_role role, uint64_t term, uint64_t leader_id,
                         const char *leader_address)
{
    struct program *program = context;
    mover_runtime_role_changed(program->mover, role, term, leader_id, leader_address);
    scrubber_wake(atomic_load(&program->scrubber));
    kv_service_role_changed(program->service);
}

static void members_committed(void *context, const struct raft_membership *membership)
{
    struct program *program = context;
    mover_runtime_members_committed(program->mover, membership);
    const char *addresses[RAFT_MEMBERS_MAX];
    for (uint32_t i = 0; i < membership->count; i++) {
        addresses[i] = membership->members[i].address;
    }
    auth_know_servers(program->server.auth, AUTH_FROM_MEMBERS, addresses, membership->count);
}

/* ---- who may do what ---- */

static void config_heard(void *context, const struct config *config)
{
    struct program *program = context;
    auth_know_config(program->server.auth, config);
    tls_transition_set_config(program->server.tls_transition, config);
    atomic_store(&program->has_heard_config, true);
    api_set_config(program->api, config);
}

static void roles_heard(void *context, struct bytes roles)
{
    struct program *program = context;
    auth_take_roles(program->server.auth, roles);
}

/* Controllers other than those that assigned this group's shards may have lost the roles. */
static void confirm_roles(struct program *program)
{
    if (!atomic_load(&program->has_roles) || auth_is_confirmed(program->server.auth)) {
        return;
    }
    struct node_status status;
    node_status(program->node, &status);
    bool own = status.raft.applied >= status.raft.last.index; /* else the log may have a config */
    struct kv_table *table = kv_machine_table(program->machine);
    if (table->config != NULL) {
        uint64_t instance_id = config_share_get(table->config)->foundation;
        own = instance_id == 0 || instance_id == atomic_load(&program->roles_from);
    }
    kv_table_unref(table);
    auth_confirm(program->server.auth, own ? AUTH_OWN_CONTROLLERS : AUTH_NEW_CONTROLLERS);
}

static void roles_complete(void *context, uint64_t instance_id)
{
    struct program *program = context;
    atomic_store(&program->roles_from, instance_id);
    atomic_store(&program->has_roles, true);
    confirm_roles(program);
}

static void stamp_request(void *context, struct buf *request)
{
    const struct program *program = context;
    rules_exchange_stamp(program->server.auth, request);
}

/* server.access_tick */
static void access_tick(void *context, bool changed)
{
    confirm_roles(context);
    if (changed) {
        keys_changed(context); /* wakes idle watches */
    }
}

/* The controllers as --controllers names them. */
static void know_controllers(struct program *program)
{
    enum { CONTROLLERS_MAX = 32 };
    const char *addresses[CONTROLLERS_MAX];
    char *list = mem_strdup(program->controllers);
    char *rest = list;
    size_t count = 0;
    for (char *one = strsep(&rest, ","); one != NULL && count < CONTROLLERS_MAX;
         one = strsep(&rest, ",")) {
        addresses[count++] = one;
    }
    auth_know_servers(program->server.auth, AUTH_FROM_CONTROLLERS, addresses, count);
    free(list);
}

static void log_budget(const struct memory_settings *settings, const struct memory_plan *plan)
{
    uint64_t bytes = plan->sizes.budget_bytes;
    bool differs = settings->budget_bytes != 0 && settings->budget_bytes != bytes;
    log_event(differs ? LOG_WARN : LOG_INFO, "memory.budget", "bytes=%" PRIu64 " source=%s", bytes,
              plan->source);
}

/* server_live_flag.apply */
static int apply_memory(void *context, uint64_t budget_bytes, char *why, size_t why_size)
{
    struct program *program = context;
    struct memory_settings settings = program->memory;
    settings.budget_bytes = budget_bytes;
    int error = memory_settings_check(&settings, why, why_size);
    if (error != 0) {
        return error;
    }
    const struct system_memory system = system_memory_read("");
    program->memory_plan = memory_plan_make(&settings, &system);
    memory_governor_set_plan(program->governor, &program->memory_plan);
    log_budget(&settings, &program->memory_plan);
    return 0;
}

/* The state machine's own folder within --data. */
static enum server_exit open_machine(struct program *program)
{
    char path[VFS_PATH_BYTES_MAX];
    char why[WHY_BYTES] = "";
    int error = vfs_path(path, program->server.settings.data, "state");
    store_failure_guard(note_damage, program);
    server_unlink_gently(program->server.settings.disk_reserve_bytes);
    const struct memory_plan plan = program->memory_plan;
    log_budget(&program->memory, &plan);
    const struct cache_limits limits = memory_plan_divide(&plan, NULL);
    program->store_options.memtable_bytes = plan.sizes.memtable_bytes;
    program->store_options.block_cache_bytes = limits.block_bytes;
    program->store_options.table_bytes_min = plan.table_bytes_min;
    program->store_options.compaction_threads =
        program->compaction_threads != 0
            ? (uint32_t)program->compaction_threads
            : server_limits_compaction_threads(cpu_count(), plan.sizes.budget_bytes);
    program->store_options.tracks_garbage = true;
    program->store_options.reserve_bytes = program->server.settings.disk_reserve_bytes;
    program->store_options.reserve = server_room_reserve;
    if (error == 0) {
        error =
            store_rocksdb_open(path, &program->store_options, &program->tables, why, sizeof(why));
    }
    if (error == 0) {
        struct write_buffer_options options = {
            .table_bytes_max = program->store_options.memtable_bytes,
            .first_table_bytes =
                program->memory.memtable_bytes == 0 ? STORE_MEMTABLE_BYTES_DEFAULT : 0,
            .seed = rng_seed_from_system(),
            .row_cache_bytes = limits.row_bytes,
            .warms_cache = true,
            .tables_max = plan.queued_memtables_max,
        };
        error = write_buffer_open(&program->tables, &options, &program->store);
    }
    if (error == 0) {
        error =
            memory_governor_create(&plan, &program->store, &program->tables, &program->governor);
    }
    if (error == 0) {
        struct kv_machine_options options = {
            .group_id = program->group_id,
            .store = &program->store,
            .vfs = vfs_system(),
            .replica_id = program->server.settings.id,
            .hash_seed = rng_seed_from_system(),
            .changed = table_changed,
            .keys_changed = keys_changed,
            .changes_bytes_max = plan.sizes.watch_history_bytes,
            .copy_sent = copy_sent,
            .context = program,
            .reads_together = true,
        };
        error = kv_machine_create(&options, &program->machine, why, sizeof(why));
    }
    if (error != 0) {
        return server_main_cannot_open(&program->server, error, why);
    }
    return SERVER_EXIT_OK;
}

/* The instance ID of the confirmed controllers. 0: not known yet. */
static uint64_t find_controllers(const struct program *program)
{
    struct cluster_identity identity = {0};
    struct controller_client *client = NULL;
    char why[WHY_BYTES];
    if (strchr(program->controllers, ',') != NULL &&
        controller_client_create(program->server.rpc, clock_system(), program->controllers,
                                 program->server.cluster_id, rng_seed_from_system(), &client, why,
                                 sizeof(why)) == 0 &&
        controller_client_identify(client, clock_now_ns(clock_system()) + 2 * NS_PER_S, &identity,
                                   why, sizeof(why)) != 0) {
        log_event(LOG_WARN, "controllers.ambiguous", "text=\"%s\"", why);
    }
    controller_client_destroy(client);
    return identity.instance_id;
}

static enum server_exit open_mover(struct program *program)
{
    static struct watch_checks watch_checks = WATCH_CHECKS_INITIALIZER; /* of all replicas */
    char why[WHY_BYTES] = "";
    program->controllers_id = find_controllers(program);
    struct mover_runtime_options options = {
        .controllers_instance_id = program->controllers_id,
        .cluster_id = program->server.cluster_id,
        .group_id = program->group_id,
        .clock = clock_system(),
        .rpc = program->server.rpc,
        .controllers = program->controllers,
        .seed = program->server.node.seed ^
                0x6d6f766572ull, /* not the sequence of the election's timeouts */
        .watch_checks = &watch_checks,
        .config_heard = config_heard,
        .roles_heard = roles_heard,
        .roles_complete = roles_complete,
        .stamp_request = stamp_request,
        .context = program,
    };
    int error = mover_runtime_create(&options, &program->mover, why, sizeof(why));
    if (error == 0) {
        error = founding_guard_create(
            &(struct founding_guard_options){.rpc = options.rpc,
                                             .clock = options.clock,
                                             .controllers = options.controllers,
                                             .cluster_id = options.cluster_id,
                                             .controllers_instance_id = program->controllers_id,
                                             .group_id = options.group_id,
                                             .seed = rng_seed_from_system(),
                                             .is_new = program->new_group},
            &program->guard, why, sizeof(why));
        program->server.node.may_found = founding_guard_may_found;
        program->server.node.may_found_context = program->guard;
    }
    if (error != 0) {
        server_main_complain("--controllers: %s", why[0] != '\0' ? why : err_text(error));
        return SERVER_EXIT_USAGE;
    }
    return SERVER_EXIT_OK;
}

static enum server_exit open_api(struct program *program)
{
    const struct server *server = &program->server;
    program->api = api_create(&(struct api_clients_options){.rpc = server->rpc,
                                                            .auth = server->auth,
                                                            .controllers = program->controllers,
                                                            .cluster_id = server->cluster_id});
    forward_by_stored_config(program);
    int error = api_add_methods(program->api, server->rpc_server);
    if (error != 0) {
        server_main_complain("cannot start: %s", err_text(error));
        return SERVER_EXIT_FAILURE;
    }
    return SERVER_EXIT_OK;
}

static enum server_exit open_node(struct program *program)
{
    char why[WHY_BYTES] = "";
    struct state_machine machine = kv_machine_ops(program->machine);
    struct node_observer observer = {
        .role_changed = role_changed, .members_committed = members_committed, .context = program};
    int error = node_create(&program->server.node, &machine, &observer, program->server.rpc,
                            &program->node, why, sizeof(why));
    if (error != 0) {
        return server_main_cannot_open(&program->server, error, why);
    }
    return SERVER_EXIT_OK;
}

static int create_workers(struct program *program)
{
    /* One account's scans leave half of the cores to others. */
    const struct worker_pool_size readers = {
        .threads = 3 * ACCOUNT_READ_THREADS_MAX,
        .account_threads =
            cpu_count() >= 2 * ACCOUNT_READ_THREADS_MAX ? ACCOUNT_READ_THREADS_MAX : 1};
    const struct worker_pool_size writers = {.threads = 3, .account_threads = 1};
    int error = worker_create_pool(readers, &program->worker);
    error = error != 0 ? error : worker_create(&program->watch_worker);
    error = error != 0 ? error : worker_create_pool(writers, &program->write_worker);
    error = error != 0 ? error : worker_create(&program->hash_worker);
    error = error != 0 ? error : worker_create(&program->move_worker);
    return error != 0 ? error : worker_create_background(&program->count_worker);
}

static enum server_exit open_services(struct program *program)
{
    int error = create_workers(program);
    error = error != 0 ? error
                       : reclaimer_create(&(struct reclaimer_options){.node = program->node,
                                                                      .machine = program->machine,
                                                                      .buffer = &program->store,
                                                                      .rocksdb = &program->tables},
                                          &program->reclaimer);
    if (error == 0) {
        program->comparer = comparer_create(&(struct comparer_options){
            .cluster_id = program->server.cluster_id,
            .group_id = program->group_id,
            .node = program->node,
            .rpc = program->server.rpc,
            .clock = clock_system(),
        });
        program->service = kv_service_create(&(struct kv_service_options){
            .cluster_id = program->server.cluster_id,
            .version = SHARDKV_VERSION,
            .node = program->node,
            .machine = program->machine,
            .rpc = program->server.rpc,
            .worker = program->worker,
            .watch_worker = program->watch_worker,
            .write_worker = program->write_worker,
            .hash_worker = program->hash_worker,
            .comparer = program->comparer,
            .reclaimer = program->reclaimer,
            .clock = clock_system(),
            .counts_always = program->server.settings.metrics != NULL,
            .slow_ns = program->server.settings.slow_ns,
            .auth = program->server.auth,
        });
        program->moves = move_service_create(&(struct move_service_options){
            .cluster_id = program->server.cluster_id,
            .group_id = program->group_id,
            .clock = clock_system(),
            .node = program->node,
            .machine = program->machine,
            .worker = program->move_worker,
            .counter = program->count_worker,
            .status = program->service,
            .comparer = program->comparer,
        });
        error = node_add_methods(program->node, program->server.rpc_server);
    }
    struct scrubber *scrubber = NULL;
    if (error == 0) {
        error = scrubber_create(&(struct scrubber_options){.node = program->node,
                                                           .machine = program->machine,
                                                           .comparer = program->comparer,
                                                           .clock = clock_system(),
                                                           .rate_bytes = program->scrub_rate_bytes,
                                                           .every_ns = program->scrub_every_ns},
                                &scrubber);
        atomic_store(&program->scrubber, scrubber);
    }
    error =
        error != 0 ? error : kv_service_add_methods(program->service, program->server.rpc_server);
    error =
        error != 0 ? error : move_service_add_methods(program->moves, program->server.rpc_server);
    error = error != 0 ? error
                       : mover_runtime_start(program->mover, program->node, program->machine,
                                             program->service);
    error = error != 0 ? error
                       : quota_exchange_create(
                             &(struct quota_exchange_options){
                                 .cluster_id = program->server.cluster_id,
                                 .controllers_instance_id = program->controllers_id,
                                 .group_id = program->group_id,
                                 .clock = clock_system(),
                                 .rpc = program->server.rpc,
                                 .controllers = program->controllers,
                                 .seed = rng_seed_from_system(),
                                 .service = program->service,
                             },
                             &program->quotas);
    if (error != 0) {
        server_main_complain("cannot start: %s", err_text(error));
        return SERVER_EXIT_FAILURE;
    }
    return SERVER_EXIT_OK;
}

/* exporter_tell_fn */
static void tell_metrics(void *context, struct buf *out)
{
    const struct program *program = context;
    kv_service_tell_metrics(program->service, out);
    store_rocksdb_metrics(&program->tables, out);
    memory_governor_metrics(program->governor, out);
}

/* A destination may be waiting for what the other replicas count, and the server for its answer. */
static void stopping(void *context)
{
    const struct program *program = context;
    api_stop(program->api, program->server.settings.stop_grace_ns);
    comparer_stop(program->comparer);
    reclaimer_stop(program->reclaimer);
}

static enum server_exit open_monitor(struct program *program)
{
    return monitor_open(&(struct monitor_options){.server = &program->server,
                                                  .node = program->node,
                                                  .kind = METHOD_BY_REPLICAS,
                                                  .version = SHARDKV_VERSION,
                                                  .tell = tell_metrics,
                                                  .stopping = stopping,
                                                  .context = program},
                        &program->monitor);
}

/* In the order that lets everyone still find what he may call: what answers last goes last. */
static void close_all(struct program *program)
{
    monitor_close(program->monitor);
    reclaimer_destroy(program->reclaimer);
    quota_exchange_destroy(program->quotas);
    mover_runtime_destroy(program->mover);
    founding_guard_destroy(program->guard);
    kv_service_stop(program->service);
    worker_destroy(program->worker);
    worker_destroy(program->watch_worker);
    worker_destroy(program->write_worker);
    worker_destroy(program->hash_worker);
    worker_destroy(program->move_worker);
    worker_destroy(program->count_worker);
    struct scrubber *scrubber = atomic_load(&program->scrubber);
    scrubber_stop(scrubber);
    comparer_destroy(program->comparer);
    atomic_store(&program->scrubber, NULL);
    kv_service_destroy(program->service);
    move_service_destroy(program->moves);
    if (program->node != NULL) {
        node_destroy(program->node);
    }
    if (program->machine != NULL && !scope_has_failed(scope_current()) &&
        kv_machine_settle(program->machine) != 0) {
        log_event(LOG_WARN, "store.not_settled", "next_start=replays the log");
    }
    kv_machine_destroy(program->machine);
    scrubber_destroy(scrubber);
    api_destroy(program->api);
    memory_governor_destroy(program->governor);
    write_buffer_close(&program->store);
    store_rocksdb_close(&program->tables);
    store_failure_guard(NULL, NULL);
    server_main_close(&program->server);
}

/* server_program.check */
static int check_flags(const void *context, char *why, size_t why_size)
{
    const struct program *program = context;
    char part[WHY_BYTES];
    int error = controller_addresses_check(program->controllers, part, sizeof(part));
    if (error != 0) {
        snprintf(why, why_size, "--controllers: %s", part);
        return error;
    }
    return memory_settings_check(&program->memory, why, why_size);
}

static_assert((int)STORE_FAILURE_EXIT == (int)SERVER_EXIT_DISK, "one table of exit codes");

/* recover_encode_fn: the discarded entries may have issued versions and handed over shards. */
static void encode_recovered(struct buf *command)
{
    kv_command_encode(&(struct kv_command){.kind = KV_COMMAND_RECOVERY_BEGIN,
                                           .number = clock_wall_ns(clock_system()) / NS_PER_US},
                      command);
}

/* After an error, everything is closed again. */
static enum server_exit start(struct program *program)
{
    const struct system_memory system = system_memory_read("");
    program->memory_plan = memory_plan_make(&program->memory, &system);
    /* The RPC server's limits follow this, and the memory governor does not exist yet. */
    if (program->server.hosted == NULL ||
        budget_limit(budget_client_memory()) < program->memory_plan.client_bytes) {
        budget_set_limit(budget_client_memory(), program->memory_plan.client_bytes);
    }
    program->server.memtable_bytes = program->memory_plan.sizes.memtable_bytes;
    enum server_exit code = server_main_open(&program->server, program->group_id);
    if (code != SERVER_EXIT_OK) {
        return code;
    }
    program->store_options.statistics = program->server.settings.metrics != NULL;
    know_controllers(program);
    code = open_mover(program);
    code = code != SERVER_EXIT_OK ? code : open_machine(program);
    code = code != SERVER_EXIT_OK ? code : open_api(program);
    code = code != SERVER_EXIT_OK ? code : open_node(program);
    code = code != SERVER_EXIT_OK ? code : open_services(program);
    code = code != SERVER_EXIT_OK ? code : open_monitor(program);
    if (code == SERVER_EXIT_OK) {
        server_reload_add(&program->server,
                          (struct server_live_flag){"memory", apply_memory, program});
        program->server.access_tick = access_tick;
        program->server.access_context = program;
        code = server_main_start(&program->server, program->node);
    }
    if (code != SERVER_EXIT_OK) {
        close_all(program);
    }
    return code;
}

static enum server_exit parse_and_start(struct program *program, int argc, char **argv,
                                        struct hosted *hosted)
{
    const uint64_t mib = 1024 * 1024;
    program->scrub_rate_bytes = SCRUB_RATE_DEFAULT;
    program->scrub_every_ns = SCRUB_EVERY_DEFAULT;
    const struct flag flags[] = {
        {"group", FLAG_UINT, &program->group_id, 1, UINT64_MAX, true, "SHARDKV_GROUP", "N",
         "id of the group this replica belongs to"},
        {"controllers", FLAG_STRING, &program->controllers, 0, 0, true, "SHARDKV_CONTROLLERS",
         "LIST", "addresses of the shard controllers: HOST:PORT,HOST:PORT,..."},
        {"new-group", FLAG_BOOL, &program->new_group, 0, 0, false, NULL, NULL,
         "declare that this group has never had data. Needed only if the group joined before its "
         "first start and the controllers' upgrade from 0.1.0 is not finalized"},
        {"memory", FLAG_BYTES, &program->memory.budget_bytes, 0, MEMORY_BUDGET_BYTES_MAX, false,
         "SHARDKV_MEMORY", "SIZE",
         "memory budget of this replica, at least 128MiB; 0: a quarter of the machine's memory, "
         "and at most half of the cgroup's limit; reloaded on SIGHUP"},
        {"memtable-size", FLAG_BYTES, &program->memory.memtable_bytes, 0, 1024 * mib, false, NULL,
         "SIZE",
         "size of a memtable, which buffers writes until they are flushed to an SST file; up to "
         "two exist at once; 0: sized from --memory"},
        {"block-cache-size", FLAG_BYTES, &program->memory.block_cache_bytes, 0, 65536 * mib, false,
         NULL, "SIZE",
         "memory for caching SST blocks, indexes and filters; 0: sized from --memory"},
        {"row-cache-size", FLAG_BYTES, &program->memory.row_cache_bytes, 0, 65536 * mib, false, NULL,
         "SIZE",
         "memory for caching rows; if all rows fit, reads do not search SST files; 0: sized from "
         "--memory"},
        {"watch-history-size", FLAG_BYTES, &program->memory.watch_history_bytes, 0, 65536 * mib,
         false, NULL, "SIZE",
         "memory for the log of recent key changes; used only while there are watchers; 0: sized "
         "from --memory"},
        {"compaction-threads", FLAG_UINT, &program->compaction_threads, 0, 16, false, NULL, "N",
         "number of concurrent compactions, and of threads that share a large one; 0: from 1 to 4, "
         "by the cores and --memory"},
        {"scrub-rate", FLAG_BYTES, &program->scrub_rate_bytes, 0, 65536 * mib, false, NULL, "SIZE",
         "bytes per second that a scrub reads to compare this replica with the others; 0: scrub "
         "only on request"},
        {"scrub-every", FLAG_DURATION, &program->scrub_every_ns, NS_PER_S, 8760 * 3600 * NS_PER_S,
         false, NULL, "TIME", "interval between the starts of two scrubs"},
    };
    static_assert(sizeof(flags) == sizeof(program->flags));
    memcpy(program->flags, flags, sizeof(flags));
    program->description = (struct server_program){
        .name = "shardkv",
        .summary = "Run one replica of a shard group, which stores the keys of the shards assigned "
                   "to it.",
        .version = SHARDKV_VERSION,
        .examples = "shardkv --cluster prod --group 1 --id 1 --data /var/lib/shardkv/1 "
                    "--peers 1=a:7100,2=b:7100,3=c:7100 --controllers a:7000,b:7000,c:7000 "
                    "--tls-ca ca.pem --tls-cert a.pem --tls-key a.key\n"
                    "shardkv --config /etc/shardkv/1.conf\n"
                    "shardkv --config /etc/shardkv/1.conf --check",
        .details = "To have replicas placed and repaired automatically, see `shardkv node --help`.",
        .flags = program->flags,
        .flag_count = FLAG_COUNT,
        .check = check_flags,
        .check_context = program,
        .controllers = &program->controllers,
    };
    enum server_exit code = SERVER_EXIT_OK;
    if (!server_main_parse(&program->description, argc, argv, &program->server, &code)) {
        return code;
    }
    program->server.hosted = hosted;
    return start(program);
}

/* hosted_program.open */
static enum server_exit open_replica(int argc, char **argv, struct hosted *hosted,
                                     struct server **out)
{
    struct program *program = mem_calloc(1, sizeof(*program));
    enum server_exit code = parse_and_start(program, argc, argv, hosted);
    *out = program->server.running != NULL ? &program->server : NULL;
    if (*out == NULL) {
        free(program);
    }
    return code;
}

/* hosted_program.close */
static void close_replica(struct server *server)
{
    static_assert(offsetof(struct program, server) == 0);
    struct program *program = (struct program *)server;
    close_all(program);
    free(program);
}

int main(int argc, char **argv)
{
    rpc_keep_openssl_at_exit();
    if (argc > 1 && strcmp(argv[1], "recover") == 0) {
        return recover_main("shardkv", encode_recovered, argc - 1, argv + 1, stdin);
    }
    if (argc > 1 && strcmp(argv[1], "node") == 0) {
        const struct system_memory system = system_memory_read("");
        uint64_t half = system.machine_bytes / 2;
        uint64_t allowed = system.cgroup_bytes / 4 * 3;
        return agent_main(argc - 1, argv + 1, half < allowed ? half : allowed, encode_recovered);
    }
    if (argc > 1 && strcmp(argv[1], "host") == 0) {
        return (int)host_main(argc - 1, argv + 1,
                              (struct hosted_program){open_replica, close_replica});
    }
    struct server *server = NULL;
    enum server_exit code = open_replica(argc, argv, NULL, &server);
    if (server != NULL) {
        server_main_run(server);
        close_replica(server);
    }
    return (int)code;
}
