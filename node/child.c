/* See child.h.
 *
 * Replicas use their node as --controllers. The node passes memory budgets and the repair rate
 * through a config file and SIGHUP. */
#include "node/child.h"

#include "base/exposure.h"
#include "base/host.h"
#include "base/log/log_ring.h"
#include "base/log/log_stderr.h"
#include "base/min_max.h"
#include "base/text/text_file.h"
#include "base/threads/cpu_count.h"
#include "node/recent_logs.h"
#include "server/server_limits.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

enum { SETTINGS_BYTES_MAX = 128 * 1024, GATEWAY_BYTES_MIN = 96 << 20, EXIT_NOT_STARTED = 127 };
enum { SIGNAL_EXIT_BASE = 128 };

/* The flags that the node sets. Neither a settings file nor the environment may. */
static const char *const reserved[] = {
    "cluster",     "id",        "listen",  "peers",         "data",       "group",
    "controllers", "new-group", "shards",  "snapshot-rate", "metrics",    "metrics-tls",
    "tls-ca",      "tls-cert",  "tls-key", "log-level",     "log-format", "cpu-priority",
    "join-token",  "insecure",  NULL,
};

/* The settings file of a controller or gateway may replace its share. */
static const char *const memory_flags[] = {"memory", NULL};
static const char *const compaction_flags[] = {"compaction-threads", NULL};

/* A gateway has the node's certificate, so its clients must never act as its own user. */
static const char *const anonymous_flags[] = {"allow-anonymous", NULL};
static const char *const listen_tls_flags[] = {"listen-tls-cert", "listen-tls-key", NULL};
static const char *const client_ca_flags[] = {"listen-tls-ca", NULL};
static const char *const advertise_flags[] = {"advertise-client-url", NULL};

/* Heartbeats are most of an idle replica's work, and a node has several replicas, so it sends them
 * less often than a lone server. It leaves the timing alone if the operator sets any part of it. That
 * includes leases, which must not outlast the election timeout of a replica that is run by hand. */
#define TIMING "heartbeat = 250ms\nelection-timeout = 750ms\n"
static const char *const timing_flags[] = {"tick", "heartbeat", "election-timeout", "lease-reads",
                                           NULL};

/* `name` is a flag, or an environment variable without its prefix. */
static bool is_among(const char *const *flags, const char *name, size_t size)
{
    for (; *flags != NULL; flags++) {
        size_t k = 0;
        while (k < size && (name[k] == '_' ? '-' : name[k] | 0x20) == (*flags)[k]) {
            k++;
        }
        if (k == size && (*flags)[k] == '\0') {
            return true;
        }
    }
    return false;
}

/* Returns the first of `flags` that a settings file names, or empty bytes. A NUL follows the text. */
static struct bytes find_setting(const struct buf *text, const char *const *flags)
{
    const char *line = text->size > 0 ? (const char *)text->data : "";
    for (; *line != '\0'; line += *line == '\n') {
        line += strspn(line, " \t");
        size_t size = strcspn(line, " \t=\r\n");
        if (is_among(flags, line, size)) {
            return bytes_of(line, size);
        }
        line += strcspn(line, "\n");
    }
    return (struct bytes){0};
}

static uint64_t size_setting(const struct buf *settings, const char *flag, uint64_t default_bytes)
{
    struct bytes name = find_setting(settings, (const char *const[]){flag, NULL});
    char text[64] = "";
    uint64_t bytes = 0;
    if (name.size > 0) {
        (void)sscanf((const char *)name.data + name.size, "%*[ \t=\"']%63[^ \t\r\n\"'#]", text);
    }
    return parse_size_bytes(text, &bytes) == 0 ? bytes : default_bytes;
}

/* ---- processes ---- */

struct words {
    ARRAY(char *) list;
};

__attribute__((format(printf, 2, 3))) static void add(struct words *words, const char *format, ...)
{
    char word[2 * VFS_PATH_BYTES_MAX];
    va_list arguments;
    va_start(arguments, format);
    (void)vsnprintf(word, sizeof(word), format, arguments);
    va_end(arguments);
    ARRAY_PUSH(&words->list, mem_strdup(word));
}

static bool is_inherited(const char *variable)
{
    size_t size = strcspn(variable, "=");
    if (strncmp(variable, "SHARDKV_", 8) == 0) {
        return !is_among(reserved, variable + 8, size - 8) &&
               !is_among(memory_flags, variable + 8, size - 8);
    }
    return strncmp(variable, "NOTIFY_SOCKET=", 14) != 0 && strncmp(variable, "WATCHDOG_", 9) != 0;
}

