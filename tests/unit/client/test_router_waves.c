/* Under load, the batches for different groups leave in waves (client/router/router_waves.c). */
#include "router_fixture.h"

enum { CARRIER = 7, OTHER_CARRIER = 8, LOAD = 16, FULL_BYTES = 4096, WAVE_MAX_MS = 5 };
enum { HIGH_LOAD = 256, LOAD_PER_DESTINATION = 5 };
enum { NONE = 0, FIRST = 1, SECOND = 2, BOTH = FIRST | SECOND }; /* group IDs, and sets of them */

static struct fixture fixture;
static struct flight flights[SECOND + 1]; /* the newest batch of each group */

static uint32_t shard_of(uint32_t group)
{
    return group == FIRST ? 0 : 4;
}

static void put(uint32_t group, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        submit(&fixture, OP_PUT, shard_of(group));
    }
}

/* Takes all batches, and returns the groups that got one. */
static uint32_t take_batches(void)
{
    uint32_t groups = NONE;
    struct router_batch batch;
    while (router_next_batch(fixture.router, fixture.now_ns, &batch)) {
        uint32_t group = strncmp(batch.address, "127.0.0.1:1", 11) == 0 ? FIRST : SECOND;
        groups |= group;
        flight_end(&flights[group]);
        flights[group].batch = batch;
        take_apart(&flights[group]);
    }
    router_check(fixture.router);
    return groups;
}

static void answer(uint32_t group)
{
    answer_all(&fixture, &flights[group], 0);
    for (uint32_t i = 0; i < flights[group].count; i++) {
        struct router_completion completion;
        assert_true(router_next_completion(fixture.router, &completion));
        assert_int_equal(completion.outcome, OUTCOME_DONE);
        blob_unref(completion.owner);
    }
}

static void set_carrier(uint32_t group, uint64_t carrier_id)
{
    router_set_carrier(fixture.router, flights[group].batch.connection, carrier_id);
}

/* Both groups are idle, and their connections share CARRIER. */
static int setup(void **)
{
    struct router_options options = router_options_default();
    options.batch_bytes_full = FULL_BYTES;
    fixture = fixture_make_with(options);
    router_set_read_policy(fixture.router, ROUTER_READ_LEADER);
    put(FIRST, 1);
    put(SECOND, 1);
    assert_int_equal(take_batches(), BOTH);
    for (uint32_t group = FIRST; group <= SECOND; group++) {
        set_carrier(group, CARRIER);
        answer(group);
    }
    assert_int_equal(take_batches(), NONE);
    return 0;
}

/* As setup, with enough unanswered gets for each carrier to have its own waves. */
static int setup_high_load(void **state)
{
    (void)setup(state);
    for (uint32_t group = FIRST; group <= SECOND; group++) {
        for (uint32_t i = 0; i < HIGH_LOAD / 2; i++) {
            assert_int_equal(submit_for(&fixture, OP_GET, shard_of(group), "", NS_PER_S), 0);
        }
    }
    assert_int_equal(take_batches(), BOTH);
    return 0;
}

/* Most tests leave a wave in flight, so that the leak sanitizer checks router_destroy. */
static int teardown(void **)
{
    flight_end(&flights[FIRST]);
    flight_end(&flights[SECOND]);
    router_destroy(fixture.router);
    return 0;
}

/* The first group answers a wave after 1 ms and gets a new command. The second has not answered. */
static void answer_half_a_wave(uint32_t second_count)
{
    put(FIRST, 1);
    put(SECOND, second_count);
    assert_int_equal(take_batches(), BOTH);
    advance(&fixture, MS);
    answer(FIRST);
    put(FIRST, 1);
}

static void hold_first_group(void)
{
    answer_half_a_wave(LOAD);
    assert_int_equal(take_batches(), NONE);
}

static void expect_first_group_held_for(uint64_t wait_ns)
{
    assert_int_equal(take_batches(), NONE);
    assert_int_equal(router_wake_ns(fixture.router), fixture.now_ns + wait_ns);
    advance(&fixture, wait_ns - 1);
    assert_int_equal(take_batches(), NONE);
    advance(&fixture, 1);
    assert_int_equal(take_batches(), FIRST);
}

