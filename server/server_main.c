/* The bootstrap of a server; see server_main.h. One thread at a time. Only stop_wait sees signals. */
#include "server/server_main.h"

#include "base/assert.h"
#include "base/exposure.h"
#include "base/flags/secrets.h"
#include "base/log.h"
#include "base/log/log_stderr.h"
#include "base/min_max.h"
#include "base/rng.h"
#include "base/threads/scope.h"
#include "proto/instance_id.h"
#include "proto/shard_hash.h"
#include "server/host/hosted.h"
#include "server/server_access.h"
#include "server/server_data.h"
#include "server/server_flags.h"
#include "server/server_limits.h"
#include "server/server_notify.h"
#include "server/server_process.h"
#include "server/server_room.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { WHY_BYTES = 512 };

const char server_main_exit_help[] =
    "Exit codes:\n"
    "  0  clean shutdown\n"
    "  1  other failure\n"
    "  2  invalid or missing flag\n"
    "  3  cannot listen\n"
    "  4  the data directory is in use by another process\n"
    "  5  the data directory belongs to another cluster, group or replica\n"
    "  6  the data directory is corrupt, full or unreadable\n"
    "  7  under systemd, instead of 6: the data is corrupt and no other replica has a copy";

enum server_exit server_exit_of_error(int error)
{
    switch (error) {
    case 0:
        return SERVER_EXIT_OK;
    case ERR_BUSY:
        return SERVER_EXIT_LOCKED;
    case ERR_WRONG_CLUSTER:
    case ERR_WRONG_REPLICA:
    case ERR_WRONG_GROUP:
        return SERVER_EXIT_IDENTITY;
    case ERR_CORRUPT:
    case ERR_IO:
    case ERR_NO_SPACE:
        return SERVER_EXIT_DISK;
    default:
        return SERVER_EXIT_FAILURE;
    }
}

void server_main_complain(const char *format, ...)
{
    char text[WHY_BYTES * 2];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    secret_hide_in_message(text);
    fprintf(stderr, "error: %s\n", text);
}

/* ---- the process ----------------------------------------------------------------------------- */

/* The supervisor may share its terminal with this process, and sends SIGHUP only to reload. */
static bool is_supervised(void)
{
    const char *value = getenv("SHARDKV_SUPERVISED");
    return value != NULL && strcmp(value, "1") == 0;
}

bool server_main_stops_on(int signal_number)
{
    /* A server that was started in a terminal exits when that is closed. */
    return signal_number == SIGTERM || signal_number == SIGINT ||
           (signal_number == SIGHUP && !is_supervised() && isatty(log_stderr_fd()) != 0);
}

uint64_t server_main_tend(struct server *server, int signal_number)
{
    struct node *node = server->running;
    bool owns_process = server->hosted == NULL;
    if (signal_number == SERVER_YIELD_SIGNAL && is_supervised()) {
        node_yield_leadership(node, SERVER_YIELD_NS);
    }
    if (signal_number == SIGHUP) {
        server_flags_reload(server);
    }
    if (owns_process && signal_number == SIGHUP) {
        rpc_reload_tls(server->rpc);
    }
    if (owns_process) {
        server_limits_trim();
    }
    server_listen_log_exposure(server);
    server_data_tend(server, node);
    return server_room_tend(server, node, &server->room);
}

/* Returns the signal that stops the server. */
static int stop_wait(struct server *server)
{
    struct server_notify notify;
    server_notify_ready(&notify, server->running);
    uint64_t interval_ns = notify.watchdog_ns / 3; /* one may come late */
    if (interval_ns == 0 || interval_ns > SERVER_TRIM_INTERVAL_S * NS_PER_S) {
        interval_ns = SERVER_TRIM_INTERVAL_S * NS_PER_S;
    }
    sigset_t set = server_process_signals();
    int number = -1;
    do {
        uint64_t wait_ns = min_of(interval_ns, server_main_tend(server, number));
        server_notify_tend(&notify, server->running);
        const struct timespec wait = {(time_t)(wait_ns / NS_PER_S), (long)(wait_ns % NS_PER_S)};
        number = sigtimedwait(&set, NULL, &wait);
    } while (!server_main_stops_on(number));
    server_notify_stopping();
    if (is_supervised()) {
        sigdelset(&set, SIGHUP); /* a late reload must not cut the shutdown short */
    }
    /* A second one, from a person who will not wait, ends the process at once. */
    pthread_sigmask(SIG_UNBLOCK, &set, NULL);
    return number;
}

