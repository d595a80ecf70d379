/* Coalesced writes, observed through the counters of a loopback TCP connection. */
#include "base/assert.h"
#include "base/interpose/server_writes.h"
#include "support/base_test.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

enum { WRITE_COUNT = 100 };

static void test_burst_is_coalesced_and_flush_sends_it(void **state)
{
    (void)state;
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t size = sizeof(address);
    const int on = 1;
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    int sender = socket(AF_INET, SOCK_STREAM, 0);
    ASSERT(listener >= 0 && sender >= 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, size), 0);
    assert_int_equal(listen(listener, 1), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &size), 0);
    assert_int_equal(connect(sender, (struct sockaddr *)&address, size), 0);
    assert_int_equal(setsockopt(sender, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on)), 0);

    char byte = 'x';
    const struct msghdr message = {.msg_iov = &(struct iovec){&byte, 1}, .msg_iovlen = 1};
    server_writes_coalesce(true);
    for (int i = 0; i < WRITE_COUNT; i++) {
        assert_int_equal(sendmsg(sender, &message, 0), 1);
    }
    server_writes_coalesce(false);
    server_writes_flush();

    struct tcp_info info;
    size = sizeof(info);
    assert_int_equal(getsockopt(sender, IPPROTO_TCP, TCP_INFO, &info, &size), 0);
    assert_int_equal(info.tcpi_notsent_bytes, 0);
    assert_in_range(info.tcpi_data_segs_out, 2, 8); /* a late ACK also releases pending bytes */
    close(sender);
    close(listener);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_burst_is_coalesced_and_flush_sends_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