static void test_next_wave_leaves_when_the_last_is_answered(void **)
{
    hold_first_group();
    put(FIRST, 2);
    put(SECOND, LOAD);
    assert_int_equal(take_batches(), NONE);
    answer(SECOND);
    assert_int_equal(take_batches(), BOTH);
    assert_int_equal(flights[FIRST].count, 3);
    assert_int_equal(flights[SECOND].count, LOAD);
    assert_true(router_wake_ns(fixture.router) > fixture.now_ns + (WAVE_MAX_MS * MS));
}

static void test_silent_group_delays_one_wave_by_the_time_of_its_first_reply(void **)
{
    answer_half_a_wave(LOAD);
    expect_first_group_held_for(MS);
    for (int i = 0; i < 3; i++) {
        advance(&fixture, MS);
        answer(FIRST);
        put(FIRST, 1);
        assert_int_equal(take_batches(), FIRST);
    }
}

static void test_wave_without_a_reply_ends_at_the_limit(void **)
{
    put(SECOND, LOAD);
    assert_int_equal(take_batches(), SECOND);
    advance(&fixture, MS);
    put(FIRST, 1);
    expect_first_group_held_for((WAVE_MAX_MS - 1) * MS);
}

static void test_slow_first_reply_does_not_extend_the_limit(void **)
{
    put(FIRST, 1);
    put(SECOND, LOAD);
    assert_int_equal(take_batches(), BOTH);
    advance(&fixture, (WAVE_MAX_MS - 1) * MS);
    answer(FIRST);
    put(FIRST, 1);
    expect_first_group_held_for(MS);
}

/* Both groups get `count` commands, and the first answers 1 ms before the wave's limit. */
static void expect_limit(uint32_t count, uint64_t limit_ms)
{
    put(FIRST, count);
    put(SECOND, count);
    assert_int_equal(take_batches(), BOTH);
    advance(&fixture, (limit_ms - 1) * MS);
    answer(FIRST);
    put(FIRST, 1);
    expect_first_group_held_for(MS);
}

static void test_large_wave_has_a_longer_limit(void **)
{
    expect_limit(100, 30);
}

static void test_limit_of_a_large_wave_is_bounded(void **)
{
    expect_limit(180, 50);
}

static void test_backlog_of_one_group_does_not_extend_the_limit(void **)
{
    put(SECOND, 100);
    assert_int_equal(take_batches(), SECOND);
    put(FIRST, 1);
    expect_first_group_held_for(WAVE_MAX_MS * MS);
}

/* Returns the number of batches that went to followers. */
static uint32_t get_from_both_groups(void)
{
    for (uint32_t i = 0; i < LOAD; i++) {
        submit(&fixture, OP_GET, shard_of(FIRST));
        submit(&fixture, OP_GET, shard_of(SECOND));
    }
    assert_int_equal(take_batches(), BOTH);
    return (uint32_t)flights[FIRST].request.follower_read + flights[SECOND].request.follower_read;
}

static void test_groups_try_follower_reads_at_the_same_time(void **)
{
    enum { HEAD_START_MS = 250, RUN_MS = 3000, REPLICAS = 3 };
    router_set_read_policy(fixture.router, ROUTER_READ_AUTO);
    for (uint32_t ms = 0; ms < HEAD_START_MS; ms++) {
        for (uint32_t i = 0; i < LOAD; i++) {
            submit(&fixture, OP_GET, shard_of(FIRST));
        }
        assert_int_equal(take_batches(), FIRST);
        advance(&fixture, MS);
        answer(FIRST);
    }
    /* A group that spreads takes its replicas in turn, so two of three batches go to followers. */
    uint32_t trial_count = 0;
    for (uint32_t ms = 0; ms < RUN_MS; ms += REPLICAS) {
        uint32_t follower_count = 0;
        for (uint32_t i = 0; i < REPLICAS; i++) {
            follower_count += get_from_both_groups();
            advance(&fixture, MS);
            answer(FIRST);
            answer(SECOND);
        }
        trial_count += follower_count == 2 * (REPLICAS - 1);
    }
    assert_in_range(trial_count, 100 / REPLICAS, RUN_MS / REPLICAS / 5);
}

