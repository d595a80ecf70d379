/* See launch.h. */
#include "mapreduce/worker/launch.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

/* What a new process gets. A descriptor of -1 is absent. */
struct inheritance {
    int output, socket, ruleset, work;
    const struct sandbox_options *sandbox; /* NULL: it may get any other variable */
    bool isolated; /* it gets no other descriptor, and no credentials in its environment */
};

static void close_if_open(int fd)
{
    int error = errno;
    if (fd >= 0) {
        (void)close(fd);
    }
    errno = error;
}

/* gives the descriptor, or -1. It is sealed, because truncating it would crash the worker. */
static int make_page(struct task_process *process, const json_t *order)
{
    size_t order_size = json_dumpb(order, NULL, 0, JSON_COMPACT);
    void *page = MAP_FAILED;
    process->page_size = sizeof(struct task_page) + order_size;
    int fd = memfd_create("shardkv-task", MFD_CLOEXEC | MFD_ALLOW_SEALING);
    if (fd >= 0 && ftruncate(fd, (off_t)process->page_size) == 0 &&
        fcntl(fd, F_ADD_SEALS, F_SEAL_SHRINK) == 0) {
        page = mmap(NULL, process->page_size, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    }
    if (page == MAP_FAILED) {
        close_if_open(fd);
        return -1;
    }
    process->page = page;
    (void)json_dumpb(order, (char *)page + sizeof(struct task_page), order_size, JSON_COMPACT);
    return fd;
}

static bool is_credential(const char *variable)
{
    const char *token = getenv("SHARDKV_TOKEN");
    return strncmp(variable, "SHARDKV_TOKEN", strlen("SHARDKV_TOKEN")) == 0 ||
           strncmp(variable, "SHARDKV_TLS_", strlen("SHARDKV_TLS_")) == 0 ||
           strstr(variable, "PRIVATE KEY-----") != NULL ||
           (token != NULL && token[0] != '\0' && strstr(variable, token) != NULL);
}

/* gives the array, whose strings are those of `environ`, and `search_path` unless it is NULL. */
static char **make_environment(const struct inheritance *gets, char *search_path)
{
    size_t count = 0, kept = 0;
    while (environ[count] != NULL) {
        count++;
    }
    char **variables = mem_calloc(count + 2, sizeof(*variables));
    for (size_t i = 0; i < count; i++) {
        if ((!gets->isolated || !is_credential(environ[i])) &&
            (gets->sandbox == NULL || sandbox_passes_variable(gets->sandbox, environ[i]))) {
            variables[kept++] = environ[i];
        }
    }
    variables[kept] = search_path;
    return variables;
}

static bool keep_open(int fd)
{
    return fd < 0 || fcntl(fd, F_SETFD, 0) == 0;
}

/* Runs between fork and exec, so it calls only async-signal-safe functions. */
static bool prepare_child(const struct inheritance *gets, int page_fd)
{
    sigset_t none;
    (void)setpgid(0, 0);
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)sigemptyset(&none);
    (void)sigprocmask(SIG_SETMASK, &none, NULL);
    if (gets->isolated) {
        /* Every kernel with Landlock has close_range. */
        bool closed = close_range(STDERR_FILENO + 1, ~0U, CLOSE_RANGE_CLOEXEC) == 0;
        int null = open("/dev/null", O_RDONLY | O_CLOEXEC);
        if ((!closed && gets->ruleset >= 0) || null < 0 || dup2(null, STDIN_FILENO) < 0) {
            return false;
        }
    }
    return (gets->output < 0 ||
            (dup2(gets->output, STDOUT_FILENO) >= 0 && dup2(gets->output, STDERR_FILENO) >= 0)) &&
           keep_open(page_fd) && keep_open(gets->socket) && keep_open(gets->ruleset) &&
           keep_open(gets->work);
}

/* takes `order` */
static bool spawn(struct task_process *process, json_t *order, struct inheritance gets)
{
    char name[] = "shardkv-task", fd_text[16];
    char *const arguments[] = {name, fd_text, NULL};
    int page_fd = make_page(process, order);
    json_decref(order);
    if (page_fd < 0) {
        return false;
    }
    (void)snprintf(fd_text, sizeof(fd_text), "%d", page_fd);
    char *search_path = gets.sandbox != NULL ? sandbox_search_path(gets.sandbox) : NULL;
    char **variables = make_environment(&gets, search_path);
    pid_t parent = getpid(), pid = fork();
    if (pid == 0) {
        if (prepare_child(&gets, page_fd) && getppid() == parent) {
            (void)execve("/proc/self/exe", arguments, variables);
        }
        _exit(127);
    }
    if (pid > 0) {
        process->pid = pid;
        (void)setpgid(pid, pid); /* the child may not have got that far */
    }
    free(variables);
    free(search_path);
    close_if_open(page_fd);
    return pid > 0;
}

/* gives a copy of `order` */
static json_t *with_credentials(const struct worker *worker, json_t *order)
{
    const struct skv_options *options = &worker->options;
    json_t *copy = json_pack("{s:s, s:s*, s:s*, s:s*, s:s*, s:s*}", "controllers",
                             options->controllers, "cluster", options->cluster, "tls_ca",
                             options->tls_ca_file, "tls_cert", options->tls_certificate_file,
                             "tls_key", options->tls_key_file, "token_file", worker->token_file);
    (void)json_object_update(copy, order);
    return copy;
}

static json_t *with_descriptor(json_t *order, const char *name, int fd)
{
    (void)json_object_set_new(order, name, json_integer(fd));
    return order;
}

