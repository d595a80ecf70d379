/* A group whose stored level is below 0.4 serves only after it has raised that level, and its
 * replicas report that they did. Every replica here would otherwise keep its level. */
#include "first_release_disk.h"
#include "raft/replica/replica.h"

#define LIMIT_NS (20 * SIM_S)

enum { MEMBERS = 3, LAST = MEMBERS - 1, SEEDS = 4 };

static const uint32_t OLD_LEVELS[] = {NODE_LEVEL_V0_1, NODE_LEVEL_V0_2, NODE_LEVEL_V0_3};
enum { OLD_LEVEL_COUNT = sizeof(OLD_LEVELS) / sizeof(OLD_LEVELS[0]) };

static struct harness *create_group(uint64_t seed, uint32_t level)
{
    struct harness_options options = harness_options_default(seed);
    options.machine = kv_machine_for_harness();
    options.replica.keeps_level = true;
    struct harness *harness = harness_create(&options);
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        make_disk_at_level(harness, slot, MEMBERS, level);
    }
    return harness;
}

static uint32_t level_of(struct harness *harness, uint32_t slot)
{
    return replica_raft_status(harness_replica(harness, slot))->membership.level;
}

static void assert_settles_at(struct harness *harness, uint32_t level)
{
    assert_true(kv_put(harness, "key", "value", LIMIT_NS));
    harness_run_for(harness, 5 * SIM_S);
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        if (harness_is_up(harness, slot)) {
            assert_int_equal(level_of(harness, slot), level);
            assert_true(kv_holds(harness, slot, "key", "value"));
        }
    }
}

static void assert_all_report(struct harness *harness, bool had_old_level)
{
    assert_settles_at(harness, NODE_LEVEL_V0_4);
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        assert_true(replica_had_old_level(harness_replica(harness, slot)) == had_old_level);
    }
}

static struct harness *start_without_the_last(uint64_t seed, uint32_t level)
{
    struct harness *harness = create_group(seed, level);
    for (uint32_t slot = 0; slot < LAST; slot++) {
        assert_int_equal(harness_start(harness, slot), 0);
    }
    assert_settles_at(harness, NODE_LEVEL_V0_4);
    return harness;
}

static void record_error(void *context, int error, struct raft_position position,
                         struct bytes result)
{
    (void)position;
    (void)result;
    *(int *)context = error;
}

/* Offers a command to each replica that has won an election at an old level. */
static bool has_serving_leader(struct harness *harness, void *refusal_count)
{
    for (uint32_t slot = 0; slot < MEMBERS; slot++) {
        struct replica *replica = harness_replica(harness, slot);
        if (replica_role(replica) == NODE_LEADER) {
            assert_true(level_of(harness, slot) >= NODE_LEVEL_V0_4);
            return true;
        }
        if (replica_leads(replica) && level_of(harness, slot) < NODE_LEVEL_V0_4) {
            static int error;
            error = 0;
            replica_propose(replica, BYTES_EMPTY, NULL, record_error, &error);
            replica_transfer(replica, UINT64_MAX, kv_ask_changed,
                             &(struct kv_ask){0}); /* flushes */
            assert_int_equal(error, ERR_BUSY);
            ++*(uint32_t *)refusal_count;
        }
    }
    return false;
}

static void test_leader_raises_the_level_before_it_serves(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < (uint64_t)SEEDS * OLD_LEVEL_COUNT; seed++) {
        struct harness *harness = create_group(seed + 1, OLD_LEVELS[seed % OLD_LEVEL_COUNT]);
        harness_start_all(harness);
        uint32_t refusal_count = 0;
        assert_true(harness_run_until(harness, has_serving_leader, &refusal_count, LIMIT_NS));
        assert_true(refusal_count > 0);
        assert_all_report(harness, true);
        replica_finish_upgrade(
            harness_replica(harness, (uint32_t)harness_wait_leader(harness, LIMIT_NS)));
        assert_settles_at(harness, NODE_LEVEL_NEWEST);
        harness_destroy(harness);
    }
}

/* The replica that raised the level restarts before the dead one returns. */
static void test_report_survives_a_rolling_restart(void **state)
{
    (void)state;
    for (uint64_t seed = 0; seed < (uint64_t)SEEDS * OLD_LEVEL_COUNT; seed++) {
        struct harness *harness =
            start_without_the_last(seed + 1, OLD_LEVELS[seed % OLD_LEVEL_COUNT]);
        for (uint32_t slot = 0; slot < LAST; slot++) {
            harness_crash(harness, slot, FAKE_CRASH_LOSE);
            assert_int_equal(harness_start(harness, slot), 0);
            assert_settles_at(harness, NODE_LEVEL_V0_4);
        }
        assert_int_equal(harness_start(harness, LAST), 0);
        assert_all_report(harness, true);
        harness_destroy(harness);
    }
}

static void test_member_of_0_4_follows_until_it_is_upgraded(void **state)
{
    (void)state;
    struct harness *harness = start_without_the_last(1, NODE_LEVEL_V0_3);
    harness_set_reads(harness, LAST, NODE_LEVEL_V0_4);
    assert_int_equal(harness_start(harness, LAST), 0);
    assert_settles_at(harness, NODE_LEVEL_V0_4);
    assert_false(replica_had_old_level(harness_replica(harness, LAST)));
    harness_set_reads(harness, LAST, NODE_LEVEL_NEWEST);
    assert_all_report(harness, true);
    harness_destroy(harness);
}

static void test_member_of_an_earlier_version_is_refused(void **state)
{
    (void)state;
    for (size_t i = 0; i < OLD_LEVEL_COUNT; i++) {
        struct harness *harness = create_group(i + 1, OLD_LEVELS[i]);
        harness_set_reads(harness, LAST, OLD_LEVELS[i]);
        assert_int_equal(harness_start(harness, 0), 0);
        assert_int_equal(harness_start(harness, LAST), 0);
        assert_false(kv_put(harness, "key", "value", 5 * SIM_S));
        assert_int_equal(level_of(harness, 0), OLD_LEVELS[i]);
        harness_destroy(harness);
    }
}

/* Its disk says nothing about the group, which an operator may have finalized to 0.4 since. */
static void test_outdated_disk_causes_no_report(void **state)
{
    (void)state;
    struct harness *harness = start_without_the_last(1, NODE_LEVEL_V0_3);
    for (uint32_t slot = 0; slot < LAST; slot++) {
        harness_crash(harness, slot, FAKE_CRASH_KEEP);
    }
    harness_start_all(harness);
    assert_all_report(harness, false);
    harness_destroy(harness);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_leader_raises_the_level_before_it_serves),
        cmocka_unit_test(test_report_survives_a_rolling_restart),
        cmocka_unit_test(test_member_of_0_4_follows_until_it_is_upgraded),
        cmocka_unit_test(test_member_of_an_earlier_version_is_refused),
        cmocka_unit_test(test_outdated_disk_causes_no_report),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
