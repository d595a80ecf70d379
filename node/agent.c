/* The node's process: startup, the main loop and shutdown. Signals are blocked in all threads, and
 * agent__wait takes them. */
#include "node/agent.h"

#include "base/interpose/server_abseil.h"
#include "base/interpose/server_verify.h"
#include "base/log.h"
#include "base/log/log_stderr.h"
#include "base/rng.h"
#include "base/rpc/tls/file_watch.h"
#include "base/threads/cpu_count.h"
#include "node/agent_internal.h"
#include "node/discovery.h"
#include "node/listeners/exposure.h"
#include "node/listeners/ports.h"
#include "node/memory/shares.h"
#include "node/recent_logs.h"
#include "node/recovery/recovery.h"
#include "server/api/memory.h"
#include "server/server_limits.h"
#include "server/tls/trust.h"

#include <signal.h>
#include <stdarg.h>
#include <unistd.h>

enum { PRIORITY_DEFAULT = 10 };
#define WARN_NS (30 * NS_PER_S)

void agent__fail(struct agent *agent, enum server_exit code, const char *format, ...)
{
    char text[1024];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    server_main_complain("%s", text);
    agent->exit_code = code;
    agent->is_stopping = true;
}

bool agent__check_listening(struct agent *agent, const char *address, int error)
{
    if (error != 0) {
        agent__fail(agent, SERVER_EXIT_ADDRESS, "cannot listen on %s: %s", address,
                    error == ERR_EXISTS    ? "the address is in use"
                    : error == ERR_INVALID ? "it is not an address of this machine, or the TLS "
                                             "files are unusable"
                                           : err_text(error));
    }
    return error == 0;
}