static void test_late_reply_does_not_end_a_newer_wave(void **)
{
    answer_half_a_wave(LOAD);
    put(FIRST, LOAD);
    expect_first_group_held_for(MS);
    answer(SECOND);
    put(SECOND, 1);
    assert_int_equal(take_batches(), NONE);
    answer(FIRST);
    assert_int_equal(take_batches(), SECOND);
}

static void test_light_load_is_not_held(void **)
{
    answer_half_a_wave(LOAD - 2);
    assert_int_equal(take_batches(), FIRST);
}

static void test_hold_begins_at_the_load_threshold(void **)
{
    answer_half_a_wave(LOAD - 1);
    assert_int_equal(take_batches(), NONE);
}

static void test_connections_without_a_carrier_are_not_held(void **)
{
    set_carrier(FIRST, 0);
    set_carrier(SECOND, 0);
    answer_half_a_wave(LOAD);
    assert_int_equal(take_batches(), FIRST);
}

static void test_wave_of_another_carrier_holds_nothing(void **)
{
    set_carrier(SECOND, OTHER_CARRIER);
    answer_half_a_wave(LOAD);
    assert_int_equal(take_batches(), FIRST);
}

static void test_moderate_load_has_one_wave_for_all_carriers(void **)
{
    set_carrier(SECOND, OTHER_CARRIER);
    hold_first_group();
    answer(SECOND);
    assert_int_equal(take_batches(), FIRST);
}

static void test_moderate_load_needs_no_carrier_for_a_wave(void **)
{
    set_carrier(FIRST, 0);
    set_carrier(SECOND, 0);
    answer_half_a_wave(LOAD);
    expect_first_group_held_for(3 * MS);
}

/* Each of the six replicas becomes a destination. With `missing` 0, they have just enough commands. */
static uint32_t take_batches_of_thin_load(uint32_t missing)
{
    enum { DESTINATIONS = 6, FOLLOWERS = 4 };
    set_carrier(SECOND, OTHER_CARRIER);
    router_set_read_policy(fixture.router, ROUTER_READ_FOLLOWERS);
    for (uint32_t i = 0; i < FOLLOWERS; i++) {
        uint32_t group = FIRST + (i % 2);
        assert_int_equal(submit_for(&fixture, OP_GET, shard_of(group), "", NS_PER_S), 0);
        assert_int_equal(take_batches(), group);
    }
    answer_half_a_wave((DESTINATIONS * LOAD_PER_DESTINATION) - FOLLOWERS - 1 - missing);
    return take_batches();
}

static void test_few_commands_for_each_destination_have_no_common_wave(void **)
{
    assert_int_equal(take_batches_of_thin_load(1), FIRST);
}

static void test_common_wave_begins_at_the_load_for_each_destination(void **)
{
    assert_int_equal(take_batches_of_thin_load(0), NONE);
}

static void test_wave_of_writes_holds_no_read(void **)
{
    hold_first_group();
    assert_int_equal(submit_for(&fixture, OP_GET, shard_of(FIRST), "", NS_PER_S), 0);
    assert_int_equal(take_batches(), FIRST);
    assert_true(flights[FIRST].batch.reads);
}

static void test_full_batch_is_not_held(void **)
{
    char value[FULL_BYTES + 1] = {};
    memset(value, 'v', FULL_BYTES);
    hold_first_group();
    assert_int_equal(submit_for(&fixture, OP_PUT, shard_of(FIRST), value, NS_PER_S), 0);
    assert_int_equal(take_batches(), FIRST);
}

static void test_lost_connection_releases_the_waiting_group(void **)
{
    hold_first_group();
    router_connection_lost(fixture.router, flights[SECOND].batch.connection, fixture.now_ns);
    assert_true(take_batches() & FIRST);
}

static void test_unsent_batch_releases_the_waiting_group(void **)
{
    hold_first_group();
    router_batch_not_sent(fixture.router, flights[SECOND].batch.id, fixture.now_ns);
    assert_true(take_batches() & FIRST);
}

