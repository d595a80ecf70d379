/* When a leader sends heartbeats, and which of them overtake other messages. */
#include "unit/raft/core/raft_pump.h"

#include "base/min_max.h"

enum { INTERVAL = 5 };

static uint32_t interval_ticks;

static void set_interval(struct raft_core_options *options)
{
    options->heartbeat_ticks = interval_ticks;
    options->election_ticks = 10 * interval_ticks;
}

/* Returns the number of ticks that it took. The heartbeats stay on the wire. */
static uint32_t tick_until_heartbeat(struct pump *pump)
{
    uint32_t count = 0;
    while (pump_find(pump, RAFT_MSG_HEARTBEAT, 2) == nullptr) {
        assert_true(count++ < interval_ticks);
        pump_tick(pump, 1);
    }
    return count;
}

/* Replica 1 leads, and its last heartbeat was answered `passed` ticks ago. */
static struct pump *create_group(uint32_t interval, uint32_t passed)
{
    interval_ticks = interval;
    struct pump *pump = pump_create(3, set_interval);
    pump_elect(pump, 1);
    (void)tick_until_heartbeat(pump);
    pump_settle(pump);
    pump_tick_all(pump, passed);
    return pump;
}

static bool is_urgent(struct pump *pump, uint64_t to)
{
    const struct pump_message *heartbeat = pump_find(pump, RAFT_MSG_HEARTBEAT, to);
    assert_non_null(heartbeat);
    return heartbeat->message.urgent;
}

static void test_alignment_advances_one_heartbeat_and_delays_none(void **)
{
    for (uint32_t passed = 0; passed < INTERVAL; passed++) {
        for (uint32_t elapsed = 0; elapsed < INTERVAL; elapsed++) {
            struct pump *pump = create_group(INTERVAL, passed);
            uint64_t left = INTERVAL - max_of(passed, elapsed);
            raft_core_align_heartbeats(pump->nodes[1].core, elapsed);
            pump_collect(pump, 1);
            assert_in_range(raft_core_quiet_ticks(pump->nodes[1].core), 0, left - 1);
            assert_int_equal(tick_until_heartbeat(pump), left);
            pump_settle(pump);
            assert_int_equal(tick_until_heartbeat(pump), INTERVAL);
            pump_destroy(pump);
        }
    }
}

static void test_groups_with_one_phase_are_in_step_after_an_interval(void **)
{
    for (uint32_t passed = 0; passed < INTERVAL; passed++) {
        struct pump *pump = create_group(INTERVAL, passed);
        for (uint32_t tick = 1; tick <= 4 * INTERVAL; tick++) {
            pump_tick(pump, 1);
            if (tick >= INTERVAL) {
                assert_int_equal(pump_find(pump, RAFT_MSG_HEARTBEAT, 2) != nullptr,
                                 tick % INTERVAL == 0);
            }
            pump_settle(pump);
            raft_core_align_heartbeats(pump->nodes[1].core, tick % INTERVAL);
        }
        pump_destroy(pump);
    }
}

static void test_alignment_leaves_a_follower_alone(void **)
{
    struct pump *pump = create_group(INTERVAL, 0);
    struct raft_core *follower = pump->nodes[2].core;
    uint32_t quiet_ticks = raft_core_quiet_ticks(follower);
    uint64_t sent_count = pump->sent_count;
    raft_core_align_heartbeats(follower, INTERVAL - 1);
    assert_int_equal(raft_core_quiet_ticks(follower), quiet_ticks);
    pump_tick(pump, 2);
    assert_int_equal(pump->sent_count, sent_count);
    pump_destroy(pump);
}

static void test_heartbeat_is_urgent_only_after_an_unanswered_one(void **)
{
    for (uint32_t interval = 1; interval <= INTERVAL; interval++) {
        struct pump *pump = create_group(interval, 0);
        (void)tick_until_heartbeat(pump);
        assert_false(is_urgent(pump, 2));
        assert_false(is_urgent(pump, 3));
        pump->cut[2][1] = true;
        pump_settle(pump);
        pump->cut[2][1] = false;

        (void)tick_until_heartbeat(pump);
        assert_int_equal(pump_progress(pump, 1, 2).mode, RAFT_REPLICATE);
        assert_true(is_urgent(pump, 2));
        assert_false(is_urgent(pump, 3));
        pump_settle(pump);

        (void)tick_until_heartbeat(pump);
        assert_false(is_urgent(pump, 2));
        pump_destroy(pump);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_alignment_advances_one_heartbeat_and_delays_none),
        cmocka_unit_test(test_groups_with_one_phase_are_in_step_after_an_interval),
        cmocka_unit_test(test_alignment_leaves_a_follower_alone),
        cmocka_unit_test(test_heartbeat_is_urgent_only_after_an_unanswered_one),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
