/* The ring of what took long: shardkv/service/metrics/slow_calls.h. */
#include "support/base_test.h"

#include "shardkv/service/metrics/slow_calls.h"

#include <string.h>

static void add(struct slow_calls *calls, uint64_t took_ms, uint64_t now_ns)
{
    slow_calls_add(calls, &(struct msg_slow_call){.took_ms = took_ms, .key_size = 1, .key = {'k'}},
                   now_ns);
}

static void test_slow_calls_the_latest_are_kept_and_no_more(void **state)
{
    (void)state;
    struct slow_calls *calls = slow_calls_create();
    struct msg_slow_call out[SLOW_CALLS_MAX];
    assert_int_equal(slow_calls_look(calls, 0, true, out), 0);
    for (uint64_t i = 1; i <= 3 * SLOW_CALLS_MAX + 1; i++) {
        add(calls, i, i * NS_PER_S);
        uint32_t count = slow_calls_look(calls, i * NS_PER_S, true, out);
        assert_int_equal(count, i < SLOW_CALLS_MAX ? i : SLOW_CALLS_MAX);
        for (uint32_t j = 0; j < count; j++) {
            assert_int_equal(out[j].took_ms, i - j);
            assert_int_equal(out[j].ago_ms, j * 1000);
        }
    }
    slow_calls_destroy(calls);
}

/* A stalled disk would drive out all that was before it. */
static void test_slow_calls_of_one_moment_the_slowest_is_kept(void **state)
{
    (void)state;
    struct slow_calls *calls = slow_calls_create();
    struct msg_slow_call out[SLOW_CALLS_MAX];
    add(calls, 7, NS_PER_S);
    for (uint64_t i = 0; i < 1000; i++) {
        add(calls, i == 500 ? 9000 : 1000 + i, 2 * NS_PER_S + i * SLOW_CALLS_SPAN_NS / 1000);
    }
    assert_int_equal(slow_calls_look(calls, 3 * NS_PER_S, true, out), 2);
    assert_int_equal(out[0].took_ms, 9000);
    assert_int_equal(out[0].ago_ms, 1000);
    assert_int_equal(out[1].took_ms, 7);
    add(calls, 1, 2 * NS_PER_S + SLOW_CALLS_SPAN_NS); /* the next moment */
    assert_int_equal(slow_calls_look(calls, 3 * NS_PER_S, true, out), 3);
    slow_calls_destroy(calls);
}

static void test_slow_calls_without_keys_have_none(void **state)
{
    (void)state;
    static const uint8_t nothing[HOT_KEY_BYTES_MAX];
    struct slow_calls *calls = slow_calls_create();
    struct msg_slow_call out[SLOW_CALLS_MAX];
    add(calls, 5, NS_PER_S);
    assert_int_equal(slow_calls_look(calls, NS_PER_S, false, out), 1);
    assert_int_equal(out[0].took_ms, 5);
    assert_int_equal(out[0].key_size, 0);
    assert_memory_equal(out[0].key, nothing, sizeof(nothing));
    assert_int_equal(slow_calls_look(calls, NS_PER_S, true, out), 1);
    assert_int_equal(out[0].key_size, 1);
    slow_calls_destroy(calls);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slow_calls_the_latest_are_kept_and_no_more),
        cmocka_unit_test(test_slow_calls_of_one_moment_the_slowest_is_kept),
        cmocka_unit_test(test_slow_calls_without_keys_have_none),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