static void test_waiting_group_that_changes_its_carrier_is_released(void **)
{
    hold_first_group();
    set_carrier(FIRST, OTHER_CARRIER);
    assert_int_equal(take_batches(), FIRST);
}

static void test_carrier_without_connections_leaves_no_timer(void **)
{
    hold_first_group();
    set_carrier(SECOND, 0);
    (void)take_batches();
    set_carrier(FIRST, 0);
    (void)take_batches();
    assert_true(router_wake_ns(fixture.router) > fixture.now_ns + (WAVE_MAX_MS * MS));
    answer(FIRST);
    answer(SECOND);
}

static void test_unknown_connection_changes_no_carrier(void **)
{
    hold_first_group();
    router_set_carrier(fixture.router, UINT64_MAX, CARRIER);
    router_set_carrier(fixture.router, UINT64_MAX, OTHER_CARRIER);
    expect_first_group_held_for(MS);
}

static void test_expiring_everything_clears_the_timer_of_a_wave(void **)
{
    hold_first_group();
    router_expire_all(fixture.router);
    struct router_completion completion;
    uint32_t count = 0;
    for (; router_next_completion(fixture.router, &completion); count++) {
        blob_unref(completion.owner);
    }
    assert_int_equal(count, LOAD + 1);
    take_none(&fixture);
    assert_int_equal(router_wake_ns(fixture.router), UINT64_MAX);
}

static void test_busy_group_that_changes_its_carrier_releases_the_waiting_one(void **)
{
    hold_first_group();
    set_carrier(SECOND, OTHER_CARRIER);
    assert_int_equal(take_batches(), FIRST);
}

int main(void)
{
#define TEST(name)      cmocka_unit_test_setup_teardown(name, setup, teardown)
#define BUSY_TEST(name) cmocka_unit_test_setup_teardown(name, setup_high_load, teardown)
    const struct CMUnitTest tests[] = {
        TEST(test_next_wave_leaves_when_the_last_is_answered),
        BUSY_TEST(test_next_wave_leaves_when_the_last_is_answered),
        BUSY_TEST(test_silent_group_delays_one_wave_by_the_time_of_its_first_reply),
        TEST(test_wave_without_a_reply_ends_at_the_limit),
        TEST(test_slow_first_reply_does_not_extend_the_limit),
        TEST(test_large_wave_has_a_longer_limit),
        TEST(test_limit_of_a_large_wave_is_bounded),
        TEST(test_backlog_of_one_group_does_not_extend_the_limit),
        TEST(test_groups_try_follower_reads_at_the_same_time),
        BUSY_TEST(test_late_reply_does_not_end_a_newer_wave),
        TEST(test_light_load_is_not_held),
        TEST(test_hold_begins_at_the_load_threshold),
        BUSY_TEST(test_connections_without_a_carrier_are_not_held),
        BUSY_TEST(test_wave_of_another_carrier_holds_nothing),
        TEST(test_moderate_load_has_one_wave_for_all_carriers),
        TEST(test_moderate_load_needs_no_carrier_for_a_wave),
        TEST(test_few_commands_for_each_destination_have_no_common_wave),
        TEST(test_common_wave_begins_at_the_load_for_each_destination),
        TEST(test_wave_of_writes_holds_no_read),
        TEST(test_full_batch_is_not_held),
        TEST(test_lost_connection_releases_the_waiting_group),
        BUSY_TEST(test_lost_connection_releases_the_waiting_group),
        TEST(test_unsent_batch_releases_the_waiting_group),
        BUSY_TEST(test_unsent_batch_releases_the_waiting_group),
        BUSY_TEST(test_waiting_group_that_changes_its_carrier_is_released),
        BUSY_TEST(test_carrier_without_connections_leaves_no_timer),
        BUSY_TEST(test_unknown_connection_changes_no_carrier),
        TEST(test_expiring_everything_clears_the_timer_of_a_wave),
        BUSY_TEST(test_busy_group_that_changes_its_carrier_releases_the_waiting_one),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