static bool start_isolated(struct launch *launch, const struct worker *worker,
                           const struct claim *claim, json_t *order, struct inheritance gets)
{
    const char *folder = json_string_value(json_object_get(order, "folder"));
    int sockets[2] = {-1, -1};
    int ruleset = worker->sandbox != NULL ? sandbox_create(worker->sandbox, folder, gets.work) : -1;
    (void)snprintf(launch->scratch, sizeof(launch->scratch), "%s/tmp-%s", folder, claim->attempt);
    (void)with_descriptor(order, "work_fd", gets.work);
    bool started = (worker->sandbox == NULL || ruleset >= 0) && mkdir(launch->scratch, 0700) == 0 &&
                   socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, sockets) == 0 &&
                   spawn(&launch->broker,
                         with_descriptor(with_credentials(worker, order), "task_fd", sockets[0]),
                         (struct inheritance){
                             .output = -1, .socket = sockets[0], .ruleset = -1, .work = gets.work});
    if (started) {
        json_t *own = with_descriptor(json_copy(order), "broker_fd", sockets[1]);
        (void)json_object_set_new(own, "tmpdir", json_string(launch->scratch));
        (void)json_object_set_new(own, "network",
                                  json_boolean(ruleset >= 0 && worker->sandbox->network));
        gets.socket = sockets[1];
        gets.ruleset = ruleset;
        gets.sandbox = worker->sandbox;
        gets.isolated = true;
        started = spawn(&launch->task, with_descriptor(own, "ruleset_fd", ruleset), gets);
    }
    close_if_open(sockets[0]);
    close_if_open(sockets[1]);
    close_if_open(ruleset);
    return started;
}

/* gives a descriptor, or -1 with `why`. */
static int open_work(const struct worker *worker, const char *work, char why[TASK_TEXT_BYTES])
{
    int fd = sandbox_open_work(worker->sandbox, work);
    if (fd < 0 && errno == EPERM) {
        (void)snprintf(why, TASK_TEXT_BYTES,
                       "the worker's sandbox does not allow writing to %.*s; write the output to "
                       "rows, or start the workers with --writable=DIR",
                       (int)(strrchr(work, '/') - work), work); /* job_work_is_valid */
    } else if (fd < 0) {
        (void)snprintf(why, TASK_TEXT_BYTES, "the worker cannot open %s: %s", work,
                       strerror(errno));
    }
    return fd;
}

static bool start(struct launch *launch, const struct worker *worker, const struct claim *claim,
                  json_t *order, int work_fd)
{
    int output[2];
    if (pipe2(output, O_CLOEXEC | O_NONBLOCK) != 0) {
        return false;
    }
    launch->output_fd = output[0];
    (void)fcntl(output[1], F_SETFL, 0); /* the writer may block */
    const struct inheritance gets = {
        .output = output[1], .socket = -1, .ruleset = -1, .work = work_fd};
    bool isolates = worker->sandbox != NULL || worker->options.tls_key_file != NULL;
    if (isolates) { /* user code could open temporary files in a shared directory */
        (void)json_object_set_new(order, "tmpdir", json_string(worker->folder));
    }
    bool started =
        isolates && claim->name.phase != JOB_COMMIT /* which runs no user code */
            ? start_isolated(launch, worker, claim, order, gets)
            : spawn(&launch->task,
                    with_descriptor(with_credentials(worker, order), "work_fd", work_fd), gets);
    close_if_open(output[1]);
    return started;
}

bool launch_start(struct launch *launch, const struct worker *worker, const struct claim *claim,
                  json_t *order, char why[TASK_TEXT_BYTES])
{
    const char *work = json_string_value(json_object_get(claim->spec, "work"));
    *launch = (struct launch){.output_fd = -1};
    int work_fd = work != NULL ? open_work(worker, work, why) : -1;
    if (work != NULL && work_fd < 0) {
        return false;
    }
    bool started = start(launch, worker, claim, order, work_fd);
    if (!started) {
        (void)snprintf(why, TASK_TEXT_BYTES, "the worker cannot start a process: %s",
                       strerror(errno));
    }
    close_if_open(work_fd);
    return started;
}

/* The process has not been reaped, so its ID cannot belong to another one. */
static int kill_process(struct task_process *process)
{
    int status = 0;
    if (process->pid > 0) {
        (void)kill(-process->pid, SIGKILL);
        (void)kill(process->pid, SIGKILL); /* in case it has left its group */
        (void)waitpid(process->pid, &status, 0);
        process->pid = 0;
    }
    return status;
}

int launch_stop(struct launch *launch, struct task_page *page)
{
    int status = kill_process(&launch->task);
    (void)kill_process(&launch->broker);
    const struct task_page *broker = launch->broker.page;
    memcpy(page, launch->task.page, sizeof(*page));
    if (broker != NULL && broker->error[0] != '\0') {
        memcpy(page->error, broker->error, sizeof(page->error));
        memcpy(page->lost, broker->lost, sizeof(page->lost));
        page->snapshot_lost = broker->snapshot_lost;
        page->finished = false;
    }
    page->error[sizeof(page->error) - 1] = '\0';
    page->lost[sizeof(page->lost) - 1] = '\0';
    return status;
}

static void process_deinit(struct task_process *process)
{
    (void)kill_process(process);
    if (process->page != NULL) {
        (void)munmap(process->page, process->page_size);
    }
}

void launch_deinit(struct launch *launch)
{
    process_deinit(&launch->task);
    process_deinit(&launch->broker);
    close_if_open(launch->output_fd);
    if (launch->scratch[0] != '\0') {
        (void)folder_delete(launch->scratch); /* otherwise it goes with the job's directory */
    }
}
