/* One connection's turn (base/interpose/server_reads.c): recvmsg, asked as gRPC's core asks, behind an
 * edge of epoll and with the kernel telling how much is left. */
#include "base/interpose/server_reads.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <netinet/tcp.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>

enum { WAIT_MS = 30 * 1000, CONNECTIONS = 2, SENT_BYTES = 10 * SERVER_READ_TURN_BYTES + 1234 };

struct room {
    int epoll;
    int clients[CONNECTIONS];
    int servers[CONNECTIONS];
    size_t got[CONNECTIONS];
};

static uint8_t byte_at(int connection, size_t at)
{
    return (uint8_t)(at * 7 + at / 251 + (size_t)connection);
}

static void send_all(int connection, int file)
{
    uint8_t *bytes = malloc(SENT_BYTES);
    for (size_t i = 0; i < SENT_BYTES; i++) {
        bytes[i] = byte_at(connection, i);
    }
    assert_int_equal(send(file, bytes, SENT_BYTES, 0), SENT_BYTES); /* into the kernel's buffers */
    free(bytes);
}

static int setup(void **state)
{
    static struct room room;
    memset(&room, 0, sizeof(room));
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof(address);
    int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    int buffer = 4 * SENT_BYTES;
    assert_int_equal(setsockopt(listener, SOL_SOCKET, SO_RCVBUF, &buffer, sizeof(buffer)), 0);
    assert_int_equal(bind(listener, (struct sockaddr *)&address, size), 0);
    assert_int_equal(listen(listener, CONNECTIONS), 0);
    assert_int_equal(getsockname(listener, (struct sockaddr *)&address, &size), 0);
    room.epoll = epoll_create1(EPOLL_CLOEXEC);
    server_reads_take_turns();
    for (int i = 0; i < CONNECTIONS; i++) {
        room.clients[i] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
        assert_int_equal(connect(room.clients[i], (struct sockaddr *)&address, size), 0);
        room.servers[i] = accept(listener, NULL, NULL);
        int one = 1;
        assert_int_equal(setsockopt(room.servers[i], SOL_TCP, TCP_INQ, &one, sizeof(one)), 0);
        assert_int_equal(fcntl(room.servers[i], F_SETFL, O_NONBLOCK), 0);
        struct epoll_event event = {.events = EPOLLIN | EPOLLET, .data.u32 = (uint32_t)i};
        assert_int_equal(epoll_ctl(room.epoll, EPOLL_CTL_ADD, room.servers[i], &event), 0);
    }
    close(listener);
    *state = &room;
    return 0;
}

static int teardown(void **state)
{
    struct room *room = *state;
    for (int i = 0; i < CONNECTIONS; i++) {
        close(room->clients[i]);
        close(room->servers[i]);
    }
    close(room->epoll);
    return 0;
}

/* What one ring brings: reads until it is told that there is no more. */
static size_t take_a_turn(struct room *room, int connection)
{
    size_t turn = 0;
    for (;;) {
        uint8_t first[1000];
        uint8_t second[8 * 1024];
        struct iovec parts[2] = {{first, sizeof(first)}, {second, sizeof(second)}};
        _Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
        struct msghdr message = {.msg_iov = parts,
                                 .msg_iovlen = 2,
                                 .msg_control = control,
                                 .msg_controllen = sizeof(control)};
        ssize_t got = recvmsg(room->servers[connection], &message, 0);
        if (got < 0) {
            assert_int_equal(errno, EAGAIN);
            return turn;
        }
        assert_int_equal(parts[0].iov_len, sizeof(first)); /* the caller goes by them */
        assert_int_equal(parts[1].iov_len, sizeof(second));
        for (size_t i = 0; i < (size_t)got; i++) {
            uint8_t byte = i < sizeof(first) ? first[i] : second[i - sizeof(first)];
            assert_int_equal(byte, byte_at(connection, room->got[connection] + i));
        }
        room->got[connection] += (size_t)got;
        turn += (size_t)got;
        int left = -1;
        struct cmsghdr *part = CMSG_FIRSTHDR(&message);
        assert_non_null(part);
        memcpy(&left, CMSG_DATA(part), sizeof(left));
        if (left == 0) {
            return turn;
        }
    }
}

static void test_a_flood_is_read_in_turns_and_whole(void **state)
{
    struct room *room = *state;
    send_all(0, room->clients[0]);
    while (room->got[0] < SENT_BYTES) {
        struct epoll_event event;
        assert_int_equal(epoll_wait(room->epoll, &event, 1, WAIT_MS), 1);
        assert_in_range(take_a_turn(room, 0), 1, SERVER_READ_TURN_BYTES);
    }
    assert_int_equal(room->got[0], SENT_BYTES);
}

static void test_others_are_read_between_the_turns_of_a_flood(void **state)
{
    struct room *room = *state;
    for (int i = 0; i < CONNECTIONS; i++) {
        send_all(i, room->clients[i]);
    }
    int last = -1;
    for (int turn = 0; turn < 8; turn++) {
        struct epoll_event event;
        assert_int_equal(epoll_wait(room->epoll, &event, 1, WAIT_MS), 1);
        assert_int_not_equal(event.data.u32, last);
        last = (int)event.data.u32;
        (void)take_a_turn(room, last);
    }
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_a_flood_is_read_in_turns_and_whole),
        TEST(test_others_are_read_between_the_turns_of_a_flood),
    };
#undef TEST
    return cmocka_run_group_tests(tests, NULL, NULL);
}
