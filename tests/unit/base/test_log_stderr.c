/* Each case runs in a child process whose standard error is a pipe. The log queue is tested through
 * it, including the threads that it starts with thread_start. */
#include "base/assert.h"
#include "base/log.h"
#include "base/log/log_stderr.h"

#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <cmocka.h>

enum { LINE_COUNT = 4000, HANG_S = 60 }; /* of 1 kB each, which overflows the queue */
enum ending { BY_EXIT, BY_ABORT };

struct child {
    pid_t pid;
    FILE *log;
};

static _Noreturn void flood(enum ending ending, int flooded_fd)
{
    (void)alarm(HANG_S);
    (void)prctl(PR_SET_DUMPABLE, ending == BY_EXIT);
    ASSERT(log_stderr_start() == 0);
    for (int i = 0; i < LINE_COUNT / 2; i++) {
        log_event(LOG_INFO, "own", "number=%01000d", i);
        (void)fprintf(stderr, "library number=%01000d\n", i);
    }
    (void)close(flooded_fd);
    (void)fputs("last line", stderr);
    if (ending == BY_ABORT) {
        abort();
    }
    exit(0);
}

/* Returns once the child has logged all of its lines, none of which was read. */
static struct child start_child(enum ending ending)
{
    int log[2];
    int flooded[2];
    assert_int_equal(pipe(log), 0);
    assert_int_equal(pipe(flooded), 0);
    (void)fflush(NULL);
    pid_t pid = fork();
    if (pid == 0) {
        (void)dup2(log[1], STDERR_FILENO);
        flood(ending, flooded[1]);
    }
    (void)close(log[1]);
    (void)close(flooded[1]);
    char byte;
    assert_int_equal(read(flooded[0], &byte, 1), 0);
    (void)close(flooded[0]);
    return (struct child){pid, fdopen(log[0], "r")};
}

static void assert_ends(struct child child, enum ending ending)
{
    int status;
    assert_int_equal(waitpid(child.pid, &status, 0), child.pid);
    assert_int_equal(WIFSIGNALED(status) ? WTERMSIG(status) : status,
                     ending == BY_ABORT ? SIGABRT : 0);
    (void)fclose(child.log);
}

static void test_every_line_is_written_or_counted_and_the_last_one_arrives(void **state)
{
    (void)state;
    for (enum ending ending = BY_EXIT; ending <= BY_ABORT; ending++) {
        struct child child = start_child(ending);
        char line[2048] = "";
        long written = 0;
        long dropped = 0;
        while (fgets(line, sizeof(line), child.log) != NULL) {
            const char *gap = strstr(line, " warn log.dropped lines=");
            const char *number = strstr(line, " number=");
            dropped += gap == NULL ? 0 : strtol(strchr(gap, '=') + 1, NULL, 10);
            written += number != NULL && strlen(number) == strlen(" number=\n") + 1000;
        }
        assert_true(dropped > 0);
        assert_int_equal(written + dropped, LINE_COUNT);
        assert_string_equal(line, "last line\n");
        assert_ends(child, ending);
    }
}

static void test_process_ends_although_the_pipe_stays_full(void **state)
{
    (void)state;
    struct child exits = start_child(BY_EXIT);
    struct child aborts = start_child(BY_ABORT);
    assert_ends(exits, BY_EXIT);
    assert_ends(aborts, BY_ABORT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_every_line_is_written_or_counted_and_the_last_one_arrives),
        cmocka_unit_test(test_process_ends_although_the_pipe_stays_full),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
