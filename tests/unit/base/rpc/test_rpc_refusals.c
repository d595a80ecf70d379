#include "base/assert.h"
#include "base/clock.h"
#include "base/limits/budget.h"
#include "base/rpc/limits/intake.h"
#include "base/rpc/limits/refusals.h"

#include <arpa/inet.h>
#include <poll.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <unistd.h>

#include <cmocka.h>

#define MIB        (UINT64_C(1) << 20)
#define FREE_BYTES (MIB / 8)

struct connection {
    int client;
    int server;
    char peer[32];
    struct rpc__refusal refusals[2];
};

static struct connection open_connection(void)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    struct sockaddr *any = (struct sockaddr *)&address;
    socklen_t size = sizeof(address);
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    ASSERT(listener >= 0);
    assert_int_equal(bind(listener, any, size), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, any, &size), 0);
    struct connection connection = {.client = socket(AF_INET, SOCK_STREAM, 0)};
    ASSERT(connection.client >= 0);
    assert_int_equal(connect(connection.client, any, size), 0);
    connection.server = accept(listener, any, &size);
    assert_true(connection.server >= 0);
    close(listener);
    (void)snprintf(connection.peer, sizeof(connection.peer), "ipv4:127.0.0.1:%u",
                   ntohs(address.sin_port));
    return connection;
}

static void close_connection(struct connection *connection)
{
    rpc__refusal_finish(&connection->refusals[0]);
    rpc__refusal_finish(&connection->refusals[1]);
    close(connection->client);
    close(connection->server);
}

static void refuse(struct connection *connection, int index, uint64_t bytes)
{
    rpc__refusal_begin(&connection->refusals[index], connection->peer, bytes);
}

static bool is_disconnected(const struct connection *connection)
{
    return poll(&(struct pollfd){.fd = connection->server, .events = POLLIN}, 1, 0) == 1;
}

static void test_connection_pauses_until_its_refusals_are_written(void **state)
{
    (void)state;
    struct connection heavy = open_connection();
    struct connection light = open_connection();
    refuse(&light, 0, MIB);
    refuse(&heavy, 0, 4 * MIB);
    assert_false(rpc__refusals_must_pause(heavy.server));
    struct rpc__refusal last = {0};
    rpc__refusal_begin(&last, heavy.peer, 1);
    assert_true(rpc__refusals_must_pause(heavy.server));
    assert_int_equal(rpc_intake_check_read(heavy.server), 0); /* no RPC server has accepted it */
    assert_false(rpc__refusals_must_pause(light.server));
    rpc__refusal_finish(&last);
    assert_false(rpc__refusals_must_pause(heavy.server));
    close_connection(&heavy);
    close_connection(&light);
}

static void expect_limit(uint64_t budget_bytes, uint64_t limit_bytes)
{
    budget_set_limit(budget_client_memory(), budget_bytes);
    struct connection first = open_connection();
    struct connection second = open_connection();
    struct connection light = open_connection();
    refuse(&light, 0, MIB);
    refuse(&first, 0, limit_bytes / 2);
    refuse(&second, 0, limit_bytes / 2 - MIB + 3 * FREE_BYTES);
    assert_false(is_disconnected(&first));
    assert_false(is_disconnected(&second));
    uint64_t start_ns = clock_now_ns(clock_system());
    refuse(&light, 1, 1);
    assert_true(rpc__refusals_must_pause(light.server) ||
                clock_now_ns(clock_system()) - start_ns >= NS_PER_S);
    assert_true(is_disconnected(&first));
    assert_true(is_disconnected(&second));
    assert_false(is_disconnected(&light));

    struct connection next = open_connection(); /* the closed ones no longer count */
    refuse(&next, 0, limit_bytes - 2 * MIB);
    assert_false(is_disconnected(&next));
    close_connection(&next);
    close_connection(&first);
    close_connection(&second);
    assert_false(rpc__refusals_must_pause(light.server));
    close_connection(&light);
}

static void test_heavy_connections_are_closed_beyond_the_limit(void **state)
{
    (void)state;
    expect_limit(64 * MIB, 64 * MIB);
    expect_limit(400 * MIB, 100 * MIB);
    expect_limit(4096 * MIB, 384 * MIB);
}

static void test_refusals_without_a_socket_affect_no_connection(void **state)
{
    (void)state;
    struct connection light = open_connection();
    refuse(&light, 0, FREE_BYTES);
    struct rpc__refusal unnamed = {0};
    rpc__refusal_begin(&unnamed, "unknown", 1024 * MIB);
    assert_false(rpc__refusals_must_pause(light.server));
    assert_false(is_disconnected(&light));
    rpc__refusal_finish(&unnamed);
    close_connection(&light);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_connection_pauses_until_its_refusals_are_written),
        cmocka_unit_test(test_heavy_connections_are_closed_beyond_the_limit),
        cmocka_unit_test(test_refusals_without_a_socket_affect_no_connection),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