struct child_files {
    int log;
    int ring;  /* for the recent log, or -1 */
    int input; /* or -1 */
};

/* Runs between fork and exec, so it calls only async-signal-safe functions. SIGHUP stays blocked,
 * so that an early reload does not kill the server. */
static void become_child(pid_t parent, struct child_files files, char **arguments,
                         char **environment)
{
    sigset_t blocked;
    (void)sigemptyset(&blocked);
    (void)sigaddset(&blocked, SIGHUP);
    (void)sigprocmask(SIG_SETMASK, &blocked, NULL);
    (void)setsid(); /* Ctrl-C goes to the node alone, which then stops its replicas */
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (prctl(PR_SET_PDEATHSIG, SIGTERM) == 0 && getppid() == parent && null >= 0 &&
        dup2(files.log, STDERR_FILENO) >= 0 &&
        dup2(files.input >= 0 ? files.input : null, STDIN_FILENO) >= 0 &&
        dup2(null, STDOUT_FILENO) >= 0) {
        bool has_ring = files.ring >= 0 && dup2(files.ring, LOG_RING_INHERITED_FD) >= 0;
        closefrom((has_ring ? LOG_RING_INHERITED_FD : STDERR_FILENO) + 1);
        (void)execve(arguments[0], arguments, environment);
    }
    _exit(EXIT_NOT_STARTED);
}

/* gives, for child_command_line_free; takes the words. */
static char **command_line_of(struct words *words)
{
    ARRAY_PUSH(&words->list, NULL);
    return words->list.items;
}

void child_command_line_free(char **words)
{
    for (char **word = words; *word != NULL; word++) {
        free(*word);
    }
    free((void *)words);
}

int child_exit_code(int wait_status)
{
    return WIFEXITED(wait_status) ? WEXITSTATUS(wait_status)
                                  : SIGNAL_EXIT_BASE + WTERMSIG(wait_status);
}

/* takes the command line. */
static pid_t spawn(const struct agent_settings *settings, char **arguments,
                   struct child_files files)
{
    static char insecure[] = EXPOSURE_VARIABLE "=true";
    static char supervised[] = "SHARDKV_SUPERVISED=1";
    static char run_by_node[] = "SHARDKV_RUN_BY_NODE=1";
    ARRAY(char *) environment = {0};
    for (char **variable = environ; *variable != NULL; variable++) {
        if (is_inherited(*variable)) {
            ARRAY_PUSH(&environment, *variable);
        }
    }
    if (settings->insecure) {
        ARRAY_PUSH(&environment, insecure);
    }
    ARRAY_PUSH(&environment, supervised);
    ARRAY_PUSH(&environment, run_by_node);
    ARRAY_PUSH(&environment, NULL);
    pid_t parent = getpid();
    pid_t pid = _Fork(); /* without the fork handlers of gRPC and the client library */
    if (pid == 0) {
        become_child(parent, files, arguments, environment.items);
    }
    int fork_errno = errno;
    child_command_line_free(arguments);
    ARRAY_DEINIT(&environment);
    errno = fork_errno;
    return pid;
}

void child_path(const struct child_common *common, struct replica_name name, const char *suffix,
                char out[VFS_PATH_BYTES_MAX])
{
    (void)snprintf(out, VFS_PATH_BYTES_MAX, "%s/replicas/%" PRIu64 "-%" PRIu64 "%s",
                   common->options.dir, name.group_id, name.id, suffix);
}

void child_settings_path(const char *dir, enum child_kind kind, char out[VFS_PATH_BYTES_MAX])
{
    const char *name = kind == CHILD_SERVER       ? "replicas/data"
                       : kind == CHILD_CONTROLLER ? "replicas/controller"
                                                  : node_gateways[kind - CHILD_FIRST_GATEWAY].file;
    (void)snprintf(out, VFS_PATH_BYTES_MAX, "%s/%s.conf", dir, name);
}

static void add_replica_arguments(const struct child_common *common,
                                  const struct replica_spec *spec, struct words *words)
{
    const struct supervisor_options *options = &common->options;
    bool is_controller = spec->name.group_id == 0;
    char text[VFS_PATH_BYTES_MAX];
    if (!is_controller) {
        add(words, "--group=%" PRIu64, spec->name.group_id);
    }
    add(words, "--id=%" PRIu64, spec->name.id);
    add(words, "--cluster=%s", common->cluster != NULL ? common->cluster : "none");
    agent_listen_address(options->address, spec->port_offset, text);
    add(words, "--listen=%s", text);
    child_path(common, spec->name, "", text);
    add(words, "--data=%s", text);
    add(words, "--cpu-priority=%" PRIu64, options->settings->cpu_priority);
    if (spec->peers != NULL) {
        add(words, "--peers=%s", spec->peers);
    }
    if (spec->peers != NULL && is_controller) {
        add(words, "--new-group");
        add(words, "--shards=%u", spec->shard_count);
    }
    /* A cluster that has just been secured must not accept plaintext, even briefly. */
    if (options->tls->ca != NULL && options->settings->tls.ca == NULL) {
        add(words, "--tls-mode=required");
    }
}

