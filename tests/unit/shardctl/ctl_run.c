/* See ctl_run.h. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/clock.h"
#include "support/keywords.h"
#include "unit/shardctl/ctl_run.h"
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

enum { WORDS_MAX = 24, RUN_SECONDS_MAX = 60 };

extern char **environ;
const char *ctl_run_program;
bool ctl_run_long_timeout;
pthread_mutex_t *ctl_run_servers_mutex;

void run_deinit(struct run *run)
{
    buf_deinit(&run->out);
    buf_deinit(&run->error);
}

static void read_both(int out_fd, int error_fd, pid_t pid, struct run *run)
{
    struct pollfd polled[2] = {{.fd = out_fd, .events = POLLIN},
                               {.fd = error_fd, .events = POLLIN}};
    struct buf *bufs[2] = {&run->out, &run->error};
    uint64_t start_ns = clock_now_ns(clock_system());
    int open = 2;
    while (open > 0) {
        if (clock_now_ns(clock_system()) - start_ns > RUN_SECONDS_MAX * NS_PER_S) {
            (void)kill(pid, SIGKILL);
            fail_msg("shardctl did not end");
        }
        (void)poll(polled, 2, 1000);
        for (int i = 0; i < 2; i++) {
            if (polled[i].fd >= 0 && polled[i].revents != 0) {
                uint8_t *at = buf_reserve(bufs[i], 4096);
                ssize_t got = read(polled[i].fd, at, 4096);
                if (got > 0) {
                    bufs[i]->size += (size_t)got;
                } else {
                    (void)close(polled[i].fd);
                    polled[i].fd = -1;
                    open--;
                }
            }
        }
    }
    run->ns = clock_now_ns(clock_system()) - start_ns;
}

static bool has_timeout(const char *const *words)
{
    for (; *words != NULL; words++) {
        if (strncmp(*words, "--timeout", strlen("--timeout")) == 0) {
            return true;
        }
    }
    return false;
}

static void synchronize_with_servers(void)
{
    if (ctl_run_servers_mutex != NULL) {
        pthread_mutex_lock(ctl_run_servers_mutex);
        pthread_mutex_unlock(ctl_run_servers_mutex);
    }
}

struct run run_with(const char *input, const char *const *words)
{
    struct run run = {0};
    char *argv[WORDS_MAX + 3] = {(char *)(uintptr_t)ctl_run_program};
    int in[2], out[2], error[2], status;
    pid_t pid;
    size_t first = 1;
    if (ctl_run_long_timeout && !has_timeout(words)) {
        argv[first++] = (char *)(uintptr_t) "--timeout=30s";
    }
    for (size_t i = 0; words[i] != NULL; i++) {
        assert_true(i < WORDS_MAX);
        argv[first + i] = (char *)(uintptr_t)words[i];
    }
    assert_int_equal(pipe2(in, O_CLOEXEC), 0);
    assert_int_equal(pipe2(out, O_CLOEXEC), 0);
    assert_int_equal(pipe2(error, O_CLOEXEC), 0);
    posix_spawn_file_actions_t actions;
    (void)posix_spawn_file_actions_init(&actions);
    (void)posix_spawn_file_actions_adddup2(&actions, in[0], 0);
    (void)posix_spawn_file_actions_adddup2(&actions, out[1], 1);
    (void)posix_spawn_file_actions_adddup2(&actions, error[1], 2);
    synchronize_with_servers();
    assert_int_equal(posix_spawn(&pid, ctl_run_program, &actions, NULL, argv, environ), 0);
    (void)posix_spawn_file_actions_destroy(&actions);
    (void)close(in[0]);
    (void)close(out[1]);
    (void)close(error[1]);
    assert_int_equal(write(in[1], input, strlen(input)), (ssize_t)strlen(input));
    (void)close(in[1]);
    read_both(out[0], error[0], pid, &run);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    synchronize_with_servers();
    assert_true(WIFEXITED(status));
    run.code = WEXITSTATUS(status);
    buf_append(&run.out, "", 1);
    buf_append(&run.error, "", 1);
    return run;
}

const char *out_of(const struct run *run)
{
    return (const char *)run->out.data;
}

const char *error_of(const struct run *run)
{
    return (const char *)run->error.data;
}

void expect_error(struct run run, int code, const char *part)
{
    if (run.code != code || !has_keywords(error_of(&run), part)) {
        print_error("exit %d, said: %s", run.code, error_of(&run));
    }
    assert_int_equal(run.code, code);
    assert_keywords(error_of(&run), part);
    assert_memory_equal(error_of(&run), "error: ", 7);
    const char *end = strchr(error_of(&run), '\n');
    assert_non_null(end);
    assert_int_equal(end[1], '\0');
    run_deinit(&run);
}

void expect_out_keywords(struct run run, const char *keywords)
{
    if (run.code != 0 || !has_keywords(out_of(&run), keywords)) {
        fail_msg("expected exit 0 and \"%s\", got %d: %s%s", keywords, run.code, out_of(&run),
                 error_of(&run));
    }
    run_deinit(&run);
}

void expect_out(struct run run, const char *out)
{
    if (run.code != 0) {
        print_error("exit %d, said: %s", run.code, error_of(&run));
    }
    assert_int_equal(run.code, 0);
    assert_string_equal(out_of(&run), out);
    run_deinit(&run);
}
