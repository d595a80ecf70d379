/* See program.h: one run of a program, from start to end. The caller's thread writes what it reads, another one reads
 * what it writes, so neither waits for the other; a third one ends what hangs. */
#include "mapreduce/worker/program.h"

#include "base/clock.h"
#include "base/threads/condition.h"
#include "base/threads/thread.h"
#include "mapreduce/executable.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

enum { PIPE_BYTES = 1024 * 1024, READ_BYTES = 256 * 1024 };

enum { EXIT_NOT_EXECUTABLE = 126, EXIT_NOT_FOUND = 127 }; /* of shells, env and the loader */

struct running {
    const struct program_process *process;
    pid_t pid;
    FILE *input;
    int output;
    int status, unread_bytes;

    pthread_mutex_t mutex; /* guards the rest */
    pthread_cond_t changed;
    int input_end; /* where the program reads, so that we see what it has left there; -1: closed */
    bool ended, hung;
};

/* `report` closes when exec succeeds, and otherwise carries its errno. */
static void wait_for_exec(struct task *task, int report)
{
    char why[EXECUTABLE_WHY_BYTES];
    int error = 0;
    while (read(report, &error, sizeof(error)) < 0 && errno == EINTR) {
    }
    (void)close(report);
    if (error == 0) {
        return;
    }
    task_fail(task, "cannot start the program: %s",
              executable_explain_failure(task->program, why) ? why
              : error == ENOENT
                  ? "its dynamic loader is not installed on the worker; link it statically"
              : error == EACCES
                  ? "permission denied by the worker's sandbox, file permissions, or a noexec mount"
              : error == ENOEXEC ? "it is not a complete, linked executable"
                                 : strerror(error));
}

