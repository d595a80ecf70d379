/* What programs may write to a shard whose copy has to catch up. */
#include "shardkv/service/migration/brakes.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static int set_up(void **state)
{
    *state = brakes_create();
    return 0;
}

static int tear_down(void **state)
{
    brakes_destroy(*state);
    return 0;
}

/* How many writes of 100 bytes get through at that moment, of a thousand. */
static uint32_t writes(struct brakes *brakes, uint32_t shard, uint64_t now_ms)
{
    uint32_t through = 0;
    for (uint32_t i = 0; i < 1000; i++) {
        through += brakes_let_through(brakes, (struct shard_bytes){shard, 100}, now_ms);
    }
    return through;
}

static void test_brakes_half_of_what_was_fetched_is_written_to_that_shard(void **state)
{
    assert_false(brakes_are_on(*state));
    brakes_pull(*state, (struct shard_bytes){7, 2000}, 1);
    assert_true(brakes_are_on(*state));
    assert_int_equal(writes(*state, 8, 1), 1000);
    assert_int_equal(writes(*state, 7, 1), 10);
    brakes_pull(*state, (struct shard_bytes){7, 8000}, 2);
    brakes_pull(*state, (struct shard_bytes){7, 1000}, 3); /* nothing is saved up */
    assert_int_equal(writes(*state, 7, 3), 5);
}

static void test_brakes_large_write_gets_through_and_is_owed(void **state)
{
    brakes_pull(*state, (struct shard_bytes){7, 2000}, 1);
    assert_true(brakes_let_through(*state, (struct shard_bytes){7, 2500}, 1));
    brakes_pull(*state, (struct shard_bytes){7, 2000}, 2);
    assert_int_equal(writes(*state, 7, 2), 0);
    brakes_pull(*state, (struct shard_bytes){7, 2000}, 3);
    assert_int_equal(writes(*state, 7, 3), 5);
}

static void test_brakes_come_loose_when_nobody_fetches_or_they_are_released(void **state)
{
    brakes_pull(*state, (struct shard_bytes){1, 0}, 10);
    brakes_pull(*state, (struct shard_bytes){2, 0}, 20);
    brakes_pull(*state, (struct shard_bytes){3, 0}, 20);
    assert_int_equal(writes(*state, 1, 9 + BRAKE_HOLDS_MS), 0);
    assert_int_equal(writes(*state, 1, 10 + BRAKE_HOLDS_MS), 1000);
    brakes_release(*state, 3);
    assert_int_equal(writes(*state, 3, 10 + BRAKE_HOLDS_MS), 1000);
    assert_int_equal(writes(*state, 2, 10 + BRAKE_HOLDS_MS), 0);
    assert_int_equal(writes(*state, 9, 20 + BRAKE_HOLDS_MS), 1000);
    assert_false(brakes_are_on(*state));
}

static void test_brakes_beyond_their_number_shards_are_not_slowed(void **state)
{
    for (uint32_t shard = 0; shard <= BRAKES_MAX; shard++) {
        brakes_pull(*state, (struct shard_bytes){shard, 0}, 1);
    }
    assert_int_equal(writes(*state, BRAKES_MAX - 1, 1), 0);
    assert_int_equal(writes(*state, BRAKES_MAX, 1), 1000);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)
    const struct CMUnitTest tests[] = {
        TEST(test_brakes_half_of_what_was_fetched_is_written_to_that_shard),
        TEST(test_brakes_large_write_gets_through_and_is_owed),
        TEST(test_brakes_come_loose_when_nobody_fetches_or_they_are_released),
        TEST(test_brakes_beyond_their_number_shards_are_not_slowed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
