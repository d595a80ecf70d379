/* Standby followers: raft/core/standby.c. Replicas answer in the order of their IDs, so the highest
 * ones are the standbys. */
#include "unit/raft/core/raft_pump.h"

#include <string.h>

enum { HEARTBEAT_TICKS = 5, STANDBY_BYTES = 8000 };

static void with_standbys(struct raft_core_options *options)
{
    options->heartbeat_ticks = HEARTBEAT_TICKS;
    options->standby_bytes_max = STANDBY_BYTES;
}

/* Returns whether the read was confirmed without a tick. */
static bool read_once(struct pump *pump)
{
    pump->nodes[1].read_count = 0;
    assert_int_equal(raft_core_read(pump->nodes[1].core, 1), 0);
    pump_settle(pump);
    return pump->nodes[1].read_count == 1;
}

static void run_busy_tick(struct pump *pump)
{
    pump_tick_all(pump, 1);
    pump_commit(pump, 1, "a");
    assert_true(read_once(pump));
}

static uint64_t lag_of(const struct pump *pump, uint64_t id)
{
    return pump_status(pump, 1).last.index - pump_status(pump, id).last.index;
}

/* In the second tick of a heartbeat interval. */
static struct pump *create_busy(size_t voters)
{
    struct pump *pump = pump_create(voters, with_standbys);
    pump_elect(pump, 1);
    for (int i = 0; i < 3 * HEARTBEAT_TICKS && lag_of(pump, voters) == 0; i++) {
        run_busy_tick(pump);
    }
    assert_int_equal(lag_of(pump, voters), 1);
    return pump;
}

static void test_busy_leader_sends_only_to_a_quorum(void **state)
{
    (void)state;
    for (size_t voters = 3; voters <= 7; voters++) {
        struct pump *pump = create_busy(voters);
        uint64_t before = pump->sent_count;
        for (int i = 0; i < 10; i++) {
            pump_commit(pump, 1, "a");
            assert_true(read_once(pump));
        }
        assert_int_equal(pump->sent_count - before, 10 * 4 * (voters / 2));
        assert_false(raft_core_awaits(pump->nodes[1].core, voters));
        assert_int_equal(raft_core_quiet_ticks(pump->nodes[1].core), 0);
        pump_destroy(pump);
    }
}

static void test_idle_leader_defers_nothing(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    pump_tick_all(pump, 2);
    assert_int_equal(lag_of(pump, 3), 0);
    pump_tick_all(pump, 2 * HEARTBEAT_TICKS);
    assert_false(raft_core_uses_standbys(pump->nodes[1].core));
    pump_commit(pump, 1, "a");
    pump_commit(pump, 1, "b");
    assert_int_equal(lag_of(pump, 3), 0);
    pump_destroy(pump);
}

static void test_lag_is_bounded_by_time_entries_and_bytes(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    for (int i = 0; i < 300; i++) {
        pump_commit(pump, 1, "a");
        assert_in_range(lag_of(pump, 3), 0, 128);
    }
    char large[STANDBY_BYTES + 1] = {0};
    memset(large, 'x', STANDBY_BYTES);
    for (int i = 0; i < 2; i++) {
        pump_commit(pump, 1, large);
        assert_int_equal(lag_of(pump, 3), 0);
    }
    for (int i = 0; i < 3 * HEARTBEAT_TICKS; i++) {
        run_busy_tick(pump);
        assert_in_range(lag_of(pump, 3), 0, HEARTBEAT_TICKS - 1);
    }
    pump_destroy(pump);
}

static void test_suggested_standbys_replace_the_chosen_ones(void **state)
{
    (void)state;
    enum { SECOND = 1U << 1, THIRD = 1U << 2 };
    struct pump *pump = create_busy(3);
    struct raft_core *core = pump->nodes[1].core;
    assert_int_equal(raft_core_take_standbys(core, RAFT_QUORUM_APPEND), THIRD);
    raft_core_suggest_standbys(core, RAFT_QUORUM_APPEND, SECOND | THIRD); /* leaves no quorum */
    pump_commit(pump, 1, "a");
    assert_int_equal(lag_of(pump, 2), 0);
    assert_int_equal(raft_core_take_standbys(core, RAFT_QUORUM_APPEND), 0);
    raft_core_suggest_standbys(core, RAFT_QUORUM_APPEND, SECOND);
    pump_commit(pump, 1, "a");
    assert_int_equal(lag_of(pump, 2), 1);
    assert_int_equal(lag_of(pump, 3), 0);
    pump_destroy(pump);
}