static void add_gateway_arguments(const struct supervisor_options *options, uint64_t id,
                                  const struct buf *extra, struct words *words)
{
    const char *listen = options->settings->gateways[id].listen;
    bool is_secure = options->tls->ca != NULL;
    bool has_own_tls = find_setting(extra, listen_tls_flags).size > 0;
    add(words, "--listen=%s", listen);
    if (is_secure && !has_own_tls) {
        add(words, "--listen-tls-cert=%s", options->tls->certificate);
        add(words, "--listen-tls-key=%s", options->tls->key);
    }
    if (is_secure && node_gateways[id].identifies_by_certificate) {
        add(words, "--listen-tls-ca=%s", options->tls->ca);
    }
    /* The node's certificate is valid for the host of its address. */
    if (node_gateways[id].advertises_url && host_is_wildcard(listen) &&
        find_setting(extra, advertise_flags).size == 0) {
        add(words, "--advertise-client-url=%s://%.*s%s",
            is_secure || has_own_tls ? "https" : "http",
            (int)(strrchr(options->address, ':') - options->address), options->address,
            strrchr(listen, ':'));
    }
}

static void add_tls_arguments(const struct supervisor_options *options, struct words *words)
{
    if (options->tls->ca != NULL) {
        add(words, "--tls-ca=%s", options->tls->ca);
        add(words, "--tls-cert=%s", options->tls->certificate);
        add(words, "--tls-key=%s", options->tls->key);
    }
}

/* `extra` is the text of the operator's settings file. */
static void add_arguments(const struct child_common *common, const struct replica_spec *spec,
                          const struct buf *extra, struct words *words)
{
    const struct supervisor_options *options = &common->options;
    const struct agent_settings *settings = options->settings;
    enum child_kind kind = child_kind_of(spec->name);
    add(words, "%s", common->programs[kind]);
    if (child_is_gateway(spec->name)) {
        add_gateway_arguments(options, spec->name.group_id, extra, words);
    } else {
        add_replica_arguments(common, spec, words);
    }
    if (kind == CHILD_SERVER && find_setting(extra, compaction_flags).size == 0) {
        uint32_t cpus = cpu_count() / (uint32_t)max_of(common->data_replica_count, 1);
        add(words, "--compaction-threads=%u",
            server_limits_compaction_threads(cpus, common->memory.replica));
    }
    if (kind != CHILD_CONTROLLER) {
        /* The node knows the controllers, wherever they move. */
        add(words, "--controllers=%s", options->address);
    }
    add(words, "--log-level=%s", settings->log_level);
    add(words, "--log-format=%s", settings->log_format);
    if (settings->metrics != NULL) {
        add(words, "--metrics=127.0.0.1:0"); /* the child reports the port that it gets */
    }
    add_tls_arguments(options, words);
}

char **child_command_line(const struct child_common *common, const struct replica_spec *spec)
{
    struct words words = {0};
    char path[VFS_PATH_BYTES_MAX];
    add_arguments(common, spec, &common->extra_settings[child_kind_of(spec->name)], &words);
    child_settings_path(common->options.dir, child_kind_of(spec->name), path);
    add(&words, "--config=%s", path);
    return command_line_of(&words);
}

pid_t child_start(const struct child_common *common, const struct replica_spec *spec)
{
    return spawn(common->options.settings, child_command_line(common, spec),
                 (struct child_files){log_stderr_fd(), recent_logs_open(spec->name), -1});
}

pid_t child_start_host(const struct child_common *common, uint32_t trunk_offset, int socket)
{
    const struct supervisor_options *options = &common->options;
    const struct agent_settings *settings = options->settings;
    struct words words = {0};
    char address[ADDRESS_BYTES_MAX];
    agent_listen_address(options->address, trunk_offset, address);
    add(&words, "%s", common->programs[CHILD_SERVER]);
    add(&words, "host");
    add(&words, "--data=%s", options->dir);
    add(&words, "--listen=%s", address);
    add(&words, "--cpu-priority=%" PRIu64, settings->cpu_priority);
    add(&words, "--rpc-threads=%" PRIu64,
        size_setting(&common->extra_settings[CHILD_SERVER], "rpc-threads", 0));
    add(&words, "--log-level=%s", settings->log_level);
    add(&words, "--log-format=%s", settings->log_format);
    add_tls_arguments(options, &words);
    return spawn(settings, command_line_of(&words),
                 (struct child_files){log_stderr_fd(), recent_logs_open(RECENT_LOGS_HOST), socket});
}