static enum server_exit rpc_open(struct server *server)
{
    struct server_settings settings = server->settings;
    settings.listen = server->listen;
    enum server_exit code = SERVER_EXIT_OK;
    if (server->hosted != NULL) {
        server->rpc = hosted_resources(server->hosted)->rpc;
    } else {
        code = server_process_open_rpc(&settings, &server->rpc);
    }
    if (code != SERVER_EXIT_OK) {
        return code;
    }
    struct rpc_server_options options = rpc_server_options_default(server->listen);
    options.slow_ns = settings.slow_ns;
    int error = rpc_server_create(server->rpc, &options, &server->rpc_server);
    if (error != 0) {
        server_main_complain("cannot create the RPC server for %s: %s", server->listen,
                             err_text(error));
        return SERVER_EXIT_FAILURE;
    }
    return SERVER_EXIT_OK;
}

/* Who may do what, from the first call on. */
static enum server_exit auth_open(struct server *server)
{
    char why[WHY_BYTES] = "";
    const struct auth_options options = {.vfs = vfs_system(),
                                         .dir = server->settings.data,
                                         .uses_tls = server->settings.tls_ca != NULL,
                                         .is_controller = server->node.group_id == 0,
                                         .group_id = server->node.group_id,
                                         .audit_log = server->settings.audit_log,
                                         .audit_writes = server->settings.audit_writes};
    int error = auth_create(&options, &server->auth, why, sizeof(why));
    if (error != 0) {
        server_main_complain("%s", why);
        return server_exit_of_error(error);
    }
    const char *addresses[RAFT_MEMBERS_MAX];
    for (size_t i = 0; i < server->peers.count; i++) {
        addresses[i] = server->peers.members[i].address;
    }
    auth_know_servers(server->auth, AUTH_FROM_PEERS, addresses, server->peers.count);
    rpc_server_set_guard(server->rpc_server, auth_guard(server->auth));
    return SERVER_EXIT_OK;
}

static void node_options_fill(struct server *server, uint64_t group_id)
{
    struct server_settings *s = &server->settings;
    server->cluster_id = cluster_id_of_name(s->cluster);
    server->node = node_options_default();
    server->node.cluster_id = server->cluster_id;
    server->node.group_id = group_id;
    server->node.replica_id = s->id;
    server->node.dir = s->data;
    server->node.dir_is_locked = true;
    server->node.members = server->peers.members;
    server->node.member_count = server->peers.count;
    server->node.tick_ns = s->tick_ns;
    server->node.election_ticks = (uint32_t)(s->election_timeout_ns / s->tick_ns);
    server->node.heartbeat_ticks = (uint32_t)(s->heartbeat_ns / s->tick_ns);
    /* After a refused connection, gRPC and the transport each back off for up to a second. */
    server->node.sole_voter_wait_ticks =
        (uint32_t)(min_of(10 * s->election_timeout_ns, 3 * NS_PER_S) / s->tick_ns);
    server->node.lease_reads = s->lease_reads;
    server->node.keeps_level = s->keep_way_back;
    server->node.slow_ns = s->slow_ns;
    server->node.mailbox_bytes_max = s->mailbox_bytes;
    server->node.cache_bytes_max = s->log_cache_bytes;
    if (s->flush_log_bytes != 0) {
        server->node.flush_log_bytes = s->flush_log_bytes;
    }
    server->node.segment_bytes = s->segment_bytes;
    server->node.clock = clock_system();
    server->node.vfs = vfs_system();
    server->node.seed = rng_seed_from_system();
    if (server->hosted != NULL) {
        server->node.shared_log = hosted_resources(server->hosted)->shared_log;
        server->node.confirm_board = hosted_resources(server->hosted)->confirm_board;
    }
}

