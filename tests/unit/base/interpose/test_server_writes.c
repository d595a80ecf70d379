/* Coalesced and delayed writes, observed on loopback sockets. */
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

enum { FRAME_HEADER_BYTES = 9, UPDATE_BYTES = 13, EMPTY_MESSAGE_BYTES = 14, TLS_BYTES = 22 };

static const uint8_t updates[2 * UPDATE_BYTES] = {
    0, 0, 4, 8, 0, 0, 0, 0, 1, 0, 0, 1, 0, /* for stream 1 */
    0, 0, 4, 8, 0, 0, 0, 0, 0, 0, 0, 1, 0, /* for the connection */
};

static bool always(void)
{
    return true;
}

static bool never(void)
{
    return false;
}

/* Writes the bytes in two slices, as gRPC does. UDP joins a held write to the next one, as TCP does,
 * but has no timer that could release it first. */
static bool is_held(bool (*may_wait)(void), const uint8_t *bytes, size_t size)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    socklen_t address_size = sizeof(address);
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    ASSERT(fd >= 0);
    assert_int_equal(bind(fd, (struct sockaddr *)&address, address_size), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&address, &address_size), 0);
    assert_int_equal(connect(fd, (struct sockaddr *)&address, address_size), 0);

    uint8_t copy[128];
    ASSERT(size >= FRAME_HEADER_BYTES && size < sizeof(copy));
    memcpy(copy, bytes, size);
    struct iovec slices[] = {{copy, FRAME_HEADER_BYTES},
                             {copy + FRAME_HEADER_BYTES, size - FRAME_HEADER_BYTES}};
    server_writes_delay_updates(may_wait);
    ssize_t sent = sendmsg(fd, &(struct msghdr){.msg_iov = slices, .msg_iovlen = 2}, 0);
    server_writes_delay_updates(nullptr);
    assert_int_equal(sent, size);
    assert_int_equal(send(fd, "x", 1, 0), 1);
    ssize_t received = recv(fd, copy, sizeof(copy), 0);
    close(fd);
    assert_in_range(received, size, size + 1);
    assert_memory_equal(copy, bytes, size);
    return (size_t)received > size;
}

static void test_window_update_is_held_only_while_it_may_wait(void **)
{
    for (size_t size = UPDATE_BYTES; size <= sizeof(updates); size += UPDATE_BYTES) {
        assert_true(is_held(always, updates, size));
        assert_false(is_held(never, updates, size));
        assert_false(is_held(nullptr, updates, size));
    }
}

static void test_window_update_with_another_frame_is_not_held(void **)
{
    uint8_t frames[100] = {};
    memcpy(frames, updates, UPDATE_BYTES);
    frames[UPDATE_BYTES + 8] = 1; /* a DATA frame of stream 1 */
    for (size_t size = UPDATE_BYTES + EMPTY_MESSAGE_BYTES; size <= sizeof(frames); size++) {
        frames[UPDATE_BYTES + 2] = (uint8_t)(size - UPDATE_BYTES - FRAME_HEADER_BYTES);
        assert_false(is_held(always, frames, size));
    }
}

static void test_tls_record_is_held_only_with_the_size_of_window_updates(void **)
{
    uint8_t record[100] = {23, 3, 3}; /* application data */
    for (size_t size = TLS_BYTES + 1; size <= sizeof(record); size++) {
        size_t plain_size = size - TLS_BYTES;
        record[4] = (uint8_t)(size - 5);
        assert_int_equal(is_held(always, record, size),
                         plain_size == UPDATE_BYTES || plain_size == sizeof(updates));
        assert_false(is_held(never, record, size));
    }
}

static void test_other_frame_with_the_size_of_window_updates_is_not_held(void **)
{
    const uint8_t message[2 * UPDATE_BYTES] = {0, 0, 17, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 12};
    const uint8_t reset[UPDATE_BYTES] = {0, 0, 4, 3, 0, 0, 0, 0, 1, 0, 0, 0, 8};
    assert_false(is_held(always, message, sizeof(message)));
    assert_false(is_held(always, reset, sizeof(reset)));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_burst_is_coalesced_and_flush_sends_it),
        cmocka_unit_test(test_window_update_is_held_only_while_it_may_wait),
        cmocka_unit_test(test_window_update_with_another_frame_is_not_held),
        cmocka_unit_test(test_tls_record_is_held_only_with_the_size_of_window_updates),
        cmocka_unit_test(test_other_frame_with_the_size_of_window_updates_is_not_held),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
