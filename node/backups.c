/* See backups.h. */
#include "node/backups.h"

#include "base/log.h"
#include "base/threads/thread.h"
#include "cluster/control/backup_schedule.h"
#include "cluster/control/json_call.h"
#include "node/child.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#define PROBE_EVERY_NS   (5 * NS_PER_S)
#define PROBE_TIMEOUT_NS (20 * NS_PER_S)
enum { MESSAGES_MAX = 1000, TEXT_MAX = 1024 };

struct node_backups {
    struct supervisor_options options;
    json_t *report;   /* status, point, probed, found */
    uint64_t sent_ns; /* of the last heartbeat */

    pid_t pid; /* of the runner; 0: none */
    int socket;
    uint64_t lease_end_ns;
    bool is_stopping;
    char last_error[TEXT_MAX];

    json_t *probe_path; /* NULL: no probe is running */
    pthread_t probe;
    uint64_t probe_ns;
};

/* ---- the runner ---- */

static json_t *status_of(const struct node_backups *backups)
{
    return json_object_get(backups->report, "status");
}

/* A message is a status, or a line of the runner's standard error. */
static void take_message(struct node_backups *backups, char *text)
{
    static const char prefix[] = "error: backup: ";
    json_t *status = json_loads(text, 0, NULL);
    if (status != NULL) {
        (void)json_object_update_new(status_of(backups), status);
        return;
    }
    text[strcspn(text, "\n")] = '\0';
    for (char *at = text; *at != '\0'; at++) {
        *at = (char)(*at == '"' ? '\'' : *at < ' ' || *at > '~' ? '?' : *at);
    }
    if (strncmp(text, prefix, strlen(prefix)) == 0) {
        (void)snprintf(backups->last_error, TEXT_MAX, "%.1000s", text + strlen(prefix));
    }
    bool is_problem = strncmp(text, "error", 5) == 0 || strncmp(text, "warning", 7) == 0;
    log_event(is_problem ? LOG_WARN : LOG_INFO, "backup.output", "text=\"%s\"", text);
}

/* `failure` may be NULL. */
static void note_exit(struct node_backups *backups, const char *failure)
{
    (void)json_object_update_missing_new(
        status_of(backups), json_pack("{s:b, s:s*}", "exited", true, "failure", failure));
}

static void tend_runner(struct node_backups *backups)
{
    char text[BACKUP_MESSAGE_BYTES_MAX];
    if (backups->pid == 0) {
        return;
    }
    bool has_exited = waitpid(backups->pid, NULL, WNOHANG) == backups->pid;
    for (int i = 0; i < MESSAGES_MAX; i++) {
        ssize_t size = recv(backups->socket, text, sizeof(text) - 1, MSG_DONTWAIT);
        if (size > 0) {
            text[size] = '\0';
            take_message(backups, text);
        } else if (size == 0 || errno != ECONNRESET) { /* which precedes its last messages */
            break;
        }
    }
    bool has_expired = clock_now_ns(clock_system()) >= backups->lease_end_ns;
    if (has_exited) {
        note_exit(backups, backups->is_stopping || has_expired ? NULL : backups->last_error);
        (void)close(backups->socket);
        backups->pid = 0;
    } else if (has_expired) {
        (void)kill(backups->pid, SIGKILL);
    }
}

static void stop_runner(struct node_backups *backups)
{
    if (backups->pid != 0 && !backups->is_stopping) {
        backups->is_stopping = true;
        (void)kill(backups->pid, SIGTERM);
    }
}

static void start_runner(struct node_backups *backups, const char *cluster)
{
    int pair[2];
    if (backups->pid != 0) {
        (void)kill(backups->pid, SIGKILL);
        note_exit(backups,
                  "an earlier backup process does not exit; check the destination's mount");
        return;
    }
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, pair) != 0) {
        note_exit(backups, "cannot create a socket; check the limit on open files");
        return;
    }
    pid_t pid = child_start_backups(&backups->options, cluster, pair[1]);
    (void)close(pair[1]);
    if (pid < 0) {
        (void)close(pair[0]);
        note_exit(backups, "cannot run shardctl; install it in the directory of shardkv");
        return;
    }
    backups->pid = pid;
    backups->socket = pair[0];
    backups->is_stopping = false;
    (void)snprintf(backups->last_error, TEXT_MAX, "the backup process exited; see the node's log");
    log_event(LOG_INFO, "backup.started", "pid=%d", (int)pid);
}

