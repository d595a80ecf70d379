/* The rates of unauthenticated attempts. */
#include "support/base_test.h"

#include "base/clock.h"
#include "base/limits/attempts.h"

static unsigned count_allowed(uint64_t account, uint64_t now_s)
{
    unsigned count = 0;
    for (int i = 0; i < 1000; i++) {
        count += attempts_allow(account, 1, now_s * NS_PER_S);
    }
    return count;
}

static void test_attempts_flood_leaves_some_for_quiet_accounts(void **state)
{
    (void)state;
    assert_int_equal(count_allowed(1, 10), 60);
    assert_int_equal(count_allowed(1, 11), 20);
    for (uint64_t account = 1; account <= 5; account++) {
        assert_int_equal(count_allowed(account, 20), 60);
    }
    assert_int_equal(count_allowed(6, 20), 1);
}

static void test_handshakes_wait_only_after_failures_of_their_address(void **state)
{
    (void)state;
    for (int i = 0; i < 5000; i++) {
        assert_int_equal(attempts_begin_handshake(1, NS_PER_S), 0);
        attempts_refund_handshake(1);
        assert_int_equal(attempts_begin_handshake(2, NS_PER_S) > 0, i >= 500);
    }
    assert_int_equal(attempts_begin_handshake(2, NS_PER_S), 4 * NS_PER_S);
    assert_int_equal(attempts_begin_handshake(2, 6 * NS_PER_S), 0);
    for (uint64_t i = 0; i < 2000; i++) {
        (void)attempts_begin_handshake(10 + i % 10, 6 * NS_PER_S);
    }
    assert_int_equal(attempts_begin_handshake(3, 6 * NS_PER_S), 4 * NS_PER_S);
    assert_int_equal(attempts_begin_handshake(1, 6 * NS_PER_S), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_attempts_flood_leaves_some_for_quiet_accounts),
        cmocka_unit_test(test_handshakes_wait_only_after_failures_of_their_address),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
