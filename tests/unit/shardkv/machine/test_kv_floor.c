/* The version floor: proto/version_floor.h and shardkv/machine/kv_floor.c. */
#include "support/kv_fixture.h"

#include "proto/version_floor.h"

#define NOW_US      UINT64_C(1800000000000000)
#define OWNERS(...) ((const uint64_t[]){__VA_ARGS__})

static uint64_t put(struct kv_single *single, uint32_t shard)
{
    struct op_result result = kv_single_put(single, shard, "k", "v");
    assert_int_equal(result.error, 0);
    return result.version;
}

/* Two shards. `command` has the newest config's number and the leader's clock. */
static void take_config(struct kv_single *single, struct kv_command command, uint64_t number,
                        const uint64_t *owners, const uint64_t *sources)
{
    struct config *config = test_config(number, 2, owners, sources);
    struct buf bytes = {0};
    config_encode(config, &bytes);
    command.kind = KV_COMMAND_CONFIG;
    command.config = buf_view(&bytes);
    assert_int_equal(kv_single_run(single, &command), 0);
    buf_deinit(&bytes);
    config_free(config);
}

static void run(struct kv_single *single, enum kv_command_kind kind, uint64_t number)
{
    assert_int_equal(kv_single_run(single, &(struct kv_command){.kind = kind, .number = number}),
                     0);
}

static void restart(struct kv_single *single)
{
    assert_int_equal(single->replica.sm.ops->flush(single->replica.sm.sm), 0);
    kv_replica_crash(&single->replica, 0);
}

static void test_floor_with_a_right_clock_is_the_time(void **state)
{
    (void)state;
    assert_int_equal(version_floor(30, NOW_US), NOW_US);
    /* A margin here would be above the floor of a restore one second later. */
    assert_int_equal(version_floor(NOW_US - 5, NOW_US), NOW_US);
}

static void test_floor_with_a_wrong_clock_is_above_known_versions(void **state)
{
    (void)state;
    const uint64_t clocks[] = {0, 60 * 1000 * 1000, NOW_US - 1, NOW_US, UINT64_MAX};
    for (size_t i = 0; i < sizeof(clocks) / sizeof(clocks[0]); i++) {
        assert_int_equal(version_floor(NOW_US, clocks[i]), NOW_US + VERSION_MARGIN);
        assert_in_range(version_floor(30, clocks[i]), VERSION_CLOCK_MIN_US, UINT64_C(1) << 53);
    }
}

static void test_raise_survives_a_restart_and_never_lowers(void **state)
{
    (void)state;
    struct kv_single single = {0};
    kv_single_open(&single, 1);
    take_config(&single, (struct kv_command){.clock_us = NOW_US}, 1, OWNERS(1, 1), OWNERS(0, 0));
    assert_int_equal(put(&single, 0), 1);
    run(&single, KV_COMMAND_RAISE_VERSIONS, NOW_US);
    restart(&single);
    assert_int_equal(put(&single, 0), NOW_US + 1);
    run(&single, KV_COMMAND_RAISE_VERSIONS, 7);
    assert_int_equal(put(&single, 0), NOW_US + 2);
    assert_int_equal(put(&single, 1), NOW_US + 1);
    kv_single_close(&single);
}

static void test_lost_shard_restarts_above_the_floor(void **state)
{
    (void)state;
    const uint64_t clocks[] = {NOW_US + 1000, 1};
    const uint64_t floors[] = {NOW_US + 1000, NOW_US + VERSION_MARGIN};
    for (size_t i = 0; i < 2; i++) {
        struct kv_single single = {0};
        const struct kv_command timed = {.clock_us = clocks[i]};
        kv_single_open(&single, 1);
        take_config(&single, timed, 1, OWNERS(1, 2), OWNERS(0, 0));
        run(&single, KV_COMMAND_RAISE_VERSIONS, NOW_US);
        take_config(&single, timed, 2, OWNERS(1, 1), OWNERS(0, 0));
        assert_int_equal(put(&single, 1), floors[i] + 1);
        assert_int_equal(put(&single, 0), NOW_US + 1);
        kv_single_close(&single);
    }
}

/* Group 1 is recovered under config 1. Shard 1 then arrives from group 2 under config 3. */
static uint64_t version_after_arrival(uint64_t newest_at_recovery, uint64_t source_floor)
{
    struct kv_single groups[2] = {0};
    for (uint32_t i = 0; i < 2; i++) {
        kv_single_open(&groups[i], i + 1);
        take_config(&groups[i], (struct kv_command){0}, 1, OWNERS(1, 2), OWNERS(0, 0));
        assert_int_equal(put(&groups[i], i), 1);
    }
    run(&groups[0], KV_COMMAND_RECOVERED, NOW_US);
    run(&groups[1], KV_COMMAND_RAISE_VERSIONS, source_floor);
    assert_int_equal(put(&groups[0], 0), NOW_US + 1);
    for (uint32_t i = 0; i < 2; i++) {
        restart(&groups[i]);
        take_config(&groups[i], (struct kv_command){.number = newest_at_recovery}, 2, OWNERS(1, 2),
                    OWNERS(1, 2));
        restart(&groups[i]);
        take_config(&groups[i], (struct kv_command){.number = 3}, 3, OWNERS(1, 1), OWNERS(1, 2));
    }
    assert_int_equal(kv_copy_shard(&groups[1], &groups[0], 1, 3, 4096), 0);
    uint64_t version = put(&groups[0], 1);
    kv_single_close(&groups[0]);
    kv_single_close(&groups[1]);
    return version;
}

static void test_recover_raises_shards_that_the_lost_log_may_have_served(void **state)
{
    (void)state;
    assert_int_equal(version_after_arrival(3, 0), NOW_US + 1);
    /* The source was recovered later. A margin would be above the floor of the next restore. */
    assert_int_equal(version_after_arrival(3, NOW_US + 50), NOW_US + 51);
}

static void test_recover_leaves_later_migrations_without_a_gap(void **state)
{
    (void)state;
    assert_int_equal(version_after_arrival(2, 0), 2);
}

static void test_recover_raises_a_frozen_shard_that_returns(void **state)
{
    (void)state;
    struct kv_single single = {0};
    kv_single_open(&single, 1);
    take_config(&single, (struct kv_command){0}, 1, OWNERS(1, 1), OWNERS(0, 0));
    take_config(&single, (struct kv_command){0}, 2, OWNERS(1, 0), OWNERS(1, 1));
    run(&single, KV_COMMAND_RECOVERED, NOW_US);
    take_config(&single, (struct kv_command){.number = 3}, 3, OWNERS(1, 1), OWNERS(1, 1));
    assert_int_equal(put(&single, 1), NOW_US + 1);
    kv_single_close(&single);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_floor_with_a_right_clock_is_the_time),
        cmocka_unit_test(test_floor_with_a_wrong_clock_is_above_known_versions),
        cmocka_unit_test(test_raise_survives_a_restart_and_never_lowers),
        cmocka_unit_test(test_lost_shard_restarts_above_the_floor),
        cmocka_unit_test(test_recover_raises_shards_that_the_lost_log_may_have_served),
        cmocka_unit_test(test_recover_leaves_later_migrations_without_a_gap),
        cmocka_unit_test(test_recover_raises_a_frozen_shard_that_returns),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
