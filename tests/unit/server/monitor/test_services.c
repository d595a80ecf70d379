/* Services by kind of server, each once. */
#include "support/base_test.h"

#include "server/monitor/services.h"

static const struct served_service *find(const struct served_service *services, size_t count,
                                         const char *name)
{
    const struct served_service *found = NULL;
    for (size_t i = 0; i < count; i++) {
        if (bytes_equal(services[i].name, bytes_of(name, strlen(name)))) {
            assert_null(found);
            found = &services[i];
        }
    }
    return found;
}

static void test_services_are_those_of_the_server(void **state)
{
    (void)state;
    struct served_service services[SERVICES_MAX];
    size_t count = services_list(METHOD_BY_REPLICAS, services);
    assert_true(find(services, count, "shardkv.v1.Kv")->needs_leader);
    assert_true(find(services, count, "shardkv.v1.Admin")->needs_leader);
    assert_false(find(services, count, "shardkv.peer.v1.Peer")->needs_leader);
    assert_false(find(services, count, "grpc.health.v1.Health")->needs_leader);
    assert_null(find(services, count, "shardkv.v1.Controller"));
    count = services_list(METHOD_BY_CONTROLLERS, services);
    assert_true(find(services, count, "shardkv.v1.Controller")->needs_leader);
    assert_null(find(services, count, "shardkv.v1.Kv"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_services_are_those_of_the_server),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