static void start(struct running *running)
{
    const struct program_process *process = running->process;
    struct task *task = process->task;
    int in[2], out[2], report[2];
    if (pipe2(in, O_CLOEXEC) != 0 || pipe2(out, O_CLOEXEC) != 0 || pipe2(report, O_CLOEXEC) != 0) {
        task_fail(task, "cannot create a pipe: %s", strerror(errno));
    }
    (void)fcntl(in[1], F_SETPIPE_SZ, PIPE_BYTES); /* fewer switches; a smaller one does as well */
    (void)fcntl(out[0], F_SETPIPE_SZ, PIPE_BYTES);
    const char *name = json_string_value(json_object_get(task->input, "name"));
    (void)setenv("SHARDKV_INPUT", name != NULL ? name : "", 1);
    (void)signal(SIGPIPE, SIG_IGN);
    pid_t parent = getpid();
    running->pid = fork();
    if (running->pid < 0) {
        task_fail(task, "cannot start a process: %s", strerror(errno));
    }
    if (running->pid == 0) {
        (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
        (void)signal(SIGPIPE, SIG_DFL);
        if (getppid() == parent && dup2(in[0], STDIN_FILENO) >= 0 &&
            dup2(out[1], STDOUT_FILENO) >= 0) {
            (void)execl(task->program, task->program, process->verb, (char *)NULL);
        }
        int error = errno;
        _exit(write(report[1], &error, sizeof(error)) > 0 ? 1 : EXIT_NOT_FOUND);
    }
    (void)close(report[1]);
    wait_for_exec(task, report[0]);
    running->input_end = in[0];
    (void)close(out[1]);
    running->input = fdopen(in[1], "w");
    running->output = out[0];
    if (running->input == NULL) {
        task_fail(task, "cannot create a pipe: %s", strerror(errno));
    }
    (void)setvbuf(running->input, NULL, _IOFBF, READ_BYTES);
}

/* ---- what it writes ---- */

/* All whole lines; what is left moves to the front. */
static void take_lines(const struct program_process *process, struct buf *text)
{
    const uint8_t *at = text->data, *end = text->data + text->size, *newline;
    while ((newline = memchr(at, '\n', (size_t)(end - at))) != NULL) {
        process->take(process->context, bytes_of(at, (size_t)(newline - at)));
        at = newline + 1;
    }
    text->size = (size_t)(end - at);
    memmove(text->data, at, text->size);
}

/* A small input fits into the pipe, and would be lost without a word when the program does not read it. Once the
 * program has ended, and nobody else has the pipe's end, whoever still writes to it fails. */
static void wait_for_end(struct running *running)
{
    while (waitpid(running->pid, &running->status, 0) < 0 && errno == EINTR) {
    }
    pthread_mutex_lock(&running->mutex);
    (void)ioctl(running->input_end, FIONREAD, &running->unread_bytes);
    (void)close(running->input_end);
    running->input_end = -1;
    pthread_mutex_unlock(&running->mutex);
}

static void *read_output(void *context)
{
    struct running *running = context;
    const struct program_process *process = running->process;
    struct buf text = {0};
    for (;;) {
        ssize_t size = read(running->output, buf_reserve(&text, READ_BYTES), READ_BYTES);
        if (size < 0 && errno == EINTR) {
            continue;
        }
        if (size <= 0) {
            break;
        }
        task_step(process->task);
        text.size += (size_t)size;
        take_lines(process, &text);
    }
    if (text.size > 0) {
        process->take(process->context, buf_view(&text)); /* the last line may lack its end */
    }
    buf_deinit(&text);
    wait_for_end(running);
    return NULL;
}

/* ---- hanging ---- */

/* A process that has exited keeps its group until it is reaped. */
static bool has_exited(pid_t pid)
{
    struct pollfd process = {.fd = (int)syscall(SYS_pidfd_open, pid, 0), .events = POLLIN};
    if (process.fd < 0) {
        return errno == ESRCH;
    }
    bool exited = poll(&process, 1, 0) > 0;
    (void)close(process.fd);
    return exited;
}

/* False: there is nobody else in our process group. */
static bool kill_others(void)
{
    pid_t own = getpid(), group = getpgrp();
    DIR *folder = opendir("/proc");
    const struct dirent *entry;
    bool found = false;
    while (folder != NULL && (entry = readdir(folder)) != NULL) {
        pid_t pid = (pid_t)strtol(entry->d_name, NULL, 10);
        if (pid > 0 && pid != own && getpgid(pid) == group && !has_exited(pid)) {
            (void)kill(pid, SIGKILL);
            found = true;
        }
    }
    if (folder != NULL) {
        (void)closedir(folder);
    }
    return found;
}

/* The program with all that it has started: whoever has its pipes would keep us waiting. They are in our own process
 * group, which the slot ends as a whole, so it must stay one. */
static void kill_program(void)
{
    enum { ROUNDS_MAX = 100, PAUSE_MS = 10 }; /* some may have been started while we looked */
    for (int i = 0; i < ROUNDS_MAX && kill_others(); i++) {
        (void)poll(NULL, 0, PAUSE_MS);
    }
}

struct progress {
    uint64_t task;
    int unread_bytes; /* the pipe has room for many rows, and a program may take minutes for each */
};

/* Mutex held. */
static struct progress progress_of(const struct running *running)
{
    const struct task_page *page = running->process->task->page;
    struct progress progress = {.task = atomic_load(&page->at) + atomic_load(&page->steps)};
    if (running->input_end >= 0) {
        (void)ioctl(running->input_end, FIONREAD, &progress.unread_bytes);
    }
    return progress;
}

static void *watch(void *context)
{
    enum { LOOKS = 10 }; /* in the time that it may hang */
    struct running *running = context;
    const struct task *task = running->process->task;
    uint64_t since_ns = clock_now_ns(clock_system());
    pthread_mutex_lock(&running->mutex);
    struct progress seen = progress_of(running);
    while (!running->ended && !running->hung) {
        uint64_t now_ns = clock_now_ns(clock_system()),
                 until_ns = now_ns + task->timeout_ns / LOOKS;
        struct progress progress = progress_of(running);
        bool moved = progress.task != seen.task || progress.unread_bytes != seen.unread_bytes;
        since_ns = moved || atomic_load(&task->page->waits) ? now_ns : since_ns;
        seen = progress;
        running->hung = now_ns - since_ns >= task->timeout_ns;
        if (!running->hung) {
            (void)condition_wait_until(&running->changed, &running->mutex, until_ns);
        }
    }
    bool hung = running->hung && !running->ended;
    pthread_mutex_unlock(&running->mutex);
    if (hung) {
        kill_program();
    }
    return NULL;
}

/* ---- the end ---- */

/* env and the dynamic loader fail only after exec has succeeded. */
static void describe_exit(const struct program_process *process, int code, char *why)
{
    char found[EXECUTABLE_WHY_BYTES];
    const char *cause = executable_explain_failure(process->task->program, found) ? found
                        : code == EXIT_NOT_FOUND
                            ? "a command or shared library may be missing on the worker"
                        : code == EXIT_NOT_EXECUTABLE
                            ? "file permissions or the worker's sandbox may have blocked a command"
                            : "";
    (void)snprintf(why, PROGRAM_WHY_BYTES, "'program %s' failed with exit code %d%s%.200s",
                   process->verb, code, cause[0] != '\0' ? "; " : "", cause);
}

static bool judge(const struct running *running, bool unread, char *why)
{
    int status = running->status;
    const char *verb = running->process->verb;
    why[0] = '\0';
    if (running->hung) {
        (void)snprintf(why, PROGRAM_WHY_BYTES,
                       "'program %s' has neither read nor written for %.1f s (--hang-timeout)",
                       verb, (double)running->process->task->timeout_ns / NS_PER_S);
    } else if (WIFSIGNALED(status)) {
        (void)snprintf(why, PROGRAM_WHY_BYTES, "'program %s' was killed by signal %d (%s)", verb,
                       WTERMSIG(status), strsignal(WTERMSIG(status)));
    } else if (WEXITSTATUS(status) != 0) {
        describe_exit(running->process, WEXITSTATUS(status), why);
    } else if (unread) {
        (void)snprintf(why, PROGRAM_WHY_BYTES,
                       "'program %s' exited before it had read all of its input", verb);
    }
    return why[0] == '\0';
}

bool program_process_run(const struct program_process *process, char why[PROGRAM_WHY_BYTES])
{
    struct running running = {.process = process};
    pthread_t reader, watcher;
    bool watched = process->task->timeout_ns > 0;
    (void)pthread_mutex_init(&running.mutex, NULL);
    condition_init(&running.changed);
    start(&running);
    if (thread_start(&reader, "program-output", read_output, &running) != 0 ||
        (watched && thread_start(&watcher, "program-watch", watch, &running) != 0)) {
        task_fail(process->task, "cannot start a thread");
    }
    process->feed(process->context, running.input);
    bool unread = ferror(running.input) != 0;
    unread = fclose(running.input) != 0 || unread;
    (void)pthread_join(reader, NULL);
    (void)close(running.output);
    pthread_mutex_lock(&running.mutex);
    running.ended = true;
    pthread_cond_signal(&running.changed);
    pthread_mutex_unlock(&running.mutex);
    if (watched) {
        (void)pthread_join(watcher, NULL);
    }
    (void)pthread_cond_destroy(&running.changed);
    (void)pthread_mutex_destroy(&running.mutex);
    return judge(&running, unread || running.unread_bytes > 0, why);
}