static void take_grant(struct node_backups *backups, json_t *grant, const char *cluster)
{
    if (json_uint(grant, "epoch") != json_uint(status_of(backups), "epoch")) {
        (void)json_object_set_new(backups->report, "status",
                                  json_pack("{s:O}", "epoch", json_object_get(grant, "epoch")));
        start_runner(backups, cluster);
    }
    if (backups->pid == 0 || backups->is_stopping || json_flag(status_of(backups), "exited")) {
        return;
    }
    struct buf text = {0};
    (void)json_object_update_new(grant, json_pack("{s:I, s:I}", "sent_ns",
                                                  (json_int_t)backups->sent_ns, "received_ns",
                                                  (json_int_t)clock_now_ns(clock_system())));
    uint64_t share = memory_shares_default(backups->options.settings->memory_bytes).backups;
    (void)json_object_set_new(grant, "memory_bytes", json_integer((json_int_t)share));
    json_append(grant, &text);
    if (send(backups->socket, text.data, text.size, MSG_DONTWAIT | MSG_NOSIGNAL) > 0) {
        backups->lease_end_ns = backups->sent_ns + BACKUP_LEASE_NS;
    }
    buf_deinit(&text);
}

/* ---- the marker ---- */

/* A thread, because a network file system may hang. takes the path; NULL: it is not writable. */
static void *look_for_marker(void *context)
{
    static char found;
    char *name = strrchr(context, '/');
    *name++ = '\0';
    /* Opening the directory makes NFS revalidate its cache. */
    int directory = open(context, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    bool is_writable = directory >= 0 && faccessat(directory, name, W_OK, 0) == 0;
    if (directory >= 0) {
        (void)close(directory);
    }
    free(context);
    return is_writable ? &found : NULL;
}

static void start_probe(struct node_backups *backups, const char *path)
{
    bool is_due = backups->sent_ns - backups->probe_ns >= PROBE_EVERY_NS ||
                  strcmp(path, json_text(backups->report, "probed")) != 0;
    if (path[0] != '/' || backups->probe_path != NULL || !is_due) {
        return;
    }
    char *copy = mem_strdup(path);
    if (thread_start(&backups->probe, "backup-probe", look_for_marker, copy) != 0) {
        free(copy);
        return;
    }
    backups->probe_path = json_string(path);
    backups->probe_ns = backups->sent_ns;
}

static void collect_probe(struct node_backups *backups)
{
    void *found = NULL;
    if (backups->probe_path == NULL) {
        return;
    }
    bool is_done = pthread_tryjoin_np(backups->probe, &found) == 0;
    if (is_done || backups->sent_ns - backups->probe_ns >= PROBE_TIMEOUT_NS) {
        (void)json_object_set(backups->report, "probed", backups->probe_path);
        (void)json_object_set_new(backups->report, "found", json_boolean(found != NULL));
    }
    if (is_done) {
        json_decref(backups->probe_path);
        backups->probe_path = NULL;
    }
}

/* ---- heartbeats ---- */

json_t *node_backups_report(struct node_backups *backups)
{
    backups->sent_ns = clock_now_ns(clock_system());
    tend_runner(backups);
    collect_probe(backups);
    return json_deep_copy(backups->report);
}

void node_backups_follow(struct node_backups *backups, json_t *reply)
{
    const json_t *orders = json_object_get(reply, "backups");
    if (json_object_get(orders, "grant") != NULL) {
        take_grant(backups, json_object_get(orders, "grant"), json_text(reply, "cluster"));
    } else if (!json_flag(orders, "undecided")) {
        stop_runner(backups);
    }
    (void)json_object_set(backups->report, "point", json_object_get(orders, "point"));
    start_probe(backups, json_text(orders, "probe"));
    (void)json_object_del(reply, "backups");
}

bool node_backups_has_runner(const struct node_backups *backups)
{
    return backups->pid != 0;
}

struct node_backups *node_backups_create(const struct supervisor_options *options)
{
    struct node_backups *backups = mem_calloc(1, sizeof(*backups));
    backups->options = *options;
    backups->report = json_object();
    return backups;
}

void node_backups_destroy(struct node_backups *backups)
{
    if (backups == NULL) {
        return;
    }
    stop_runner(backups);
    while (backups->pid != 0 && clock_now_ns(clock_system()) < backups->lease_end_ns + NS_PER_S) {
        thread_sleep_ns(20 * NS_PER_MS);
        tend_runner(backups);
    }
    if (backups->probe_path != NULL) {
        (void)pthread_detach(backups->probe);
    }
    json_decref(backups->probe_path);
    json_decref(backups->report);
    free(backups);
}
