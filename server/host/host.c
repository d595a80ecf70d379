/* See host.h. Main thread. */
#include "server/host/host.h"

#include "base/interpose/server_accept.h"
#include "base/limits/budget.h"
#include "base/log.h"
#include "base/log/log_stderr.h"
#include "base/min_max.h"
#include "base/node/self_report.h"
#include "base/rng.h"
#include "base/rpc/bundle/bundle.h"
#include "base/vfs/file_lock.h"
#include "raft/replica/confirm/confirm_board.h"
#include "raft/wal/shared_log.h"
#include "server/server_limits.h"
#include "server/server_process.h"

#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    WHY_BYTES = 512,
    CLIENT_BYTES_AT_START = 64 << 20, /* until the replicas have set their budgets */
    FILES_RESERVED = 16384,           /* each store keeps up to 256 open */
    SEGMENT_BYTES_MAX = 4 << 20,
    SEGMENT_BYTES_MIN = 256 << 10,
    SEGMENT_SHARE = 512, /* of the disk */
};
/* A replica that cannot be closed, for example because its disk hangs, ends the process. Closing can
 * take long, because RocksDB waits for compactions. */
#define STOP_NS (60 * NS_PER_S)

struct replica_host {
    struct server_settings settings;
    struct host_resources resources;
    struct rpc_server *trunk_server;
    int signals;      /* a signalfd */
    uint64_t stop_ns; /* when it was asked to stop; 0: it was not */
    ARRAY(struct hosted *) replicas;
};

/* ---- startup ---- */

static bool parse_flags(int argc, char **argv, struct server_settings *settings)
{
    *settings = (struct server_settings){.log_level = "info", .log_format = "text"};
    const struct flag flags[] = {
        {.name = "data", .kind = FLAG_STRING, .value = &settings->data, .required = true},
        {.name = "listen", .kind = FLAG_STRING, .value = &settings->listen, .required = true},
        {.name = "log-level", .kind = FLAG_STRING, .value = &settings->log_level},
        {.name = "log-format", .kind = FLAG_STRING, .value = &settings->log_format},
        {.name = "tls-ca", .kind = FLAG_STRING, .value = &settings->tls_ca},
        {.name = "tls-cert", .kind = FLAG_STRING, .value = &settings->tls_certificate},
        {.name = "tls-key", .kind = FLAG_STRING, .value = &settings->tls_key},
        {.name = "cpu-priority", .kind = FLAG_UINT, .value = &settings->cpu_priority, .max = 20},
        {.name = "rpc-threads", .kind = FLAG_UINT, .value = &settings->rpc_threads, .max = 16},
    };
    const struct flag_set set = {
        .program = "shardkv host", .flags = flags, .count = sizeof(flags) / sizeof(flags[0])};
    char message[WHY_BYTES] = "";
    int positional_count = 0;
    char **positional = (char **)mem_calloc((size_t)argc + 1, sizeof(*positional));
    enum log_level level = LOG_INFO;
    enum log_format format = LOG_TEXT;
    bool is_valid = flags_parse(&set, argc, argv, positional, &positional_count, message,
                                sizeof(message)) == 0 &&
                    positional_count == 0 && log_level_parse(settings->log_level, &level) &&
                    log_format_parse(settings->log_format, &format);
    free((void *)positional);
    if (!is_valid) {
        server_main_complain("%s", message[0] != '\0' ? message : "the flags are invalid");
    }
    return is_valid;
}

/* The node then replays the shared log, and starts another host. */
static void end_process(void *context, const char *what)
{
    (void)context;
    log_event(LOG_ERROR, "host.fatal", "what=\"%s\"", what);
    server_main_complain("%s", what);
    log_stderr_flush();
    _exit(SERVER_EXIT_DISK);
}

static uint64_t segment_bytes_for(const char *dir)
{
    struct statvfs disk;
    uint64_t bytes = SEGMENT_BYTES_MAX;
    bool is_known = statvfs(dir, &disk) == 0 && disk.f_blocks > 0;
    while (is_known && bytes > SEGMENT_BYTES_MIN &&
           bytes > disk.f_blocks * disk.f_frsize / SEGMENT_SHARE) {
        bytes /= 2;
    }
    return bytes;
}

/* Replicas must be able to start on a full disk, so they do without a shared log that cannot open. */
static void open_shared_log(struct replica_host *host)
{
    char dir[VFS_PATH_BYTES_MAX];
    char why[WHY_BYTES] = "";
    const struct shared_log_options options = {
        .vfs = vfs_system(),
        .dir = dir,
        .segment_bytes = segment_bytes_for(host->settings.data),
        .fatal = end_process,
    };
    int error = vfs_path(dir, host->settings.data, HOST_SHARED_LOG_NAME);
    error = error != 0 ? error
                       : shared_log_open(&options, &host->resources.shared_log, why, sizeof(why));
    if (error != 0) {
        log_event(LOG_WARN, "host.no_shared_log", "error=%s why=\"%s\"", err_name(error), why);
    }
}

