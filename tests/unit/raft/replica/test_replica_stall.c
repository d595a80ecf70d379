/* Leadership moves away from a stalled apply worker, and only when that helps. */
#include "base/log.h"
#include "support/node/kv_ask.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#define LIMIT_NS (30 * SIM_S)
#define STALL_NS (120 * SIM_S)
enum { SEEDS = 10 };

static struct harness *start_group(uint64_t seed)
{
    struct harness_options options = harness_options_default(seed);
    options.machine = kv_machine_for_harness();
    struct harness *harness = harness_create(&options);
    harness_start_all(harness);
    assert_true(kv_put(harness, "a", "1", LIMIT_NS));
    harness_run_for(harness, SIM_S);
    return harness;
}

static uint32_t leader_of(struct harness *harness)
{
    int leader = harness_wait_leader(harness, LIMIT_NS);
    assert_true(leader >= 0);
    return (uint32_t)leader;
}

static struct node_status status_of(struct harness *harness, uint32_t slot)
{
    struct node_status status;
    replica_status(harness_replica(harness, slot), &status);
    return status;
}

static void set_apply_time(struct harness *harness, uint32_t slot, uint64_t time_ns)
{
    harness_set_latency(harness, slot, REPLICA_APPLY, (struct harness_latency){time_ns, time_ns});
}

/* Sends `count` puts to the slot, 200 ms apart. The requests must outlive the harness. */
static void send_puts(struct harness *harness, uint32_t slot, struct kv_ask *puts, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        kv_ask_init(&puts[i]);
        kv_ask_put(harness, slot, "a", "2", &puts[i]);
        harness_run_for(harness, 200 * SIM_MS);
    }
}

static void test_stalled_leader_hands_over_to_the_healthy_voter(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct harness *harness = start_group(seed);
        uint32_t stalled = leader_of(harness);
        uint32_t healthy = (stalled + 1 + seed % 2) % 3;
        uint64_t term = status_of(harness, stalled).raft.term;
        set_apply_time(harness, (healthy + 1) % 3, STALL_NS);
        set_apply_time(harness, (healthy + 2) % 3, STALL_NS);
        struct kv_ask puts[REPLICA_APPLY_JOBS_MAX + 1];
        send_puts(harness, stalled, puts, REPLICA_APPLY_JOBS_MAX + 1);
        harness_run_for(harness, 3 * SIM_S);
        assert_int_equal(leader_of(harness), healthy);
        assert_int_equal(puts[REPLICA_APPLY_JOBS_MAX].error, ERR_LEADER_LOST);
        assert_int_equal(status_of(harness, stalled).attention, NODE_APPLY_STALLED);
        assert_true(kv_put(harness, "a", "3", LIMIT_NS));

        set_apply_time(harness, stalled, SIM_MS);
        harness_run_for(harness, STALL_NS);
        assert_int_equal(status_of(harness, stalled).attention, NODE_SOUND);
        assert_true(kv_holds(harness, stalled, "a", "3"));
        assert_int_equal(status_of(harness, stalled).raft.term, term + 1);
        harness_destroy(harness);
    }
}

static void test_stalled_replica_wins_no_transfer_and_no_election(void **state)
{
    (void)state;
    for (uint32_t seed = 1; seed <= SEEDS; seed++) {
        struct harness *harness = start_group(seed);
        uint32_t leader = leader_of(harness);
        uint32_t stalled = (leader + 1) % 3;
        set_apply_time(harness, stalled, STALL_NS);
        assert_true(kv_put(harness, "a", "2", LIMIT_NS));
        harness_run_for(harness, 3 * SIM_S);
        struct kv_ask transfer;
        kv_ask_init(&transfer);
        harness_transfer(harness, leader, stalled + 1, kv_ask_changed, &transfer);
        assert_true(kv_ask_wait(harness, &transfer, LIMIT_NS));
        assert_int_equal(transfer.error, ERR_TRANSFER_FAILED);
        uint64_t term = status_of(harness, leader).raft.term;
        harness_stop(harness, leader);
        assert_int_not_equal(leader_of(harness), stalled);
        assert_int_equal(status_of(harness, stalled).raft.term, term + 1);
        harness_destroy(harness);
    }
}

static void test_stalled_replica_with_the_longest_log_passes_it_on(void **state)
{
    (void)state;
    struct harness *harness = start_group(1);
    uint32_t leader = leader_of(harness);
    uint32_t lagging = (leader + 2) % 3;
    set_apply_time(harness, (leader + 1) % 3, STALL_NS);
    harness_connect(harness, lagging, false);
    assert_true(kv_put(harness, "a", "2", LIMIT_NS));
    harness_run_for(harness, 3 * SIM_S);
    harness_stop(harness, leader);
    harness_connect(harness, lagging, true);
    harness_run_for(harness, 10 * SIM_S);
    assert_int_equal(leader_of(harness), lagging);
    assert_true(kv_holds(harness, lagging, "a", "2"));
    harness_destroy(harness);
}

static void assert_leader_stays(uint64_t leader_ns, uint64_t followers_ns)
{
    enum { PUTS = 300 };
    struct harness *harness = start_group(1);
    uint32_t leader = leader_of(harness);
    uint64_t term = status_of(harness, leader).raft.term;
    for (uint32_t slot = 0; slot < 3; slot++) {
        set_apply_time(harness, slot, slot == leader ? leader_ns : followers_ns);
    }
    struct kv_ask puts[PUTS];
    send_puts(harness, leader, puts, PUTS);
    assert_int_equal(status_of(harness, leader).raft.term, term);
    harness_destroy(harness);
}

static void test_slow_leader_that_makes_progress_stays(void **state)
{
    (void)state;
    assert_leader_stays(2 * SIM_S, SIM_MS);
}

static void test_leader_stays_when_all_replicas_are_slow(void **state)
{
    (void)state;
    assert_leader_stays(5 * SIM_S, 2 * SIM_S);
    assert_leader_stays(STALL_NS, STALL_NS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_stalled_leader_hands_over_to_the_healthy_voter),
        cmocka_unit_test(test_stalled_replica_wins_no_transfer_and_no_election),
        cmocka_unit_test(test_stalled_replica_with_the_longest_log_passes_it_on),
        cmocka_unit_test(test_slow_leader_that_makes_progress_stays),
        cmocka_unit_test(test_leader_stays_when_all_replicas_are_slow),
    };
    log_set_level(LOG_ERROR);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