/* ---- settings ---- */

static bool find_sibling(const char *self, const char *name, char out[VFS_PATH_BYTES_MAX])
{
    const char *slash = strrchr(self, '/');
    (void)snprintf(out, VFS_PATH_BYTES_MAX, "%.*s/%s", slash != NULL ? (int)(slash - self) : 0,
                   self, name);
    if (access(out, X_OK) != 0) {
        server_main_complain("cannot run %s: %s; install %s in the directory of shardkv", out,
                             strerror(errno), name);
        return false;
    }
    return true;
}

enum { SELF_BYTES_MAX = VFS_PATH_BYTES_MAX - sizeof("/shardkv-redis") };

static void find_self(char out[SELF_BYTES_MAX])
{
    ssize_t size = readlink("/proc/self/exe", out, SELF_BYTES_MAX - 1);
    out[size > 0 ? size : 0] = '\0';
}

/* A node without a backup schedule needs no shardctl, so it is looked up only now. */
pid_t child_start_backups(const struct supervisor_options *options, const char *cluster, int socket)
{
    struct words words = {0};
    char self[SELF_BYTES_MAX];
    char program[VFS_PATH_BYTES_MAX];
    find_self(self);
    if (!find_sibling(self, "shardctl", program)) {
        return -1;
    }
    add(&words, "%s", program);
    add(&words, "backup");
    add(&words, "schedule");
    add(&words, "run");
    add(&words, "--controllers=%s", options->address);
    add(&words, "--cluster=%s", cluster);
    add_tls_arguments(options, &words);
    return spawn(options->settings, command_line_of(&words), (struct child_files){socket, -1, -1});
}

bool child_find_programs(struct child_common *common)
{
    char self[SELF_BYTES_MAX];
    find_self(self);
    memcpy(common->programs[CHILD_SERVER], self, strlen(self) + 1);
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        if (common->options.settings->gateways[id].listen != NULL &&
            !find_sibling(self, node_gateways[id].program,
                          common->programs[CHILD_FIRST_GATEWAY + id])) {
            return false;
        }
    }
    return find_sibling(self, "shardctrler", common->programs[CHILD_CONTROLLER]);
}

static bool program_accepts(const struct child_common *common, enum child_kind kind,
                            const char *path, const struct buf *text)
{
    struct words words = {0};
    struct replica_spec spec = {.name = {kind == CHILD_SERVER, 1},
                                .port_offset = TOPOLOGY_PORT_FIRST};
    if (kind >= CHILD_FIRST_GATEWAY) {
        spec.name = (struct replica_name){.group_id = kind - CHILD_FIRST_GATEWAY};
    }
    add_arguments(common, &spec, text, &words);
    add(&words, "--config=%s", path);
    add(&words, "--check");
    int status = 0;
    pid_t pid = spawn(common->options.settings, command_line_of(&words),
                      (struct child_files){log_stderr_fd(), -1, -1});
    return pid > 0 && waitpid(pid, &status, 0) == pid && status == 0;
}

static bool read_settings(const struct child_common *common, enum child_kind kind, struct buf *out)
{
    const struct agent_settings *settings = common->options.settings;
    const struct node_gateway *gateway =
        kind >= CHILD_FIRST_GATEWAY ? &node_gateways[kind - CHILD_FIRST_GATEWAY] : NULL;
    const char *path = gateway != NULL ? settings->gateways[kind - CHILD_FIRST_GATEWAY].config
                       : kind == CHILD_CONTROLLER ? settings->controller_config
                                                  : settings->server_config;
    if (path == NULL) {
        return true;
    }
    const char *reason = NULL;
    if (text_file_read(path, SETTINGS_BYTES_MAX, out, &reason) != 0) {
        server_main_complain("cannot read %s: %s", path, reason);
        return false;
    }
    struct bytes name = find_setting(out, reserved);
    name = name.size == 0 && kind == CHILD_SERVER ? find_setting(out, memory_flags) : name;
    if (name.size == 0 && gateway != NULL && gateway->identifies_by_certificate &&
        common->options.tls->ca != NULL) {
        name = find_setting(out, client_ca_flags);
    }
    if (name.size > 0) {
        server_main_complain("%s: the node sets '%.*s' itself; remove that line", path,
                             (int)name.size, (const char *)name.data);
        return false;
    }
    if (gateway != NULL && find_setting(out, anonymous_flags).size > 0) {
        server_main_complain("%s: with 'allow-anonymous', clients would act as this node; run "
                             "%s separately, with a user of its own",
                             path, gateway->program);
        return false;
    }
    return program_accepts(common, kind, path, out);
}

