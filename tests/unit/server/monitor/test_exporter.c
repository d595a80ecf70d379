/* The metrics over HTTP, with askers of all manners. */
#include "support/base_test.h"

#include "base/bytes.h"
#include "server/monitor/http/exporter.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/socket.h>

enum { ANSWER_MS = 30000, LARGE_BYTES = 16 * 1024 * 1024 };

struct told {
    size_t bytes; /* of the text */
    atomic_int times;
};

static void tell(void *context, struct buf *out)
{
    struct told *told = context;
    atomic_fetch_add(&told->times, 1);
    uint8_t *room = buf_reserve(out, told->bytes);
    memset(room, 'm', told->bytes - 1);
    room[told->bytes - 1] = '\n';
    out->size += told->bytes;
}

static struct exporter *open_exporter(struct told *told)
{
    struct exporter *exporter = NULL;
    assert_int_equal(exporter_open("127.0.0.1:0", NULL, tell, told, &exporter), 0);
    assert_true(exporter_port(exporter) > 0);
    return exporter;
}

static int say_to(const struct sockaddr *address, socklen_t size, const char *words)
{
    int visitor = socket(address->sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);
    assert_int_equal(connect(visitor, address, size), 0);
    assert_int_equal(send(visitor, words, strlen(words), MSG_NOSIGNAL), strlen(words));
    return visitor;
}

static int visit(const struct exporter *exporter, const char *words)
{
    const struct sockaddr_in address = {.sin_family = AF_INET,
                                        .sin_port = htons(exporter_port(exporter)),
                                        .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    return say_to((const struct sockaddr *)&address, sizeof(address), words);
}

/* All that comes until the other side closes; within ANSWER_MS between two parts. */
static void read_all(int visitor, struct buf *out)
{
    char part[65536];
    for (ssize_t got = 1; got > 0;) {
        struct pollfd look = {.fd = visitor, .events = POLLIN};
        assert_int_equal(poll(&look, 1, ANSWER_MS), 1);
        got = recv(visitor, part, sizeof(part), 0);
        assert_true(got >= 0);
        buf_append(out, part, (size_t)got);
    }
    buf_append(out, "", 1);
    close(visitor);
}

static void assert_answer(const struct exporter *exporter, const char *request, const char *status,
                          const char *ending)
{
    struct buf answer = {0};
    read_all(visit(exporter, request), &answer);
    const char *text = (const char *)answer.data;
    size_t size = answer.size - 1;
    if (strncmp(text, status, strlen(status)) != 0 || size < strlen(ending) ||
        strcmp(text + size - strlen(ending), ending) != 0) {
        fail_msg("%s is answered with %s", request, text);
    }
    buf_deinit(&answer);
}

#define CLOSE "Host: x\r\nConnection: close\r\n\r\n"

static void test_exporter_answers_what_is_asked(void **state)
{
    (void)state;
    struct told told = {.bytes = 4};
    struct exporter *exporter = open_exporter(&told);
    assert_answer(exporter, "GET /metrics HTTP/1.1\r\n" CLOSE, "HTTP/1.1 200", "\r\n\r\nmmm\n");
    assert_answer(exporter, "HEAD /metrics HTTP/1.1\r\n" CLOSE, "HTTP/1.1 200", "\r\n\r\n");
    assert_int_equal(atomic_load(&told.times), 2);
    assert_answer(exporter, "GET / HTTP/1.1\r\n" CLOSE, "HTTP/1.1 404", "/metrics.\n");
    assert_answer(exporter, "POST /metrics HTTP/1.1\r\nContent-Length: 3\r\n" CLOSE "abc",
                  "HTTP/1.1 405", "GET /metrics\n");
    assert_answer(exporter, "nonsense\r\n\r\n", "", ""); /* or closed without a word */
    assert_int_equal(atomic_load(&told.times), 2);
    exporter_close(exporter);
}

static void test_exporter_answers_on_ipv6(void **state)
{
    (void)state;
    struct told told = {.bytes = 4};
    struct exporter *exporter = NULL;
    struct buf answer = {0};
    assert_int_equal(exporter_open("[::1]:0", NULL, tell, &told, &exporter), 0);
    const struct sockaddr_in6 address = {.sin6_family = AF_INET6,
                                         .sin6_port = htons(exporter_port(exporter)),
                                         .sin6_addr = IN6ADDR_LOOPBACK_INIT};
    read_all(say_to((const struct sockaddr *)&address, sizeof(address),
                    "GET /metrics HTTP/1.1\r\n" CLOSE),
             &answer);
    assert_non_null(strstr((const char *)answer.data, "\r\n\r\nmmm\n"));
    buf_deinit(&answer);
    exporter_close(exporter);
}

static void test_exporter_addresses_that_cannot_be_had_are_told_apart(void **state)
{
    (void)state;
    struct told told = {.bytes = 1};
    struct exporter *exporter = open_exporter(&told);
    struct exporter *second = NULL;
    char address[32];
    snprintf(address, sizeof(address), "127.0.0.1:%u", (unsigned)exporter_port(exporter));
    assert_int_equal(exporter_open(address, NULL, tell, &told, &second), ERR_EXISTS);
    const struct exporter_security insecure = {.insecure = true};
    assert_int_equal(exporter_open("192.0.2.1:0", NULL, tell, &told, &second), ERR_UNSUPPORTED);
    assert_int_equal(exporter_open("192.0.2.1:0", &insecure, tell, &told, &second), ERR_INVALID);
    assert_int_equal(exporter_open("127.0.0.1", &insecure, tell, &told, &second), ERR_INVALID);
    assert_null(second);
    exporter_close(exporter);
    assert_int_equal(exporter_open(address, NULL, tell, &told, &second), 0); /* let go of */
    exporter_close(second);
}

/* One says nothing, one stops in the middle of a word, one asks for much and reads none of it.
 * Others are answered, and the exporter closes without waiting for them. */
static void test_exporter_slow_askers_hold_up_nobody(void **state)
{
    (void)state;
    struct told told = {.bytes = LARGE_BYTES};
    struct exporter *exporter = open_exporter(&told);
    int slow[EXPORTER_CONNECTIONS_MAX / 2];
    const char *const words[] = {"", "GET /metr", "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"};
    for (size_t i = 0; i < sizeof(slow) / sizeof(slow[0]); i++) {
        slow[i] = visit(exporter, words[i < 4 ? 2 : i % 2]);
    }
    struct buf answer = {0};
    read_all(visit(exporter, "GET /metrics HTTP/1.1\r\n" CLOSE), &answer);
    assert_true(answer.size > LARGE_BYTES);
    buf_deinit(&answer);
    exporter_close(exporter);
    for (size_t i = 0; i < sizeof(slow) / sizeof(slow[0]); i++) {
        close(slow[i]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_exporter_answers_what_is_asked),
        cmocka_unit_test(test_exporter_answers_on_ipv6),
        cmocka_unit_test(test_exporter_addresses_that_cannot_be_had_are_told_apart),
        cmocka_unit_test(test_exporter_slow_askers_hold_up_nobody),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