enum server_exit server_main_open(struct server *server, uint64_t group_id)
{
    if (server->hosted == NULL) {
        char context[96];
        snprintf(context, sizeof(context), "group=%llu node=%llu", (unsigned long long)group_id,
                 (unsigned long long)server->settings.id);
        log_set_context(context);
        if (server_process_start(&server->settings) != SERVER_EXIT_OK) {
            server_main_close(server);
            return SERVER_EXIT_FAILURE;
        }
    }
    server_listen_log_choice(server);
    node_options_fill(server, group_id);
    server_notify_status("opening the data in %s", server->settings.data);
    enum server_exit code = server_data_open(server);
    server_room_fit_log(server);
    code = code != SERVER_EXIT_OK ? code : rpc_open(server);
    code = code != SERVER_EXIT_OK ? code : auth_open(server);
    if (code != SERVER_EXIT_OK) {
        server_main_close(server);
    } else {
        server->tls_transition = tls_transition_create(server);
    }
    return code;
}

/* rpc_filter_fn. It runs before authorization, so that a client of another cluster is not denied
 * by rules that do not apply to it. */
static int check_instance(void *node, struct bytes request)
{
    return node_check_instance(node, instance_id_of_request(request));
}

static enum server_exit listen_and_start(struct server *server, struct node *node)
{
    server_flags_apply(server, node);
    node_set_status_hook(node, server_listen_fill_status, server);
    rpc_server_set_filter(server->rpc_server, check_instance, node);
    int error = tls_transition_start(server->tls_transition, node);
    if (error != 0) {
        tls_transition_stop(server->tls_transition);
        server_main_complain("cannot start: %s", err_text(error));
        return SERVER_EXIT_FAILURE;
    }
    error = rpc_server_start(server->rpc_server);
    if (error != 0) {
        tls_transition_stop(server->tls_transition);
        server_main_complain("cannot listen on %s: %s", server->listen,
                             error == ERR_EXISTS    ? "the address is in use"
                             : error == ERR_INVALID ? "it is not an address of this machine"
                                                    : err_text(error));
        return SERVER_EXIT_ADDRESS;
    }
    error = node_start(node);
    if (error != 0) {
        server_main_complain("cannot start: %s", err_text(error));
        tls_transition_stop(server->tls_transition);
        rpc_server_shutdown(server->rpc_server, 0);
        return SERVER_EXIT_FAILURE;
    }
    server_listen_log_exposure(server);
    log_event(LOG_INFO, "ready", "listen=%s port=%u cluster=%s members=%zu data=%s", server->listen,
              (unsigned)rpc_server_port(server->rpc_server), server->settings.cluster,
              server->peers.count, server->settings.data);
    return SERVER_EXIT_OK;
}

enum server_exit server_main_start(struct server *server, struct node *node)
{
    enum server_exit code = server_access_start(server, node);
    code = code != SERVER_EXIT_OK ? code : listen_and_start(server, node);
    if (code != SERVER_EXIT_OK) {
        server_access_stop(server);
        return code;
    }
    server->running = node;
    return SERVER_EXIT_OK;
}

void server_main_stop(struct server *server, int signal_number)
{
    ASSERT(server->running != NULL);
    log_event(LOG_INFO, "stopping", "signal=%s", sigabbrev_np(signal_number));
    if (scope_has_failed(scope_current())) {
        server->settings.stop_grace_ns = 0; /* no reply can leave */
    }
    if (server->stopping != NULL) {
        server->stopping(server->stopping_context);
    }
    node_stop(server->running);
    tls_transition_stop(server->tls_transition);
    rpc_server_shutdown(server->rpc_server, server->settings.stop_grace_ns);
    log_event(LOG_INFO, "stopped", "listen=%s", server->listen);
    server_access_stop(server);
    server->running = NULL;
}

void server_main_run(struct server *server)
{
    ASSERT(server->hosted == NULL);
    server_main_stop(server, stop_wait(server));
}

void server_main_close(struct server *server)
{
    if (server->rpc_server != NULL) {
        rpc_server_destroy(server->rpc_server);
        server->rpc_server = NULL;
    }
    auth_destroy(server->auth);
    server->auth = NULL;
    tls_transition_destroy(server->tls_transition);
    server->tls_transition = NULL;
    if (server->rpc != NULL && server->hosted == NULL) {
        rpc_destroy(server->rpc);
    }
    server->rpc = NULL;
    if (server->has_data_lock) {
        (void)close(server->data_lock);
        server->has_data_lock = false;
    }
    flag_file_deinit(&server->config);
}