static void test_write_is_awaited_only_if_it_can_commit_an_entry(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    assert_false(raft_core_awaits_writes(pump->nodes[1].core));
    assert_false(raft_core_awaits_writes(pump->nodes[2].core));
    for (size_t id = 1; id <= 3; id++) {
        pump->nodes[id].disk_waits = true;
    }
    (void)pump_propose(pump, 1, "a");
    pump_settle(pump);
    assert_false(raft_core_awaits_writes(pump->nodes[1].core));
    pump->nodes[2].disk_waits = false;
    pump_settle(pump);
    assert_true(raft_core_awaits_writes(pump->nodes[1].core));
    pump_destroy(pump);
}

static void test_reads_do_not_hide_a_stalled_disk(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    pump->nodes[2].disk_waits = true;
    uint64_t index = pump_propose(pump, 1, "a").index;
    for (int i = 0; i < 2; i++) {
        assert_true(read_once(pump));
        assert_int_equal(pump_status(pump, 1).commit, index - 1);
        pump_tick_all(pump, 1);
    }
    assert_int_equal(pump_status(pump, 1).commit, index);
    pump_commit(pump, 1, "needs no tick");
    pump_destroy(pump);
}

static void test_unreachable_follower_is_replaced_at_once(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    pump_isolate(pump, 2, true);
    uint64_t index = pump_propose(pump, 1, "a").index;
    assert_false(read_once(pump));
    raft_core_unreachable(pump->nodes[1].core, 2);
    pump_settle(pump);
    assert_int_equal(pump_status(pump, 1).commit, index);
    assert_int_equal(pump->nodes[1].read_count, 1);
    pump_destroy(pump);
}

/* transfer.c recognizes a slow disk by commits that do not include the leader. */
static void test_leader_with_the_slowest_disk_has_no_standby(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    pump->nodes[1].disk_waits = true;
    pump_propose(pump, 1, "a");
    pump_tick_all(pump, 2);
    uint64_t index = pump_propose(pump, 1, "b").index;
    pump_settle(pump);
    assert_int_equal(pump_status(pump, 1).commit, index);
    pump_destroy(pump);
}

static void test_follower_that_serves_reads_gets_every_entry(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    raft_core_peer_reads(pump->nodes[1].core, 3);
    pump_settle(pump);
    assert_int_equal(lag_of(pump, 3), 0);
    run_busy_tick(pump);
    assert_int_equal(lag_of(pump, 3), 0);
    pump_destroy(pump);
}

static void test_transfer_to_a_standby_needs_no_tick(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    assert_int_equal(raft_core_transfer(pump->nodes[1].core, 3), 0);
    pump_settle(pump);
    assert_int_equal(pump_status(pump, 3).state, RAFT_LEADER);
    pump_destroy(pump);
}

static void test_removal_of_the_other_follower_needs_no_tick(void **state)
{
    (void)state;
    struct pump *pump = create_busy(3);
    const struct raft_change change = {.kind = RAFT_REMOVE, .id = 2};
    struct raft_position position;
    assert_int_equal(raft_core_propose_change(pump->nodes[1].core, &change, &position), 0);
    assert_true(read_once(pump));
    assert_int_equal(pump_status(pump, 1).commit, position.index);
    pump_destroy(pump);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_busy_leader_sends_only_to_a_quorum),
        cmocka_unit_test(test_idle_leader_defers_nothing),
        cmocka_unit_test(test_lag_is_bounded_by_time_entries_and_bytes),
        cmocka_unit_test(test_suggested_standbys_replace_the_chosen_ones),
        cmocka_unit_test(test_write_is_awaited_only_if_it_can_commit_an_entry),
        cmocka_unit_test(test_reads_do_not_hide_a_stalled_disk),
        cmocka_unit_test(test_unreachable_follower_is_replaced_at_once),
        cmocka_unit_test(test_leader_with_the_slowest_disk_has_no_standby),
        cmocka_unit_test(test_follower_that_serves_reads_gets_every_entry),
        cmocka_unit_test(test_transfer_to_a_standby_needs_no_tick),
        cmocka_unit_test(test_removal_of_the_other_follower_needs_no_tick),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
