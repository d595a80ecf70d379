/* See host_process.h. */
#include "node/host_process.h"

#include "base/log.h"
#include "base/threads/thread.h"
#include "base/vfs/file_lock.h"
#include "raft/wal/shared_log.h"
#include "server/host/control.h"

#include <errno.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#define EXIT_WAIT_NS (10 * NS_PER_S)
#define EXIT_POLL_NS (5 * NS_PER_MS)

struct started_replica {
    struct replica_name name;
    uint16_t metrics_port;
    bool has_exited;
    struct hosted_exit exit;
};

struct host_process {
    const struct child_common *common;
    int socket;
    uint32_t trunk_offset;
    pthread_mutex_t mutex; /* held while the main thread changes the rest */
    pid_t pid;             /* 0: not running */
    ARRAY(struct started_replica) replicas;
};

struct host_process *host_process_create(const struct child_common *common)
{
    struct host_process *host = mem_calloc(1, sizeof(*host));
    host->common = common;
    host->socket = -1;
    pthread_mutex_init(&host->mutex, nullptr);
    return host;
}

static struct started_replica *find(struct host_process *host, struct replica_name name)
{
    for (size_t i = 0; i < host->replicas.count; i++) {
        struct started_replica *replica = &host->replicas.items[i];
        if (replica->name.group_id == name.group_id && replica->name.id == name.id) {
            return replica;
        }
    }
    return nullptr;
}

/* If the lock is taken, the host of a killed node is still stopping, and closes the logs itself. */
void host_process_replay_log(const struct child_common *common)
{
    char dir[VFS_PATH_BYTES_MAX];
    char why[512] = "";
    int lock = -1;
    if (vfs_path(dir, common->options.dir, HOST_SHARED_LOG_NAME) != 0 ||
        file_lock_take(common->options.dir, HOST_LOCK_NAME, &lock) != 0) {
        return;
    }
    int error = shared_log_replay(vfs_system(), dir, why, sizeof(why));
    if (error != 0) { /* each replica tries again, and does not open without its records */
        log_event(LOG_ERROR, "node.log_not_replayed", "error=%s why=\"%s\"", err_name(error), why);
    }
    (void)close(lock);
}

/* False: see errno. */
static bool start_process(struct host_process *host, uint32_t trunk_offset)
{
    int sockets[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, sockets) != 0) {
        return false;
    }
    pid_t pid = child_start_host(host->common, trunk_offset, sockets[1]);
    int start_errno = errno;
    (void)close(sockets[1]);
    if (pid < 0) {
        (void)close(sockets[0]);
        errno = start_errno;
        return false;
    }
    host->socket = sockets[0];
    host->trunk_offset = trunk_offset;
    pthread_mutex_lock(&host->mutex);
    host->pid = pid;
    pthread_mutex_unlock(&host->mutex);
    return true;
}

pid_t host_process_start_replica(struct host_process *host, const struct replica_spec *spec,
                                 uint32_t trunk_offset)
{
    if (host->pid == 0 && !start_process(host, trunk_offset)) {
        return -1;
    }
    char **words = child_command_line(host->common, spec);
    int error = host_message_send(host->socket, "start", spec->name.group_id, spec->name.id, words);
    child_command_line_free(words);
    if (error != 0) {
        errno = EAGAIN;
        return -1;
    }
    pthread_mutex_lock(&host->mutex);
    ARRAY_PUSH(&host->replicas, (struct started_replica){.name = spec->name});
    pthread_mutex_unlock(&host->mutex);
    return host->pid;
}

void host_process_vacate_port(struct host_process *host, uint32_t port_offset)
{
    if (port_offset == host->trunk_offset) {
        host_process_signal(host, SIGTERM);
    }
}

void host_process_stop_replica(struct host_process *host, struct replica_name name)
{
    /* A host that takes no messages is killed when the replica's time to stop is over. */
    (void)!host_message_send(host->socket, "stop", name.group_id, name.id, (char *[]){nullptr});
}

