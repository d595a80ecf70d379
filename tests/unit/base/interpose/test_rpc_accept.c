/* Heartbeats go before crowds of clients (base/interpose/server_accept.c). Who connects waits in the
 * kernel's line while the servers' threads look at what others have sent: accept4, asked as the
 * core asks, behind an edge of epoll. And servers go before other processes. */
#include "base/interpose/server_accept.h"
#include "server/server_limits.h"
#include "support/rpc/world.h"
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <sys/epoll.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

enum { CLIENTS = 200 };

struct line {
    int listener;
    int epoll;
    struct sockaddr_in address;
    int clients[CLIENTS];
};

static int setup(void **state)
{
    static struct line line;
    socklen_t size = sizeof(line.address);
    line.address =
        (struct sockaddr_in){.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    line.listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    assert_int_equal(bind(line.listener, (struct sockaddr *)&line.address, size), 0);
    assert_int_equal(listen(line.listener, CLIENTS + 10), 0);
    assert_int_equal(getsockname(line.listener, (struct sockaddr *)&line.address, &size), 0);
    line.epoll = epoll_create1(EPOLL_CLOEXEC);
    struct epoll_event event = {.events = EPOLLIN | EPOLLET};
    assert_int_equal(epoll_ctl(line.epoll, EPOLL_CTL_ADD, line.listener, &event), 0);
    for (int i = 0; i < CLIENTS; i++) {
        line.clients[i] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
        assert_int_equal(connect(line.clients[i], (struct sockaddr *)&line.address, size), 0);
    }
    *state = &line;
    return 0;
}

static int teardown(void **state)
{
    struct line *line = *state;
    for (int i = 0; i < CLIENTS; i++) {
        if (line->clients[i] >= 0) {
            close(line->clients[i]);
        }
    }
    close(line->epoll);
    close(line->listener);
    return 0;
}

/* What one ring brings, until there are no more; they are counted and closed. */
static uint32_t take_a_turn(struct line *line)
{
    struct epoll_event event;
    uint32_t count = 0;
    assert_int_equal(epoll_wait(line->epoll, &event, 1, WORLD_WAIT_S * 1000), 1);
    for (;;) {
        struct sockaddr_in peer;
        socklen_t size = sizeof(peer);
        int got = accept4(line->listener, (struct sockaddr *)&peer, &size, SOCK_CLOEXEC);
        if (got < 0) {
            assert_int_equal(errno, EAGAIN);
            return count;
        }
        assert_int_equal(size, sizeof(peer));
        assert_int_equal(peer.sin_family, AF_INET);
        close(got);
        count++;
    }
}

static void test_a_crowd_is_let_in_a_few_at_a_time_and_nobody_forgotten(void **state)
{
    struct line *line = *state;
    uint32_t taken = 0;
    uint32_t turns = 0;
    while (taken < CLIENTS) {
        uint32_t count = take_a_turn(line);
        assert_in_range(count, 0, SERVER_ACCEPTS_A_TURN);
        taken += count;
        turns++;
    }
    assert_int_equal(taken, CLIENTS);
    assert_in_range(turns, CLIENTS / SERVER_ACCEPTS_A_TURN, 3 * CLIENTS);
}

static void test_who_has_gone_by_his_turn_is_not_let_in(void **state)
{
    struct line *line = *state;
    for (int i = 0; i < CLIENTS - 1; i++) {
        close(line->clients[i]);
        line->clients[i] = -1;
    }
    assert_int_equal(take_a_turn(line), 1);
}

/* The nice value, 20 higher so that it fits an exit code, of a process that had `own` before. */
static int nice_value_behind(int own, uint64_t priority)
{
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        bool allowed = setsid() > 0 && setpriority(PRIO_PROCESS, 0, -1) == 0 &&
                       setpriority(PRIO_PROCESS, 0, own) == 0;
        if (allowed) {
            server_limits_set(priority);
        }
        _exit(allowed ? getpriority(PRIO_PROCESS, 0) + 20 : 77);
    }
    int status = 0;
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_true(WIFEXITED(status));
    if (WEXITSTATUS(status) == 77) {
        print_message("SKIP: raising the scheduling priority needs root or CAP_SYS_NICE\n");
        skip();
    }
    return WEXITSTATUS(status);
}

static void test_server_goes_before_others_unless_it_was_told(void **state)
{
    (void)state;
    assert_int_equal(nice_value_behind(0, 10), 20 - 10);
    assert_int_equal(nice_value_behind(0, 0), 20);
    assert_int_equal(nice_value_behind(5, 10), 20 + 5);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_a_crowd_is_let_in_a_few_at_a_time_and_nobody_forgotten),
        TEST(test_who_has_gone_by_his_turn_is_not_let_in),
        cmocka_unit_test(test_server_goes_before_others_unless_it_was_told),
    };
#undef TEST
    return cmocka_run_group_tests(tests, NULL, NULL);
}
