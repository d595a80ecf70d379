#include "base/clock.h"
#include "base/rpc/limits/bursts.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static const char PEER[] = "ipv4:127.0.0.1:40000";
static struct rpc__burst *burst;

static void begin(int count)
{
    for (int i = 0; i < count; i++) {
        burst = rpc__burst_begin(PEER);
    }
}

static void finish(int count)
{
    for (int i = 0; i < count; i++) {
        rpc__burst_finish(burst);
    }
}

static bool pauses_at(uint64_t ms)
{
    return rpc__burst_must_pause(PEER, NS_PER_S + ms * NS_PER_MS);
}

static void test_burst_pauses_its_connection_until_calls_finish(void **state)
{
    (void)state;
    begin(1024);
    assert_false(pauses_at(0));
    begin(2);
    assert_true(pauses_at(500));
    assert_false(rpc__burst_must_pause("ipv4:127.0.0.1:40001", NS_PER_S));
    finish(1);
    assert_true(pauses_at(590));
    assert_true(pauses_at(680));
    finish(1);
    assert_false(pauses_at(681));
    finish(1024);
}

static void test_burst_that_stalls_becomes_the_baseline(void **state)
{
    (void)state;
    begin(2000);
    assert_true(pauses_at(0));
    assert_true(pauses_at(99));
    assert_false(pauses_at(100));
    begin(1024);
    assert_false(pauses_at(101));
    finish(3024);
    assert_false(pauses_at(102));
    begin(1025);
    assert_true(pauses_at(103));
    finish(1025);
    assert_false(pauses_at(104));
}

static void test_burst_that_finishes_slowly_pauses_for_one_second(void **state)
{
    (void)state;
    begin(2000);
    for (uint64_t ms = 0; ms < 1000; ms += 50) {
        assert_true(pauses_at(ms));
        finish(1);
    }
    assert_false(pauses_at(1000));
    finish(1980);
    assert_false(pauses_at(1001));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_burst_pauses_its_connection_until_calls_finish),
        cmocka_unit_test(test_burst_that_stalls_becomes_the_baseline),
        cmocka_unit_test(test_burst_that_finishes_slowly_pauses_for_one_second),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
