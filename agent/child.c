/* See child.h. */
#include "agent/child.h"

#include "base/log_stderr.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <signal.h>
#include <stdarg.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

enum { SETTINGS_BYTES_MAX = 128 * 1024, EXIT_NOT_STARTED = 127 };

/* The flags that the node sets. Neither a settings file nor the environment may. */
static const char *const reserved[] = {
    "cluster",      "id",         "listen",   "peers",   "data",          "group",
    "controllers",  "new-group",  "shards",   "memory",  "snapshot-rate", "metrics",
    "metrics-tls",  "tls-ca",     "tls-cert", "tls-key", "log-level",     "log-format",
    "cpu-priority", "join-token", NULL,
};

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
        return !is_among(reserved, variable + 8, size - 8);
    }
    return strncmp(variable, "NOTIFY_SOCKET=", 14) != 0 && strncmp(variable, "WATCHDOG_", 9) != 0;
}

/* Runs between fork and exec, so it calls only async-signal-safe functions. SIGHUP stays blocked,
 * so that an early reload does not kill the server. */
static void become_child(pid_t parent, int log_fd, char **arguments, char **environment)
{
    sigset_t blocked;
    (void)sigemptyset(&blocked);
    (void)sigaddset(&blocked, SIGHUP);
    (void)sigprocmask(SIG_SETMASK, &blocked, NULL);
    (void)setsid(); /* Ctrl-C goes to the node alone, which then stops its replicas */
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);
    if (prctl(PR_SET_PDEATHSIG, SIGTERM) == 0 && getppid() == parent && null >= 0 &&
        dup2(log_fd, STDERR_FILENO) >= 0 && dup2(null, STDIN_FILENO) >= 0 &&
        dup2(null, STDOUT_FILENO) >= 0) {
        closefrom(STDERR_FILENO + 1);
        (void)execve(arguments[0], arguments, environment);
    }
    _exit(EXIT_NOT_STARTED);
}

