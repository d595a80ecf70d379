/* The clients that scans and snapshots keep for each group. */
#include "base/assert.h"
#include "unit/client/router_fixture.h"

#include "client/client_internal.h"
#include "proto/methods.h"

#include <arpa/inet.h>
#include <semaphore.h>
#include <unistd.h>

enum { UNLISTED_GROUP = 9, HANG_S = 30 };

struct callback {
    struct skv_client *client;
    struct asked_group *group;
    sem_t released;
    sem_t may_return;
};

/* Like a scan's callback, which releases the group and then waits for the scan's mutex. */
static void answered(void *context, int error, const char *text, struct bytes reply)
{
    (void)text;
    (void)reply;
    struct callback *callback = context;
    client_group_release(callback->client, callback->group, 0, error, NULL);
    (void)sem_post(&callback->released);
    (void)sem_wait(&callback->may_return);
}

/* Returns a socket that refuses connections to `address`. */
static int reserve_address(char address[ADDRESS_BYTES_MAX])
{
    struct sockaddr_in bound = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t size = sizeof(bound);
    int fd = socket(AF_INET, SOCK_STREAM, 0);
    ASSERT(fd >= 0);
    assert_int_equal(bind(fd, (struct sockaddr *)&bound, size), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&bound, &size), 0);
    (void)snprintf(address, ADDRESS_BYTES_MAX, "127.0.0.1:%u", ntohs(bound.sin_port));
    return fd;
}

static struct asked_group *use_group(struct skv_client *client, const char *address)
{
    struct asked_group *group;
    assert_int_equal(client__group_use_by_id(client, UNLISTED_GROUP, address, &group), 0);
    return group;
}

static void test_new_addresses_do_not_wait_for_a_callback_of_the_old_ones(void **state)
{
    (void)state;
    char addresses[2][ADDRESS_BYTES_MAX];
    const int sockets[2] = {reserve_address(addresses[0]), reserve_address(addresses[1])};
    struct fixture fixture = fixture_make();
    struct skv_client client = {
        .clock = clock_system(), .router = fixture.router, .mutex = PTHREAD_MUTEX_INITIALIZER};
    const struct rpc_options options = rpc_options_default();
    assert_int_equal(rpc_create(&options, &client.rpc), 0);
    struct callback callback = {.client = &client, .group = use_group(&client, addresses[0])};
    assert_int_equal(sem_init(&callback.released, 0, 0), 0);
    assert_int_equal(sem_init(&callback.may_return, 0, 0), 0);
    struct buf request = {0};
    assert_int_equal(controller_client_call(callback.group->calls, METHOD_KV_SCAN, &request,
                                            clock_now_ns(client.clock) + MS, answered, &callback),
                     0);
    (void)alarm(HANG_S);
    assert_int_equal(sem_wait(&callback.released), 0);

    client_group_release(&client, use_group(&client, addresses[1]), 0, 0, NULL);
    assert_non_null(client.groups->next);

    assert_int_equal(sem_post(&callback.may_return), 0);
    while (client.groups->next != NULL) { /* the old one goes once its callback has returned */
        (void)usleep(1000);
        client_group_release(&client, use_group(&client, addresses[1]), 0, 0, NULL);
    }
    (void)alarm(0);
    client__groups_close(&client);
    rpc_destroy(client.rpc);
    fixture_end(&fixture);
    (void)close(sockets[0]);
    (void)close(sockets[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_new_addresses_do_not_wait_for_a_callback_of_the_old_ones),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
