/* Which connections a gate closes, on loopback. */
#include "support/base_test.h"

#include "base/assert.h"
#include "base/clock.h"
#include "base/limits/port_gate.h"

#include <arpa/inet.h>
#include <poll.h>
#include <unistd.h>

enum { SOCKETS_MAX = 64, WAIT_MS = 30000, SLOTS = 9, ANN = 1, BOB = 5 };

static struct port_gate *gate;
static int sockets[SOCKETS_MAX];
static size_t socket_count;

static void open_gate(struct port_gate_options options)
{
    options.name = "test";
    options.pending_per_address_max = 2;
    assert_int_equal(port_gate_create(&options, &gate), 0);
    port_gate_set_slots(gate, SLOTS);
}

static int close_all(void **state)
{
    (void)state;
    port_gate_destroy(gate);
    while (socket_count > 0) {
        (void)close(sockets[--socket_count]);
    }
    return 0;
}

/* Adds a socket whose peer is 127.0.0.`host`. */
static int add(uint32_t host)
{
    struct sockaddr_in address = {.sin_family = AF_INET,
                                  .sin_addr.s_addr = htonl(INADDR_LOOPBACK - 1 + host)};
    socklen_t size = sizeof(address);
    int listener = sockets[socket_count++] = socket(AF_INET, SOCK_STREAM, 0);
    int connection = sockets[socket_count++] = socket(AF_INET, SOCK_STREAM, 0);
    ASSERT(listener >= 0 && connection >= 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, size), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &size), 0);
    assert_int_equal(connect(connection, (struct sockaddr *)&address, size), 0);
    port_gate_add(gate, connection);
    return connection;
}

static bool is_closed(int connection, int wait_ms)
{
    return poll(&(struct pollfd){.fd = connection}, 1, wait_ms) == 1;
}

static void test_gate_full_closes_oldest_of_heaviest_address(void **state)
{
    (void)state;
    open_gate((struct port_gate_options){0});
    int user = add(2);
    assert_true(port_gate_admit(gate, user, ANN));
    int light = add(1);
    int first = add(2);
    int second = add(2);
    int third = add(2);
    assert_true(is_closed(first, 0));
    add(3);
    assert_false(is_closed(second, 0));
    add(4);
    assert_true(is_closed(second, 0));
    assert_false(is_closed(third, 0) || is_closed(light, 0) || is_closed(user, 0));
}

static void test_gate_deadline_closes_pending(void **state)
{
    (void)state;
    open_gate((struct port_gate_options){.deadline_ns = NS_PER_MS});
    assert_true(is_closed(add(1), WAIT_MS));
    assert_true(is_closed(add(1), WAIT_MS));
}

static void test_gate_survivor_of_owners_deadline_takes_a_slot(void **state)
{
    (void)state;
    open_gate((struct port_gate_options){.deadline_ns = 1, .owner_enforces_deadline = true});
    int first = add(1);
    for (int i = 1; i < SLOTS; i++) {
        add(1);
    }
    int surplus = add(1);
    add(1);
    assert_false(is_closed(first, 0));
    assert_true(is_closed(surplus, 0));
}

static void test_gate_heavy_user_leaves_slots(void **state)
{
    (void)state;
    open_gate((struct port_gate_options){0});
    for (int i = 0; i < SLOTS; i++) {
        assert_true(port_gate_admit(gate, add(1), ANN));
    }
    int surplus = add(1);
    assert_false(port_gate_admit_peer(gate, peer_of_socket(surplus), ANN));
    assert_true(is_closed(surplus, 0));
    assert_int_equal(dup2(sockets[0], sockets[1]), sockets[1]); /* closes one without notice */
    assert_true(port_gate_admit(gate, add(1), ANN));
    assert_true(port_gate_admit(gate, add(1), BOB));
}

static uint64_t account(const char *uri)
{
    return peer_account(peer_of_uri(uri));
}

static void test_peer_ipv6_network_is_one_account(void **state)
{
    (void)state;
    assert_int_equal(account("ipv6:%5B2001:db8::1%5D:1"), account("ipv6:%5B2001:db8::9:2%5D:2"));
    assert_int_not_equal(account("ipv6:%5B2001:db8::1%5D:1"),
                         account("ipv6:%5B2001:db8:0:1::1%5D:1"));
    assert_int_equal(account("ipv4:192.0.2.1:1"), account("ipv6:%5B::ffff:192.0.2.1%5D:2"));
    assert_int_not_equal(account("ipv4:192.0.2.1:1"), account("ipv4:192.0.2.2:1"));
}

#define TEST(name) cmocka_unit_test_teardown(name, close_all)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(test_gate_full_closes_oldest_of_heaviest_address),
        TEST(test_gate_deadline_closes_pending),
        TEST(test_gate_survivor_of_owners_deadline_takes_a_slot),
        TEST(test_gate_heavy_user_leaves_slots),
        cmocka_unit_test(test_peer_ipv6_network_is_one_account),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
