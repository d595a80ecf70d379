/* Retry pauses: growth, the cap, overflow, and the random numbers that jitter consumes. */
#include "support/base_test.h"

#include "base/backoff.h"

static void test_backoff_delay_doubles_up_to_the_cap(void **state)
{
    (void)state;
    static const uint64_t expected[] = {20, 40, 80, 160, 320, 500, 500};
    for (size_t i = 0; i < sizeof(expected) / sizeof(expected[0]); i++) {
        assert_int_equal(backoff_delay(20, 500, i), expected[i]);
    }
    assert_int_equal(backoff_delay(2, 5, 1), 4);
    assert_int_equal(backoff_delay(3, 5, 1), 5);
    assert_int_equal(backoff_delay(9, 5, 0), 5);
}

static void test_backoff_delay_extreme_arguments_do_not_overflow(void **state)
{
    (void)state;
    for (uint64_t doublings = 5; doublings < 200; doublings++) {
        assert_int_equal(backoff_delay(20, 500, doublings), 500);
        assert_int_equal(backoff_delay(0, 500, doublings), 0);
    }
    assert_int_equal(backoff_delay(1, 500, UINT64_MAX), 500);
    assert_int_equal(backoff_delay(1, UINT64_MAX, 63), UINT64_C(1) << 63);
    assert_int_equal(backoff_delay(2, UINT64_MAX, 63), UINT64_MAX);
}

static void test_backoff_jitter_covers_the_upper_half(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 1);
    unsigned seen = 0;
    for (unsigned i = 0; i < 1000; i++) {
        seen |= 1U << backoff_jitter(&rng, 8);
    }
    assert_int_equal(seen, 0x1f0); /* 4 to 8 */
    assert_int_equal(backoff_jitter(&rng, 0), 0);
}

/* A simulation replays a seed only if the same numbers are drawn. */
static void test_backoff_jitter_draws_like_rng_between(void **state)
{
    (void)state;
    struct rng rng;
    rng_init(&rng, 2);
    struct rng reference = rng;
    for (uint64_t delay = 0; delay < 100; delay++) {
        assert_int_equal(backoff_jitter(&rng, delay), rng_between(&reference, delay / 2, delay));
    }
    assert_int_equal(rng_next(&rng), rng_next(&reference));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_backoff_delay_doubles_up_to_the_cap),
        cmocka_unit_test(test_backoff_delay_extreme_arguments_do_not_overflow),
        cmocka_unit_test(test_backoff_jitter_covers_the_upper_half),
        cmocka_unit_test(test_backoff_jitter_draws_like_rng_between),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