bool child_read_settings(struct child_common *common)
{
    struct buf texts[CHILD_KIND_COUNT] = {0};
    bool valid = true;
    for (enum child_kind kind = 0; kind < CHILD_KIND_COUNT && valid; kind++) {
        valid = read_settings(common, kind, &texts[kind]);
    }
    for (size_t i = 0; i < CHILD_KIND_COUNT; i++) {
        buf_deinit(valid ? &common->extra_settings[i] : &texts[i]);
        common->extra_settings[i] = valid ? texts[i] : common->extra_settings[i];
    }
    return valid;
}

uint64_t child_disk_reserve(const struct child_common *common)
{
    const char *value = getenv("SHARDKV_DISK_RESERVE");
    uint64_t bytes = 0;
    if (value != NULL && parse_size_bytes(value, &bytes) == 0) {
        return bytes;
    }
    return size_setting(&common->extra_settings[CHILD_SERVER], "disk-reserve",
                        SERVER_DISK_RESERVE_DEFAULT);
}

/* The gateways divide their default share equally. */
static uint64_t gateway_memory(const struct child_common *common, enum child_kind kind)
{
    const struct agent_settings *settings = common->options.settings;
    const struct buf *extra = &common->extra_settings[kind];
    uint64_t count = 0;
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        count += settings->gateways[id].listen != NULL;
    }
    uint64_t share = memory_shares_default(settings->memory_bytes).gateway / max_of(count, 1);
    /* A gateway's budget must not undercut a limit that the operator has set. */
    uint64_t client_bytes = max_of(size_setting(extra, "total-client-memory", 0),
                                   size_setting(extra, "client-memory", 0));
    return size_setting(extra, "memory",
                        max_of(max_of(share, GATEWAY_BYTES_MIN), 2 * client_bytes));
}

struct memory_shares child_memory_shares(const struct child_common *common)
{
    const struct agent_settings *settings = common->options.settings;
    struct memory_shares shares = memory_shares_default(settings->memory_bytes);
    shares.gateway = 0;
    for (enum node_gateway_id id = 0; id < NODE_GATEWAY_COUNT; id++) {
        if (settings->gateways[id].listen != NULL) {
            shares.gateway += gateway_memory(common, CHILD_FIRST_GATEWAY + id);
        }
    }
    shares.controller =
        size_setting(&common->extra_settings[CHILD_CONTROLLER], "memory", shares.controller);
    return shares;
}

int child_write_settings(const struct child_common *common, enum child_kind kind)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf text = {0};
    struct buf present = {0};
    const struct buf *extra = &common->extra_settings[kind];
    buf_append_bytes(&text, buf_view(extra));
    buf_printf(&text, "\n# This file is generated by shardkv node.\n");
    if (kind < CHILD_FIRST_GATEWAY) {
        buf_printf(&text, "snapshot-rate = %" PRIu64 "\n", common->snapshot_bytes_per_s);
    }
    if (kind < CHILD_FIRST_GATEWAY && find_setting(extra, timing_flags).size == 0) {
        buf_append_bytes(&text, bytes_of_string(TIMING));
    }
    if (find_setting(extra, memory_flags).size == 0) {
        uint64_t share = kind == CHILD_SERVER       ? common->memory.replica
                         : kind == CHILD_CONTROLLER ? common->memory.controller
                                                    : gateway_memory(common, kind);
        buf_printf(&text, "memory = %" PRIu64 "\n", share);
    }
    child_settings_path(common->options.dir, kind, path);
    int error = 0;
    /* A replica must be able to restart on a full disk. */
    if (vfs_read_all(vfs_system(), path, 2 * SETTINGS_BYTES_MAX, &present) != 0 ||
        !bytes_equal(buf_view(&present), buf_view(&text))) {
        char *slash = strrchr(path, '/');
        *slash = '\0';
        error = vfs_write_atomic(vfs_system(), path, slash + 1, buf_view(&text));
    }
    buf_deinit(&text);
    buf_deinit(&present);
    return error;
}

void child_common_deinit(struct child_common *common)
{
    for (size_t i = 0; i < CHILD_KIND_COUNT; i++) {
        buf_deinit(&common->extra_settings[i]);
    }
    free(common->cluster);
}
