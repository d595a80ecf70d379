#include "shardctl/lock/supervisor.h"

#include "client/lock/lock_clock.h"
#include "shardctl/lock/descendants.h"

#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { EXIT_CANNOT_RUN = 126, EXIT_NO_COMMAND = 127, EXIT_SIGNAL_BASE = 128 };

/* From shardctl to the supervisor, which replies once, with the result of supervisor_close. */
struct message {
    uint64_t token;
    uint64_t deadline_ms;
    int64_t signal; /* nonzero: forward it, and ignore the other fields */
};

/* ---- in the supervisor ---- */

struct supervision {
    int socket;      /* -1: shardctl has closed its end */
    int child_exits; /* a signalfd */
    pid_t command;   /* 0: it has exited */
    int exit_code;
    uint64_t deadline_ms;
};

static int report_start_failure(const char *program)
{
    int code = errno == ENOENT ? EXIT_NO_COMMAND : EXIT_CANNOT_RUN;
    fprintf(stderr, "error: lock: cannot run '%s': %s\n", program, strerror(errno));
    return code;
}

static pid_t start_command(char *const *command, uint64_t token, const sigset_t *mask)
{
    pid_t parent = getpid();
    pid_t child = fork();
    if (child != 0) {
        return child;
    }
    char text[24];
    (void)snprintf(text, sizeof(text), "%llu", (unsigned long long)token);
    (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
    (void)signal(SIGPIPE, SIG_DFL); /* shardctl ignores it */
    (void)sigprocmask(SIG_SETMASK, mask, NULL);
    if (getppid() == parent && setenv("SHARDKV_LOCK_TOKEN", text, 1) == 0) {
        execvp(command[0], command);
    }
    _exit(report_start_failure(command[0]));
}

static void read_messages(struct supervision *state)
{
    while (state->socket >= 0) {
        struct message message;
        ssize_t size = recv(state->socket, &message, sizeof(message), MSG_DONTWAIT);
        if (size < 0 && errno == EAGAIN) {
            return;
        }
        if (size != sizeof(message)) {
            state->socket = -1;
        } else if (message.signal == 0) {
            state->deadline_ms = message.deadline_ms;
        } else if (state->command != 0) {
            (void)kill(state->command, (int)message.signal);
        }
    }
}

/* Waits for a message or an exit, at most until then. False if no descendant is left. */
static bool handle_events(struct supervision *state, uint64_t until_ms)
{
    struct pollfd files[] = {{state->socket, POLLIN, 0}, {state->child_exits, POLLIN, 0}};
    (void)poll(files, 2, (int)lock_clock_left_ms(until_ms, LOCK_CLOCK_CHECK_MS));
    struct signalfd_siginfo ignored;
    while (read(state->child_exits, &ignored, sizeof(ignored)) > 0) {
    }
    read_messages(state);
    for (;;) {
        int status;
        pid_t child = waitpid(-1, &status, WNOHANG);
        if (child <= 0) {
            return child == 0;
        }
        if (child == state->command) {
            state->command = 0;
            state->exit_code =
                WIFSIGNALED(status) ? EXIT_SIGNAL_BASE + WTERMSIG(status) : WEXITSTATUS(status);
        }
    }
}

static void stop_descendants(struct supervision *state, uint32_t grace_ms)
{
    uint64_t kill_ms = lock_clock_ms() + lock_clock_left_ms(state->deadline_ms, grace_ms);
    descendants_signal(SIGTERM);
    while (lock_clock_ms() < kill_ms && handle_events(state, kill_ms)) {
    }
    if (state->command != 0) {
        (void)kill(state->command, SIGKILL); /* this works without /proc */
    }
    descendants_kill();
}

static int supervise(int socket, char *const *command, uint32_t grace_ms)
{
    sigset_t signals;
    sigset_t original;
    sigfillset(&signals);
    (void)sigprocmask(SIG_SETMASK, &signals, &original);
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1);
    (void)prctl(PR_SET_NAME, "lock-supervisor"); /* survives `killall shardctl` */
    struct message first;
    if (recv(socket, &first, sizeof(first), 0) != sizeof(first) ||
        lock_clock_ms() + grace_ms >= first.deadline_ms) {
        return SUPERVISOR_STOPPED;
    }
    sigemptyset(&signals);
    sigaddset(&signals, SIGCHLD);
    struct supervision state = {.socket = socket,
                                .child_exits = signalfd(-1, &signals, SFD_CLOEXEC | SFD_NONBLOCK),
                                .deadline_ms = first.deadline_ms};
    state.command = start_command(command, first.token, &original);
    if (state.command < 0) {
        return report_start_failure(command[0]);
    }
    (void)setsid();
    bool any_left = true;
    while (state.command != 0 && state.socket >= 0 &&
           lock_clock_ms() + grace_ms < state.deadline_ms) {
        any_left = handle_events(&state, state.deadline_ms - grace_ms);
    }
    int result = state.command == 0 ? state.exit_code : SUPERVISOR_STOPPED;
    if (any_left) {
        stop_descendants(&state, grace_ms);
    }
    return result;
}

/* ---- in shardctl ---- */

bool supervisor_open(struct supervisor *supervisor, char *const *command, uint32_t grace_ms)
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) {
        return false;
    }
    (void)signal(SIGCHLD, SIG_DFL);         /* an inherited SIG_IGN would discard exit codes */
    (void)prctl(PR_SET_CHILD_SUBREAPER, 1); /* in case the supervisor is killed */
    *supervisor = (struct supervisor){.process = fork(), .socket = ends[0]};
    if (supervisor->process <= 0) {
        (void)close(ends[0]);
    }
    if (supervisor->process == 0) {
        int result = supervise(ends[1], command, grace_ms);
        (void)send(ends[1], &result, sizeof(result), MSG_NOSIGNAL);
        _exit(0);
    }
    (void)close(ends[1]);
    return supervisor->process > 0;
}

/* If it fails, the supervisor has exited or keeps an earlier deadline. Both are safe. */
static void send_message(const struct supervisor *supervisor, struct message message)
{
    (void)send(supervisor->socket, &message, sizeof(message), MSG_NOSIGNAL | MSG_DONTWAIT);
}

void supervisor_permit(const struct supervisor *supervisor, uint64_t token, uint64_t deadline_ms)
{
    send_message(supervisor, (struct message){.token = token, .deadline_ms = deadline_ms});
}

void supervisor_signal(const struct supervisor *supervisor, int number)
{
    send_message(supervisor, (struct message){.signal = number});
}

bool supervisor_wait(const struct supervisor *supervisor, uint32_t wait_ms)
{
    return poll(&(struct pollfd){supervisor->socket, POLLIN, 0}, 1, (int)wait_ms) > 0;
}

int supervisor_close(struct supervisor *supervisor)
{
    (void)shutdown(supervisor->socket, SHUT_WR);
    while (waitpid(supervisor->process, NULL, 0) < 0 && errno == EINTR) {
    }
    int result = SUPERVISOR_DIED;
    /* If the supervisor left a message unread, one ECONNRESET precedes its reply. */
    while (recv(supervisor->socket, &result, sizeof(result), MSG_DONTWAIT) < 0 &&
           errno == ECONNRESET) {
    }
    (void)close(supervisor->socket);
    if (result == SUPERVISOR_DIED) {
        descendants_kill();
    }
    return result;
}
