/* Config watches that share their checks. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "client/controller/controller_client.h"
#include "client/controller/watch_checks.h"
#include "support/fake_cluster.h"
#include "support/rpc/world.h"

enum { CLUSTER_ID = 9, INSTANCE_ID = 0xc1, CLIENT_COUNT = 8, CHECKED_NS = 1234 };

static void test_check_covers_only_other_clients_that_lack_nothing(void **state)
{
    (void)state;
    struct watch_checks checks = WATCH_CHECKS_INITIALIZER;
    const struct {
        struct watch_position position;
        uint64_t checked_ns;
    } cases[] = {
        {{2, INSTANCE_ID, 5, 7}, CHECKED_NS}, {{2, INSTANCE_ID, 6, 8}, CHECKED_NS},
        {{1, INSTANCE_ID, 5, 7}, 0},          {{2, INSTANCE_ID + 1, 5, 7}, 0},
        {{2, INSTANCE_ID, 4, 7}, 0},          {{2, INSTANCE_ID, 5, 6}, 0},
    };
    assert_int_equal(watch_checks_find(&checks, &cases[0].position), 0);
    watch_checks_note(&checks, &(struct watch_position){1, INSTANCE_ID, 5, 7}, CHECKED_NS);
    for (size_t i = 0; i < sizeof(cases) / sizeof(cases[0]); i++) {
        assert_int_equal(watch_checks_find(&checks, &cases[i].position), cases[i].checked_ns);
    }
    watch_checks_note(&checks, &(struct watch_position){1, 0, 5, 7}, CHECKED_NS);
    assert_int_equal(watch_checks_find(&checks, &(struct watch_position){2, 0, 5, 7}), 0);
}

struct watchers {
    struct fake_cluster *cluster;
    struct fake_server *leader;
    struct fake_server *other;
    struct rpc *rpc;
    struct watch_checks checks;
    struct controller_client *clients[CLIENT_COUNT];
    struct gate configs;
    uint32_t awaited_calls;
};

static void count_config(void *context, const struct config *config)
{
    (void)config;
    gate_pass(context);
}

/* The first client watches the leader, with `first_checks`. The others watch the other server. */
static void start_watches(struct watchers *watchers, struct watch_checks *first_checks)
{
    for (size_t i = 0; i < CLIENT_COUNT; i++) {
        char why[200];
        const struct fake_server *server = i == 0 ? watchers->leader : watchers->other;
        struct controller_client **client = &watchers->clients[i];
        assert_int_equal(controller_client_create(watchers->rpc, clock_system(), server->address,
                                                  CLUSTER_ID, i + 1, client, why, sizeof(why)),
                         0);
        controller_client_share_checks(*client, i == 0 ? first_checks : &watchers->checks);
        assert_int_equal(controller_client_watch_latest(*client, count_config, &watchers->configs),
                         0);
    }
    gate_wait(&watchers->configs, CLIENT_COUNT);
}

static bool is_noted(void *checks)
{
    return watch_checks_find(checks, &(struct watch_position){UINT64_MAX, INSTANCE_ID, 1, 0}) != 0;
}

static bool has_calls(void *context)
{
    struct watchers *watchers = context;
    return fake_calls(watchers->leader) >= watchers->awaited_calls;
}

static void await_checks(struct watchers *watchers, uint32_t count)
{
    watchers->awaited_calls = fake_calls(watchers->leader) + count;
    wait_for(has_calls, watchers);
}

static int setup(void **state)
{
    struct watchers *watchers = test_malloc(sizeof(*watchers));
    *watchers = (struct watchers){.cluster = fake_cluster_create(CLUSTER_ID),
                                  .checks = WATCH_CHECKS_INITIALIZER};
    const struct rpc_options options = rpc_options_default();
    assert_int_equal(rpc_create(&options, &watchers->rpc), 0);
    gate_init(&watchers->configs);
    watchers->cluster->foundation = INSTANCE_ID;
    watchers->leader = fake_server_start(watchers->cluster, FAKE_LEADER);
    watchers->other = fake_server_start(watchers->cluster, FAKE_LEADER);
    *state = watchers;
    return 0;
}

static int teardown(void **state)
{
    struct watchers *watchers = *state;
    for (size_t i = 0; i < CLIENT_COUNT; i++) {
        controller_client_destroy(watchers->clients[i]);
    }
    rpc_destroy(watchers->rpc);
    fake_cluster_destroy(watchers->cluster);
    gate_deinit(&watchers->configs);
    test_free(watchers);
    return 0;
}

/* A check that is noted for the far future stays current however slow the machine is. The first
 * client shares nothing, so its checks show that the others' were due. */
static void test_watches_make_no_check_while_another_covers_them(void **state)
{
    struct watchers *watchers = *state;
    const struct watch_position newest = {UINT64_MAX, INSTANCE_ID, 1, 0};
    watch_checks_note(&watchers->checks, &newest, now_ns() + (3600 * NS_PER_S));
    start_watches(watchers, NULL);
    await_checks(watchers, 2);
    assert_int_equal(fake_calls(watchers->other), 0);
}

static void test_watches_that_share_checks_leave_a_cut_off_controller(void **state)
{
    struct watchers *watchers = *state;
    start_watches(watchers, &watchers->checks);
    wait_for(is_noted, &watchers->checks);
    pthread_mutex_lock(&watchers->cluster->mutex);
    watchers->other->watch_is_stuck = true;
    pthread_mutex_unlock(&watchers->cluster->mutex);
    fake_server_mode(watchers->other, FAKE_FOLLOWER, watchers->leader->address);
    fake_config_push(watchers->cluster, NULL, NULL);
    gate_wait(&watchers->configs, UINT64_C(2) * CLIENT_COUNT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_check_covers_only_other_clients_that_lack_nothing),
        cmocka_unit_test_setup_teardown(test_watches_make_no_check_while_another_covers_them, setup,
                                        teardown),
        cmocka_unit_test_setup_teardown(test_watches_that_share_checks_leave_a_cut_off_controller,
                                        setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
