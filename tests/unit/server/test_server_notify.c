/* What systemd is told, over a socket of the test's own. The node is a few numbers here. */
#include "support/keywords.h"
#include "support/base_test.h"

#include "base/clock.h"
#include "server/server_notify.h"

#include <stddef.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/un.h>

static uint64_t rounds;
static struct node_status status;

uint64_t node_rounds(struct node *node)
{
    (void)node;
    return rounds;
}

void node_status(struct node *node, struct node_status *out)
{
    (void)node;
    *out = status;
}

static int listener = -1;
static char name[64];

static void listen_at(const char *prefix)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    snprintf(name, sizeof(name), "%s-%d", prefix, (int)getpid());
    size_t size = strlen(name);
    memcpy(address.sun_path, name, size);
    if (name[0] == '@') {
        address.sun_path[0] = '\0';
    }
    listener = socket(AF_UNIX, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    assert_true(listener >= 0);
    assert_int_equal(bind(listener, (const struct sockaddr *)&address,
                          (socklen_t)(offsetof(struct sockaddr_un, sun_path) + size)),
                     0);
    setenv("NOTIFY_SOCKET", name, 1);
}

/* The next datagram; "" when there is none. */
static const char *heard(void)
{
    static char text[1024];
    ssize_t size = recv(listener, text, sizeof(text) - 1, 0);
    text[size < 0 ? 0 : size] = '\0';
    return text;
}

static int begin(void **state)
{
    (void)state;
    rounds = 1;
    status = (struct node_status){.role = NODE_LEADER};
    unsetenv("WATCHDOG_USEC");
    unsetenv("WATCHDOG_PID");
    listen_at("/tmp/test_server_notify");
    return 0;
}

static int end(void **state)
{
    (void)state;
    close(listener);
    unlink(name);
    unsetenv("NOTIFY_SOCKET");
    return 0;
}

static void test_notify_ready_tells_what_the_replica_does(void **state)
{
    (void)state;
    struct server_notify notify;
    server_notify_ready(&notify, NULL);
    assert_string_equal(heard(), "READY=1");
    assert_string_equal(heard(), "STATUS=leads its group");
    assert_string_equal(heard(), "");
    server_notify_stopping();
    assert_keywords(heard(), "STOPPING=1\nSTATUS= & shutting down");
}

static void test_notify_status_is_told_when_it_changes(void **state)
{
    (void)state;
    struct server_notify notify;
    server_notify_ready(&notify, NULL);
    heard();
    heard();
    server_notify_tend(&notify, NULL);
    assert_string_equal(heard(), "");
    status.role = NODE_FOLLOWER;
    server_notify_tend(&notify, NULL);
    assert_keywords(heard(), "STATUS= & no leader & quorum");
    status.raft.leader = 2;
    snprintf(status.leader_address, sizeof(status.leader_address), "b:7100");
    server_notify_tend(&notify, NULL);
    assert_keywords(heard(), "STATUS= & follow & replica 2 & b:7100");
    status.attention = NODE_REPLACED;
    server_notify_tend(&notify, NULL);
    assert_non_null(strstr(heard(), "STATUS=")); /* the words of node_attention_text */
    assert_string_equal(heard(), "");
}

static void test_notify_watchdog_hears_of_a_loop_that_runs_only(void **state)
{
    (void)state;
    struct server_notify notify;
    setenv("WATCHDOG_USEC", "3000000", 1);
    server_notify_ready(&notify, NULL);
    assert_int_equal(notify.watchdog_ns, 3 * NS_PER_S);
    heard();
    heard();
    server_notify_tend(&notify, NULL);
    assert_string_equal(heard(), "");
    rounds++;
    server_notify_tend(&notify, NULL);
    assert_string_equal(heard(), "WATCHDOG=1");
    server_notify_tend(&notify, NULL);
    assert_string_equal(heard(), "");
}

static void test_notify_watchdog_of_another_process_is_not_ours(void **state)
{
    (void)state;
    struct server_notify notify;
    char pid[24];
    setenv("WATCHDOG_USEC", "3000000", 1);
    setenv("WATCHDOG_PID", "1", 1);
    server_notify_ready(&notify, NULL);
    assert_int_equal(notify.watchdog_ns, 0);
    snprintf(pid, sizeof(pid), "%d", (int)getpid());
    setenv("WATCHDOG_PID", pid, 1);
    server_notify_ready(&notify, NULL);
    assert_int_equal(notify.watchdog_ns, 3 * NS_PER_S);
    setenv("WATCHDOG_USEC", "soon", 1);
    server_notify_ready(&notify, NULL);
    assert_int_equal(notify.watchdog_ns, 0);
}

static void test_notify_name_of_the_kernel_is_understood(void **state)
{
    (void)state;
    end(NULL);
    listen_at("@test_server_notify");
    server_notify_status("%d of %d", 1, 2);
    assert_string_equal(heard(), "STATUS=1 of 2");
}

static void test_notify_without_a_socket_is_silent(void **state)
{
    (void)state;
    struct server_notify notify;
    unsetenv("NOTIFY_SOCKET");
    setenv("WATCHDOG_USEC", "3000000", 1);
    assert_false(server_notify_is_asked());
    server_notify_ready(&notify, NULL);
    server_notify_tend(&notify, NULL);
    server_notify_stopping();
    assert_int_equal(notify.watchdog_ns, 0);
    assert_string_equal(heard(), "");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_notify_ready_tells_what_the_replica_does, begin, end),
        cmocka_unit_test_setup_teardown(test_notify_status_is_told_when_it_changes, begin, end),
        cmocka_unit_test_setup_teardown(test_notify_watchdog_hears_of_a_loop_that_runs_only, begin,
                                        end),
        cmocka_unit_test_setup_teardown(test_notify_watchdog_of_another_process_is_not_ours, begin,
                                        end),
        cmocka_unit_test_setup_teardown(test_notify_name_of_the_kernel_is_understood, begin, end),
        cmocka_unit_test_setup_teardown(test_notify_without_a_socket_is_silent, begin, end),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
