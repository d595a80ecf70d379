/* When a gateway counts as failing. */
#include "support/base_test.h"

#include "base/clock.h"
#include "node/gateways/liveness.h"

struct world {
    struct gateway_liveness liveness;
    struct self_report report;
    uint64_t now_ns;
    char text[512];
};

static void start(struct world *world)
{
    world->now_ns += NS_PER_MS;
    world->report = (struct self_report){0};
    gateway_liveness_start(&world->liveness, world->now_ns);
}

static void run(struct world *world, uint64_t seconds, bool serves)
{
    world->now_ns += seconds * NS_PER_S;
    world->report.serving_ticks += serves ? seconds : 0;
    gateway_liveness_observe(&world->liveness, &world->report, world->now_ns);
}

static void restart_after_exit(struct world *world)
{
    gateway_liveness_exit(&world->liveness, 1, world->now_ns);
    start(world);
}

static bool fails(struct world *world)
{
    return gateway_liveness_fails(&world->liveness, world->now_ns, world->text,
                                  sizeof(world->text));
}

static void test_liveness_one_crash_is_no_failure(void **state)
{
    (void)state;
    struct world world = {.now_ns = 100 * NS_PER_S};
    assert_false(fails(&world));
    start(&world);
    run(&world, 5, true);
    restart_after_exit(&world);
    run(&world, 5, false);
    assert_false(fails(&world));
}

static void test_liveness_failed_starts_keep_their_cause_until_one_succeeds(void **state)
{
    (void)state;
    struct world world = {0};
    start(&world);
    for (int i = 0; i < 2; i++) {
        assert_false(fails(&world));
        (void)strcpy(world.report.faults[SELF_FAULT_START], "in use; check --listen");
        run(&world, 0, false);
        restart_after_exit(&world);
    }
    run(&world, 1, false);
    assert_true(fails(&world));
    assert_non_null(strstr(world.text, "in use"));
    assert_null(strstr(world.text, "--listen"));
    run(&world, 1, true);
    assert_false(fails(&world));
}

static void test_liveness_process_that_never_listens_or_hangs_fails(void **state)
{
    (void)state;
    struct world world = {0};
    start(&world);
    run(&world, 10, false);
    assert_true(fails(&world));
    run(&world, 1, true);
    assert_false(fails(&world));
    run(&world, 10, false);
    assert_true(fails(&world));
}

static void test_liveness_crash_loop_fails_until_a_process_lasts(void **state)
{
    (void)state;
    struct world world = {0};
    start(&world);
    for (int i = 0; i < 3; i++) {
        run(&world, 20, true);
        assert_false(fails(&world));
        restart_after_exit(&world);
    }
    run(&world, 59, true);
    assert_true(fails(&world));
    run(&world, 1, true);
    assert_false(fails(&world));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_liveness_one_crash_is_no_failure),
        cmocka_unit_test(test_liveness_failed_starts_keep_their_cause_until_one_succeeds),
        cmocka_unit_test(test_liveness_process_that_never_listens_or_hangs_fails),
        cmocka_unit_test(test_liveness_crash_loop_fails_until_a_process_lasts),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