static void take_message(struct host_process *host, const struct host_message *message)
{
    struct started_replica *replica =
        find(host, (struct replica_name){message->group_id, message->id});
    uint64_t number = 0;
    if (replica == nullptr || message->arguments.count == 0 ||
        parse_uint(message->arguments.items[0], &number) != 0) {
        return;
    }
    if (strcmp(message->verb, "metrics") == 0) {
        replica->metrics_port = (uint16_t)number;
    } else if (strcmp(message->verb, "exited") == 0) {
        *replica = (struct started_replica){
            .name = replica->name, .has_exited = true, .exit = {.code = (int)number}};
    }
}

static bool is_crash(int wait_status)
{
    if (WIFEXITED(wait_status)) {
        return WEXITSTATUS(wait_status) != SERVER_EXIT_OK &&
               WEXITSTATUS(wait_status) != SERVER_EXIT_LOCKED;
    }
    return WTERMSIG(wait_status) != SIGKILL && WTERMSIG(wait_status) != SIGTERM;
}

void host_process_poll(struct host_process *host)
{
    if (host->pid == 0) {
        return;
    }
    int status = 0;
    pthread_mutex_lock(&host->mutex); /* so that no other thread signals a reaped process */
    bool has_died = waitpid(host->pid, &status, WNOHANG) == host->pid;
    for (int error = 0; error == 0 || error == ERR_PROTOCOL;) {
        struct host_message message;
        error = host_message_receive(host->socket, &message);
        if (error == 0) {
            take_message(host, &message);
            host_message_deinit(&message);
        }
    }
    for (size_t i = 0; has_died && i < host->replicas.count; i++) {
        struct started_replica *replica = &host->replicas.items[i];
        if (!replica->has_exited) {
            *replica =
                (struct started_replica){.name = replica->name,
                                         .has_exited = true,
                                         .exit = {child_exit_code(status), is_crash(status)}};
        }
    }
    host->pid = has_died ? 0 : host->pid;
    pthread_mutex_unlock(&host->mutex);
    if (has_died) {
        (void)close(host->socket);
        host->socket = -1;
        host_process_replay_log(host->common);
    }
}

bool host_process_take_exit(struct host_process *host, struct replica_name name,
                            struct hosted_exit *out)
{
    struct started_replica *replica = find(host, name);
    if (replica == nullptr || !replica->has_exited) {
        return false;
    }
    *out = replica->exit;
    pthread_mutex_lock(&host->mutex);
    ARRAY_REMOVE(&host->replicas, (size_t)(replica - host->replicas.items));
    pthread_mutex_unlock(&host->mutex);
    return true;
}

void host_process_signal(struct host_process *host, int number)
{
    pthread_mutex_lock(&host->mutex);
    if (host->pid != 0) {
        (void)kill(host->pid, number);
    }
    pthread_mutex_unlock(&host->mutex);
}

uint16_t host_process_metrics_port(struct host_process *host, struct replica_name name)
{
    pthread_mutex_lock(&host->mutex);
    const struct started_replica *replica = find(host, name);
    uint16_t port = replica != nullptr ? replica->metrics_port : 0;
    pthread_mutex_unlock(&host->mutex);
    return port;
}

void host_process_destroy(struct host_process *host)
{
    if (host == nullptr) {
        return;
    }
    host_process_signal(host, SIGTERM);
    uint64_t deadline_ns = clock_now_ns(clock_system()) + EXIT_WAIT_NS;
    for (host_process_poll(host); host->pid != 0; host_process_poll(host)) {
        if (clock_now_ns(clock_system()) >= deadline_ns) {
            host_process_signal(host, SIGKILL);
        }
        thread_sleep_ns(EXIT_POLL_NS);
    }
    ARRAY_DEINIT(&host->replicas);
    pthread_mutex_destroy(&host->mutex);
    free(host);
}