static enum server_exit open_host(struct replica_host *host)
{
    const struct server_settings *settings = &host->settings;
    enum server_exit code = server_process_start(settings);
    if (code != SERVER_EXIT_OK) {
        return code;
    }
    const sigset_t set = server_process_signals();
    host->signals = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
    host->resources.changed = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    int lock = -1; /* held until the process exits */
    int error = host->signals < 0 || host->resources.changed < 0
                    ? ERR_IO
                    : file_lock_take(settings->data, HOST_LOCK_NAME, &lock);
    if (error != 0) {
        server_main_complain("%s: %s", settings->data,
                             error == ERR_BUSY ? "the previous replica host is still running"
                                               : err_text(error));
        return server_exit_of_error(error);
    }
    server_accept_reserve_files(FILES_RESERVED);
    budget_set_limit(budget_client_memory(), CLIENT_BYTES_AT_START);
    code = server_process_open_rpc(settings, &host->resources.rpc);
    if (code != SERVER_EXIT_OK) {
        return code;
    }
    open_shared_log(host);
    host->resources.confirm_board = confirm_board_create(rng_seed_from_system());
    error = rpc_bundles_listen(host->resources.rpc, settings->listen, &host->trunk_server);
    if (error != 0) {
        log_event(LOG_WARN, "host.no_trunk", "listen=%s error=%s", settings->listen,
                  err_name(error));
    }
    return SERVER_EXIT_OK;
}

/* ---- the main loop ---- */

static void signal_all(struct replica_host *host, int number)
{
    if (number == SIGTERM && host->stop_ns == 0) {
        host->stop_ns = clock_now_ns(clock_system());
    }
    for (size_t i = 0; i < host->replicas.count; i++) {
        hosted_signal(host->replicas.items[i], number);
    }
}

static void take_signals(struct replica_host *host)
{
    struct signalfd_siginfo info;
    while (read(host->signals, &info, sizeof(info)) == sizeof(info)) {
        int number = info.ssi_signo == SIGINT ? SIGTERM : (int)info.ssi_signo;
        if (number == SIGHUP) {
            self_report_clear(SELF_FAULT_SETTINGS);
            rpc_reload_tls(host->resources.rpc);
        }
        signal_all(host, number);
    }
}

static void obey(struct replica_host *host, struct host_message *message)
{
    struct hosted *named = nullptr;
    for (size_t i = 0; i < host->replicas.count; i++) {
        named = hosted_is_named(host->replicas.items[i], message) ? host->replicas.items[i] : named;
    }
    if (strcmp(message->verb, "stop") == 0 && named != nullptr) {
        hosted_signal(named, SIGTERM);
    } else if (strcmp(message->verb, "start") == 0 && named == nullptr &&
               message->arguments.count > 0) {
        ARRAY_PUSH(&host->replicas, hosted_start(&host->resources, message));
    }
}

static void take_messages(struct replica_host *host)
{
    for (int error = 0; error != ERR_NOT_FOUND && host->stop_ns == 0;) {
        struct host_message message;
        error = host_message_receive(STDIN_FILENO, &message);
        if (error == 0) {
            obey(host, &message);
            host_message_deinit(&message);
        } else if (error == ERR_UNAVAILABLE) {
            signal_all(host, SIGTERM);
        }
    }
}

/* Returns how long the main loop may sleep. */
static uint64_t reap(struct replica_host *host)
{
    uint64_t wait_ns = SERVER_TRIM_INTERVAL_S * NS_PER_S;
    for (size_t i = host->replicas.count; i-- > 0;) {
        uint64_t failed_ns = hosted_failed_ns(host->replicas.items[i]);
        uint64_t since_ns = failed_ns != 0 ? failed_ns : host->stop_ns;
        if (hosted_reap(host->replicas.items[i])) {
            ARRAY_REMOVE(&host->replicas, i);
        } else if (since_ns != 0) {
            uint64_t stopping_ns = clock_now_ns(clock_system()) - since_ns;
            if (stopping_ns >= STOP_NS) {
                end_process(nullptr, "a replica does not stop");
            }
            wait_ns = min_of(wait_ns, STOP_NS - stopping_ns);
        }
    }
    return wait_ns;
}

static void run(struct replica_host *host)
{
    for (uint64_t wait_ns = 0; host->stop_ns == 0 || host->replicas.count > 0;) {
        struct pollfd files[] = {{.fd = host->signals, .events = POLLIN},
                                 {.fd = host->resources.changed, .events = POLLIN},
                                 {.fd = host->stop_ns != 0 ? -1 : STDIN_FILENO, .events = POLLIN}};
        (void)poll(files, sizeof(files) / sizeof(files[0]), (int)(wait_ns / NS_PER_MS) + 1);
        eventfd_t count = 0;
        (void)eventfd_read(host->resources.changed, &count);
        take_messages(host);
        take_signals(host);
        wait_ns = reap(host);
        server_limits_trim();
    }
}

enum server_exit host_main(int argc, char **argv, struct hosted_program program)
{
    static struct replica_host host;
    host.resources.program = program;
    if (getenv("SHARDKV_RUN_BY_NODE") == nullptr) {
        server_main_complain("only a node runs this command; see `shardkv node --help`");
        return SERVER_EXIT_USAGE;
    }
    enum server_exit code =
        parse_flags(argc, argv, &host.settings) ? open_host(&host) : SERVER_EXIT_USAGE;
    if (code == SERVER_EXIT_OK) {
        run(&host);
        rpc_server_destroy(host.trunk_server);
        shared_log_close(host.resources.shared_log);
        confirm_board_destroy(host.resources.confirm_board);
        rpc_destroy(host.resources.rpc);
        ARRAY_DEINIT(&host.replicas);
    }
    return code;
}