/* takes the words */
static pid_t spawn(struct words *arguments)
{
    static char supervised[] = "SHARDKV_SUPERVISED=1";
    ARRAY(char *) environment = {0};
    for (char **variable = environ; *variable != NULL; variable++) {
        if (is_inherited(*variable)) {
            ARRAY_PUSH(&environment, *variable);
        }
    }
    ARRAY_PUSH(&environment, supervised);
    ARRAY_PUSH(&environment, NULL);
    ARRAY_PUSH(&arguments->list, NULL);
    pid_t parent = getpid();
    int log_fd = log_stderr_fd();
    pid_t pid = _Fork(); /* without the fork handlers of gRPC and the client library */
    if (pid == 0) {
        become_child(parent, log_fd, arguments->list.items, environment.items);
    }
    int fork_errno = errno;
    for (size_t i = 0; i < arguments->list.count; i++) {
        free(arguments->list.items[i]);
    }
    ARRAY_DEINIT(&arguments->list);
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

static void add_arguments(const struct child_common *common, const struct replica_spec *spec,
                          struct words *words)
{
    const struct supervisor_options *options = &common->options;
    const struct agent_settings *settings = options->settings;
    bool is_controller = spec->name.group_id == 0;
    char text[VFS_PATH_BYTES_MAX];
    add(words, "%s", common->programs[is_controller]);
    if (!is_controller) {
        add(words, "--group=%" PRIu64, spec->name.group_id);
        /* The node knows the controllers, wherever they move. */
        add(words, "--controllers=%s", options->address);
    }
    add(words, "--id=%" PRIu64, spec->name.id);
    add(words, "--cluster=%s", common->cluster != NULL ? common->cluster : "none");
    agent_listen_address(options->address, spec->port_offset, text);
    add(words, "--listen=%s", text);
    child_path(common, spec->name, "", text);
    add(words, "--data=%s", text);
    add(words, "--log-level=%s", settings->log_level);
    add(words, "--log-format=%s", settings->log_format);
    add(words, "--cpu-priority=%" PRIu64, settings->cpu_priority);
    if (spec->peers != NULL) {
        add(words, "--peers=%s", spec->peers);
    }
    if (spec->peers != NULL && is_controller) {
        add(words, "--new-group");
        add(words, "--shards=%u", spec->shard_count);
    }
    if (settings->metrics != NULL) {
        topology_address(options->address, spec->port_offset + TOPOLOGY_PORT_METRICS, text);
        add(words, "--metrics=127.0.0.1%s", strrchr(text, ':'));
    }
    if (options->tls->ca != NULL) {
        add(words, "--tls-ca=%s", options->tls->ca);
        add(words, "--tls-cert=%s", options->tls->certificate);
        add(words, "--tls-key=%s", options->tls->key);
    }
    /* A cluster that has just been secured must not accept plaintext, even briefly. */
    if (options->tls->ca != NULL && settings->tls.ca == NULL) {
        add(words, "--tls-mode=required");
    }
}

pid_t child_start(const struct child_common *common, const struct replica_spec *spec)
{
    struct words words = {0};
    char path[VFS_PATH_BYTES_MAX];
    add_arguments(common, spec, &words);
    child_path(common, spec->name, ".conf", path);
    add(&words, "--config=%s", path);
    return spawn(&words);
}

/* ---- settings ---- */

bool child_find_programs(struct child_common *common)
{
    char *self = common->programs[false];
    ssize_t size = readlink("/proc/self/exe", self, VFS_PATH_BYTES_MAX - sizeof("/shardctrler"));
    self[size > 0 ? size : 0] = '\0';
    const char *slash = strrchr(self, '/');
    (void)snprintf(common->programs[true], VFS_PATH_BYTES_MAX, "%.*s/shardctrler",
                   slash != NULL ? (int)(slash - self) : 0, self);
    if (access(common->programs[true], X_OK) != 0) {
        server_main_complain("cannot run %s: %s; install shardctrler in the directory of shardkv",
                             common->programs[true], strerror(errno));
        return false;
    }
    return true;
}

/* Returns the first of `flags` that a settings file names, or empty bytes. A NUL follows the text. */
static struct bytes find_setting(const struct buf *text, const char *const *flags)
{
    const char *line = text->size > 0 ? (const char *)text->data : "";
    for (; *line != '\0'; line += *line == '\n') {
        line += strspn(line, " \t\r\xef\xbb\xbf");
        size_t size = strcspn(line, " \t=\r\n");
        if (is_among(flags, line, size)) {
            return bytes_of(line, size);
        }
        line += strcspn(line, "\n");
    }
    return (struct bytes){0};
}

static bool program_accepts(const struct child_common *common, bool is_controller, const char *path)
{
    struct words words = {0};
    const struct replica_spec spec = {.name = {is_controller ? 0 : 1, 1},
                                      .port_offset = TOPOLOGY_PORT_FIRST};
    add_arguments(common, &spec, &words);
    add(&words, "--config=%s", path);
    add(&words, "--check");
    int status = 0;
    pid_t pid = spawn(&words);
    return pid > 0 && waitpid(pid, &status, 0) == pid && status == 0;
}

static bool read_settings(const struct child_common *common, bool is_controller, struct buf *out)
{
    const struct agent_settings *settings = common->options.settings;
    const char *path = is_controller ? settings->controller_config : settings->server_config;
    if (path == NULL) {
        return true;
    }
    int error = vfs_read_all(vfs_system(), path, SETTINGS_BYTES_MAX, out);
    if (error != 0) {
        server_main_complain("cannot read %s: %s", path, err_text(error));
        return false;
    }
    *buf_reserve(out, 1) = '\0';
    struct bytes name = find_setting(out, reserved);
    if (name.size > 0) {
        server_main_complain("%s: the node sets '%.*s' itself; remove that line", path,
                             (int)name.size, (const char *)name.data);
        return false;
    }
    return program_accepts(common, is_controller, path);
}

bool child_read_settings(struct child_common *common)
{
    struct buf texts[2] = {0};
    bool valid = read_settings(common, false, &texts[0]) && read_settings(common, true, &texts[1]);
    for (size_t i = 0; i < 2; i++) {
        buf_deinit(valid ? &common->extra_settings[i] : &texts[i]);
        common->extra_settings[i] = valid ? texts[i] : common->extra_settings[i];
    }
    return valid;
}

int child_write_settings(const struct child_common *common, struct replica_name name)
{
    char path[VFS_PATH_BYTES_MAX];
    struct buf text = {0};
    struct buf present = {0};
    const struct buf *extra = &common->extra_settings[name.group_id == 0];
    buf_append_bytes(&text, buf_view(extra));
    buf_printf(&text, "\n# This file is generated by shardkv node.\nsnapshot-rate = %" PRIu64 "\n",
               common->snapshot_bytes_per_s);
    if (find_setting(extra, timing_flags).size == 0) {
        buf_append_bytes(&text, bytes_of_string(TIMING));
    }
    if (name.group_id != 0) {
        buf_printf(&text, "memory = %" PRIu64 "\n", common->memory_bytes);
    }
    child_path(common, name, ".conf", path);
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
    buf_deinit(&common->extra_settings[0]);
    buf_deinit(&common->extra_settings[1]);
    free(common->cluster);
}
