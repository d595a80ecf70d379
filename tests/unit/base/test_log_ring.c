/* The recent log: its bound, what it omits, and reading while another process writes. */
#include "support/base_test.h"

#include "base/log/log_ring.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

static void add(const char *level, const char *event, const char *pairs)
{
    log_ring_add_event(
        &(struct log_record){.time = "T", .level = level, .event = event, .pairs = pairs});
}

static char *read_ring(int fd, struct buf *text)
{
    buf_clear(text);
    assert_true(log_ring_read(fd, text));
    assert_true(text->size <= LOG_RING_BYTES);
    buf_append(text, "", 1);
    return (char *)text->data;
}

static void test_log_ring_omits_what_may_quote_clients(void **state)
{
    (void)state;
    struct buf text = {0};
    int fd = log_ring_create();
    assert_false(log_ring_attach(STDERR_FILENO));
    assert_true(log_ring_attach(fd));
    add("debug", "grpc", "secret");
    add("warn", "grpc", "Error parsing metadata: secret");
    add("info", "ready", "a\n\xff");
    log_ring_add_stderr(bytes_of_string("a trace with a secret"));
    log_ring_add_stderr(bytes_of_string("a.c:1: f: assertion failed: x"));
    assert_string_equal(
        read_ring(fd, &text),
        "T warn grpc (redacted)\nT info ready a??\na.c:1: f: assertion failed: x\n");
    buf_deinit(&text);
    (void)close(fd);
}

static void test_log_ring_overflow_keeps_the_newest_lines_whole(void **state)
{
    (void)state;
    enum { LINES = 200000 };
    int fd = log_ring_create();
    assert_true(log_ring_attach(fd));
    pid_t writer = fork();
    if (writer == 0) {
        for (int i = 1; i <= LINES; i++) {
            char number[16];
            (void)snprintf(number, sizeof(number), "%d", i);
            add("info", "n", number);
        }
        _exit(0);
    }
    struct buf text = {0};
    long last = 0;
    for (bool has_exited = false; !has_exited;) {
        has_exited = waitpid(writer, NULL, WNOHANG) != 0;
        last = 0;
        for (char *at = read_ring(fd, &text); *at != '\0'; at++) {
            assert_memory_equal(at, "T info n ", 9);
            long number = strtol(at + 9, &at, 10);
            assert_true(last == 0 || number == last + 1);
            last = number;
        }
    }
    assert_int_equal(last, LINES);
    assert_true(text.size > LOG_RING_BYTES / 2);
    buf_deinit(&text);
    (void)close(fd);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_log_ring_omits_what_may_quote_clients),
        cmocka_unit_test(test_log_ring_overflow_keeps_the_newest_lines_whole),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
