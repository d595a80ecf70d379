/* The messages between a node and its replica host, over a socket pair. */
#include "server/host/control.h"
#include "support/base_test.h"

#include <sys/socket.h>

/* A string literal with its inner NULs, but without the final one. */
#define RAW(text) bytes_of(text, sizeof(text) - 1)

static char *const no_arguments[] = {nullptr};
static int node;
static int host;

/* The sockets block, so a call that waits fails the test by its timeout. */
static int setup(void **)
{
    int ends[2];
    assert_int_equal(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, ends), 0);
    node = ends[0];
    host = ends[1];
    return 0;
}

static int teardown(void **)
{
    close(node);
    close(host);
    return 0;
}

static void send_raw(struct bytes text)
{
    assert_int_equal(send(node, text.data, text.size, 0), text.size);
}

static int send_stop(uint64_t id)
{
    return host_message_send(node, "stop", 100, id, no_arguments);
}

static void expect_stop(uint64_t id)
{
    struct host_message message;
    assert_int_equal(host_message_receive(host, &message), 0);
    assert_string_equal(message.verb, "stop");
    assert_int_equal(message.group_id, 100);
    assert_int_equal(message.id, id);
    assert_int_equal(message.arguments.count, 0);
    assert_null(message.arguments.items[0]);
    host_message_deinit(&message);
}

static void expect_error(int error)
{
    struct host_message message;
    assert_int_equal(host_message_receive(host, &message), error);
}

static void test_round_trip_keeps_every_word(void **)
{
    static char long_word[20'000];
    memset(long_word, 'x', sizeof(long_word) - 1);
    char *const arguments[] = {"--dir", "", "a b\n%s\xff", long_word, "", nullptr};
    assert_int_equal(host_message_send(node, "start", UINT64_MAX, 0, arguments), 0);

    struct host_message message;
    assert_int_equal(host_message_receive(host, &message), 0);
    assert_string_equal(message.verb, "start");
    assert_int_equal(message.group_id, UINT64_MAX);
    assert_int_equal(message.id, 0);
    assert_int_equal(message.arguments.count, 5);
    for (size_t i = 0; i < 5; i++) {
        assert_string_equal(message.arguments.items[i], arguments[i]);
    }
    assert_null(message.arguments.items[5]);
    host_message_deinit(&message);
    expect_error(ERR_NOT_FOUND);
}

/* A node and its host may be different versions. */
static void test_format_is_stable(void **)
{
    static const char expected[] = "exited\000100\0003\00070";
    char text[64];
    assert_int_equal(host_message_send(host, "exited", 100, 3, (char *[]){"70", nullptr}), 0);
    assert_int_equal(recv(node, text, sizeof(text), MSG_DONTWAIT), sizeof(expected));
    assert_memory_equal(text, expected, sizeof(expected));
    send_raw(RAW("stop\000100\0003\000"));
    expect_stop(3);
}

static void test_malformed_message_is_dropped_alone(void **)
{
    const struct bytes malformed[] = {
        RAW("\000"),
        RAW("stop"),
        RAW("stop\000"),
        RAW("stop\0001\000"),
        RAW("stop\0001\0002"),
        RAW("start\0001\0002\000--dir"),
        RAW("stop\000\0002\000"),
        RAW("stop\000one\0002\000argument\000"),
        RAW("stop\0001\0002x\000"),
        RAW("stop\0001\000-2\000"),
        RAW("stop\00018446744073709551616\0002\000"),
    };
    for (size_t i = 0; i < sizeof(malformed) / sizeof(malformed[0]); i++) {
        send_raw(malformed[i]);
        assert_int_equal(send_stop(i), 0);
        expect_error(ERR_PROTOCOL);
        expect_stop(i);
    }
    expect_error(ERR_NOT_FOUND);
}

static void test_closed_socket_is_reported_after_its_last_message(void **)
{
    assert_int_equal(send_stop(1), 0);
    close(node);
    node = -1;
    expect_stop(1);
    expect_error(ERR_UNAVAILABLE);
    expect_error(ERR_UNAVAILABLE);
    assert_int_equal(host_message_send(host, "exited", 100, 1, no_arguments), ERR_UNAVAILABLE);
}

static void test_full_socket_refuses_a_message_and_keeps_the_others(void **)
{
    uint64_t count = 0;
    int error;
    while ((error = send_stop(count)) == 0) {
        count++;
    }
    assert_int_equal(error, ERR_UNAVAILABLE);
    assert_true(count > 1);
    for (uint64_t i = 0; i < count; i++) {
        expect_stop(i);
    }
    expect_error(ERR_NOT_FOUND);
    assert_int_equal(send_stop(count), 0);
    expect_stop(count);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_round_trip_keeps_every_word),
        TEST(test_format_is_stable),
        TEST(test_malformed_message_is_dropped_alone),
        TEST(test_closed_socket_is_reported_after_its_last_message),
        TEST(test_full_socket_refuses_a_message_and_keeps_the_others),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