void agent__set_problem(struct agent *agent, const char *event, const char *format, ...)
{
    char text[2 * TEXT_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(text, sizeof(text), format, arguments);
    va_end(arguments);
    pthread_mutex_lock(&agent->mutex);
    (void)snprintf(agent->problem, sizeof(agent->problem), "%s", text);
    pthread_mutex_unlock(&agent->mutex);
    agent->warned_ns = event == agent->warned_event ? agent->warned_ns : 0;
    agent->warned_event = event != NULL ? event : agent->warned_event;
    if (event != NULL && log_rate_limit(&agent->warned_ns, clock_now_ns(clock_system()), WARN_NS)) {
        log_event(LOG_WARN, event, "text=\"%s\"", text);
    }
}

/* ---- signals ---- */

static sigset_t awaited_signals(void)
{
    static const int numbers[] = {SIGTERM, SIGINT, SIGHUP, SIGCHLD, SIGUSR1};
    sigset_t set;
    (void)sigemptyset(&set);
    for (size_t i = 0; i < sizeof(numbers) / sizeof(numbers[0]); i++) {
        (void)sigaddset(&set, numbers[i]);
    }
    return set;
}

void agent__wake(void)
{
    (void)kill(getpid(), SIGUSR1);
}

bool agent__wait(struct agent *agent, uint64_t ns)
{
    const sigset_t set = awaited_signals();
    uint64_t until_ns = clock_now_ns(clock_system()) + ns;
    while (!agent->is_stopping) {
        uint64_t wait_ns = supervisor_tend(agent->supervisor);
        uint64_t now_ns = clock_now_ns(clock_system());
        uint64_t left_ns = until_ns > now_ns ? until_ns - now_ns : 0;
        wait_ns = wait_ns < left_ns ? wait_ns : left_ns;
        int number = sigtimedwait(&set, NULL,
                                  &(struct timespec){.tv_sec = (time_t)(wait_ns / NS_PER_S),
                                                     .tv_nsec = (long)(wait_ns % NS_PER_S)});
        /* On a terminal, SIGHUP means that it was closed. */
        if (number == SIGTERM || number == SIGINT || (number == SIGHUP && agent->has_terminal)) {
            log_event(LOG_INFO, "stopping", "signal=%s", sigabbrev_np(number));
            agent->is_stopping = true;
        } else if (number == SIGHUP) {
            supervisor_reload(agent->supervisor);
            if (agent->rpc != NULL) {
                rpc_reload_tls(agent->rpc);
            }
        } else if (number == SIGUSR1 || (number < 0 && wait_ns == left_ns)) {
            break;
        }
    }
    return !agent->is_stopping;
}

/* ---- startup ---- */

static bool prepare_process(struct agent *agent)
{
    enum log_level level = LOG_INFO;
    enum log_format format = LOG_TEXT;
    (void)log_level_parse(agent->settings.log_level, &level);
    (void)log_format_parse(agent->settings.log_format, &format);
    log_set_level(level);
    log_set_format(format, NULL);
    server_limits_set(agent->settings.cpu_priority);
    const sigset_t set = awaited_signals();
    pthread_sigmask(SIG_BLOCK, &set, NULL);
    (void)signal(SIGPIPE, SIG_IGN);
    (void)signal(SIGCHLD, SIG_DFL); /* if it was ignored, there would be no exit codes */
    agent->has_terminal = isatty(STDERR_FILENO) != 0;
    if (node_link_create() != 0 || log_stderr_start() != 0) {
        agent__fail(agent, SERVER_EXIT_FAILURE,
                    "cannot start; check the limits on threads and open files");
        return false;
    }
    recent_logs_start();
    rpc_take_core_log();
    server_abseil_disable_deadlock_detection();
    server_verify_install();
    return true;
}

static bool open_rpc(struct agent *agent)
{
    struct tls_texts texts = {0};
    struct rpc_options options = rpc_options_default();
    int error = agent->tls.ca != NULL ? tls_texts_read(&agent->tls, &texts) : 0;
    if (error != 0) {
        agent__fail(agent, SERVER_EXIT_USAGE, "cannot read %s: %s", texts.failed_path,
                    err_text(error));
    }
    const struct rpc_tls tls = tls_texts_view(&texts);
    options.queue_count = server_limits_rpc_threads();
    options.grows = true;
    if (agent->tls.ca != NULL) {
        options.tls = &tls;
        options.tls_files = &agent->tls;
        options.ca_reloaded = tls_trust_reloaded;
    }
    if (error == 0 && (error = rpc_create(&options, &agent->rpc)) != 0) {
        agent__fail(agent, SERVER_EXIT_FAILURE, "cannot start: %s", err_text(error));
    }
    tls_texts_deinit(&texts);
    return error == 0;
}

static bool create_supervisor(struct agent *agent)
{
    const struct supervisor_options options = {&agent->settings, agent->dir, agent->address,
                                               &agent->tls};
    agent->backups = node_backups_create(&options);
    bool created = supervisor_create(&options, &agent->supervisor);
    agent->exit_code = created ? agent->exit_code : SERVER_EXIT_USAGE;
    return created;
}

/* `address` is NULL if it is not known. */
static bool check_ports(struct agent *agent, const char *address)
{
    char why[512];
    if (ports_collide(&agent->settings, address, why, sizeof(why))) {
        agent__fail(agent, SERVER_EXIT_USAGE, "%s", why);
        return false;
    }
    agent->hidden_listener = ports_find_hidden(&agent->settings);
    return true;
}

static bool open_ports(struct agent *agent)
{
    return open_rpc(agent) && agent__open_frontend(agent) && agent__open_observability(agent);
}

/* With the built-in CA, the main port needs the certificate that joining provides. */
static bool start(struct agent *agent)
{
    if (!prepare_process(agent) || !agent__open_state(agent) ||
        !check_ports(agent, agent->address) || !create_supervisor(agent)) {
        return false;
    }
    if (agent->security == AGENT_BUILTIN_CA) {
        agent__take_node_keys(agent, agent->state);
        node_link_set_builtin_ca();
    }
    agent->is_member = agent__has_cluster(agent);
    agent__set_problem(agent, NULL, "the node is starting");
    log_event(LOG_INFO, "node.starting", "address=%s data=%s tls=%s", agent->address, agent->dir,
              json_text(agent->state, "tls"));
    api_set_process_memory(memory_shares_default(agent->settings.memory_bytes).node);
    bool has_joined = agent->security == AGENT_BUILTIN_CA
                          ? agent__open_enrollment(agent) && agent__join(agent) && open_ports(agent)
                          : open_ports(agent) && agent__join(agent);
    if (has_joined) {
        agent__resume_replicas(agent);
        recovery_start(agent);
    }
    return has_joined && agent__move(agent) && agent__connect(agent);
}

static void stop(struct agent *agent)
{
    recovery_stop(agent);
    node_backups_destroy(agent->backups);
    agent__close_observability(agent);
    agent__stop_fitness(agent);
    agent__stop_frontend(agent);
    if (agent->enrollment_server != NULL) {
        rpc_server_shutdown(agent->enrollment_server, 0);
    }
    supervisor_destroy(agent->supervisor);
    controller_client_destroy(agent->controllers);
    agent__close_frontend(agent);
    agent__close_fitness(agent);
    if (agent->enrollment_server != NULL) {
        rpc_server_destroy(agent->enrollment_server);
    }
    struct rpc *rpcs[] = {agent->rpc, agent->plaintext_rpc};
    for (size_t i = 0; i < 2; i++) {
        if (rpcs[i] != NULL) {
            rpc_destroy(rpcs[i]);
        }
    }
    recovery_destroy(agent);
    json_decref(agent->state);
    json_decref(agent->saved_state);
    json_decref(agent->contact);
    json_decref(agent->init_request);
}

static void check_settings(struct agent *agent)
{
    const char *path = agent->settings.config.path;
    (void)snprintf(agent->address, sizeof(agent->address), "127.0.0.1:%d", TOPOLOGY_PORT_DEFAULT);
    agent->tls = agent->settings.tls;
    /* Some settings of the gateway need TLS. A check does not open the built-in CA's files. */
    bool is_enrolled = agent_has_certificate(agent->settings.data);
    if ((agent->settings.has_token || is_enrolled) && agent->tls.ca == NULL) {
        agent->tls = (struct rpc_tls_files){"ca.pem", "node.pem", "node.key"};
    }
    char why[512];
    char address[ADDRESS_BYTES_MAX];
    bool needs_no_lookup = agent->settings.listen != NULL || agent->settings.join_count == 0;
    bool has_address = needs_no_lookup && agent_choose_address(&agent->settings, address);
    if (agent_check_exposure(&agent->settings, has_address ? address : agent->address,
                             agent->tls.ca != NULL, why, sizeof(why)) != 0) {
        agent__fail(agent, SERVER_EXIT_USAGE, "%s", why);
    } else if (check_ports(agent, has_address ? address : NULL) && create_supervisor(agent)) {
        printf("%s: the settings are valid\n", path != NULL ? path : "shardkv node");
    }
}

int agent_main(int argc, char **argv, uint64_t default_memory_bytes, recover_encode_fn encode)
{
    if (argc > 1 && strcmp(argv[1], "recover") == 0) {
        return recovery_main(argc - 1, argv + 1);
    }
    static struct agent agent = {
        .settings = {.log_level = "info", .log_format = "text", .cpu_priority = PRIORITY_DEFAULT},
        .mutex = PTHREAD_MUTEX_INITIALIZER,
    };
    const uint64_t least_bytes = TOPOLOGY_NODE_OVERHEAD_BYTES + TOPOLOGY_REPLICA_BYTES_MIN;
    bool is_valid = agent_settings_parse(argc, argv, &agent.settings, &agent.exit_code);
    if (agent.settings.memory_bytes == 0) {
        agent.settings.memory_bytes =
            default_memory_bytes > least_bytes ? default_memory_bytes : least_bytes;
    }
    agent.run_id = rng_seed_from_system() >> 1 | 1;
    recovery_create(&agent, encode);
    agent.cores = cpu_count();
    if (is_valid && agent.settings.config.check) {
        check_settings(&agent);
    } else if (is_valid && start(&agent)) {
        for (uint64_t wait_ns = 0; agent__wait(&agent, wait_ns);) {
            wait_ns = agent__heartbeat(&agent);
            agent__tend_fitness(&agent);
            agent__catch_up_rotation(&agent);
            agent__tend_frontend(&agent);
            recovery_tend(&agent);
            discovery_tend(&agent);
            server_limits_trim();
        }
    }
    stop(&agent);
    flag_file_deinit(&agent.settings.config);
    return (int)agent.exit_code;
}
