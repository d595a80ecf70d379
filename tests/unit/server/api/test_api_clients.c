/* How embedded clients are shared, bounded, closed and stopped. No test opens a connection. */
#include "server/api/clients.h"
#include "support/base_test.h"

#include <stdlib.h>
#include <time.h>

static const char CERTIFICATE[] =
    "-----BEGIN CERTIFICATE-----\n"
    "MIIBNDCB56ADAgECAhQZOqFWjtY+Ot2+yKgZyHEcE5Y1/zAFBgMrZXAwDzENMAsG\n"
    "A1UEAwwEdGVzdDAgFw0yNjEyMjgxMzEwNTZaGA8yMTI2MTIwNDEzMTA1NlowDzEN\n"
    "MAsGA1UEAwwEdGVzdDAqMAUGAytlcAMhAAF4rnlftU3VIJVTIMFpZd/20fWEmO7I\n"
    "UOhOWAU2TeWmo1MwUTAdBgNVHQ4EFgQU+pYgv2hqD8VYLRdFKVkQdApQ75kwHwYD\n"
    "VR0jBBgwFoAU+pYgv2hqD8VYLRdFKVkQdApQ75kwDwYDVR0TAQH/BAUwAwEB/zAF\n"
    "BgMrZXADQQC69Q1iF6CVFwE7kmqQxrNXCSosMlv2GE4CEvKk8+dk95IqWJMysqHk\n"
    "oaaNXXPbOgKUMUJ4M/u/u3t1xzxwJ3kN\n"
    "-----END CERTIFICATE-----\n";

struct fixture {
    char dir[32];
    struct api_clients_options options;
    struct api_clients *clients;
};

static void open_fixture(struct fixture *fixture, uint64_t idle_ns)
{
    *fixture = (struct fixture){
        .dir = "/tmp/shardkv-api-XXXXXX",
        .options = {.controllers = "127.0.0.1:1", .clients_max = 2, .idle_ns = idle_ns}};
    assert_non_null(mkdtemp(fixture->dir));
    char why[256];
    const struct rpc_options rpc = rpc_options_default();
    /* With an audit log, each certificate name is an identity. */
    const struct auth_options auth = {.vfs = vfs_system(), .dir = fixture->dir, .audit_log = "-"};
    assert_int_equal(rpc_create(&rpc, &fixture->options.rpc), 0);
    assert_int_equal(auth_create(&auth, &fixture->options.auth, why, sizeof(why)), 0);
    fixture->clients = api_clients_create(&fixture->options);
    struct api_client *client = NULL;
    assert_int_equal(api_clients_acquire(fixture->clients, NULL, &client), ERR_UNAVAILABLE);
    struct config *config = config_create(0, 8);
    api_clients_set_config(fixture->clients, config);
    config_free(config);
}

static void close_fixture(struct fixture *fixture)
{
    api_clients_destroy(fixture->clients);
    auth_destroy(fixture->options.auth);
    rpc_destroy(fixture->options.rpc);
    assert_int_equal(vfs_system()->remove_tree(vfs_system()->context, fixture->dir), 0);
}

static struct api_client *acquire(struct fixture *fixture, const char *name, int expected_error)
{
    const struct rpc_caller caller = {
        .is_certified = true, .common_name = name, .token = "", .certificate = CERTIFICATE};
    struct api_client *client = NULL;
    assert_int_equal(api_clients_acquire(fixture->clients, &caller, &client), expected_error);
    return client;
}

static void test_clients_at_the_limit_evict_only_unused_ones(void **state)
{
    (void)state;
    struct fixture fixture;
    open_fixture(&fixture, 0);
    struct api_client *ann = acquire(&fixture, "ann", 0);
    struct api_client *bob = acquire(&fixture, "bob", 0);
    assert_null(acquire(&fixture, "cy", ERR_BUSY));
    api_client_release(bob);
    api_client_release(acquire(&fixture, "cy", 0));
    assert_ptr_equal(acquire(&fixture, "ann", 0), ann);
    assert_int_equal(api_clients_count(fixture.clients), 2);
    api_client_release(ann);
    api_client_release(ann);
    api_clients_stop(fixture.clients);
    assert_null(acquire(&fixture, "ann", ERR_SHUTDOWN));
    close_fixture(&fixture);
}

static void test_clients_when_idle_are_closed(void **state)
{
    (void)state;
    struct fixture fixture;
    open_fixture(&fixture, 1);
    struct api_client *ann = acquire(&fixture, "ann", 0);
    api_client_release(acquire(&fixture, "bob", 0));
    for (int i = 0; i < 6000 && api_clients_count(fixture.clients) == 2; i++) {
        (void)nanosleep(&(struct timespec){.tv_nsec = 10 * NS_PER_MS}, NULL);
    }
    assert_int_equal(api_clients_count(fixture.clients), 1);
    api_client_release(ann);
    close_fixture(&fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_clients_at_the_limit_evict_only_unused_ones),
        cmocka_unit_test(test_clients_when_idle_are_closed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
