/* How long the gateway holds turns so that they start together. */
#include "support/base_test.h"

#include "gateway/redis/dispatch/gathering.h"

enum { CLIENTS = 8, ROUND_NS = 4000, HEALTHY = 1, DOWN = 2 };

static struct gathering gathering;
static struct gathered_turn turns[CLIENTS];
static uint64_t now_ns = 1;

static void begin(size_t from, size_t to, uint64_t groups)
{
    for (size_t i = from; i < to; i++) {
        turns[i] = (struct gathered_turn){.groups = groups, .started_ns = now_ns};
        gathering_begin(&gathering, &turns[i]);
    }
}

static void end_after(size_t count, uint64_t duration_ns)
{
    now_ns += duration_ns;
    for (size_t i = 0; i < count; i++) {
        gathering_end(&gathering, &turns[i], now_ns);
    }
}

static void start_round(bool is_bulk, size_t count)
{
    gathering_init(&gathering, is_bulk);
    begin(0, count, HEALTHY);
}

static void assert_held_for(uint64_t wait_ns)
{
    assert_true(gathering_arrive(&gathering, HEALTHY, now_ns));
    assert_int_equal(gathering.release_ns, now_ns + wait_ns);
}

static void test_three_clients_never_wait(void **state)
{
    (void)state;
    for (int is_bulk = 0; is_bulk < 2; is_bulk++) {
        gathering_init(&gathering, is_bulk);
        for (size_t round = 0; round < 5; round++) {
            for (size_t i = 0; i < 3; i++) {
                assert_false(gathering_arrive(&gathering, HEALTHY, now_ns));
                begin(i, i + 1, HEALTHY);
            }
            end_after(3, ROUND_NS);
        }
    }
}

static void test_arrivals_never_extend_the_wait_and_the_last_ends_it(void **state)
{
    (void)state;
    start_round(false, CLIENTS);
    assert_false(gathering_arrive(&gathering, HEALTHY, now_ns));
    end_after(CLIENTS, ROUND_NS);
    for (size_t i = 0; i + 1 < CLIENTS; i++, now_ns++) {
        assert_held_for(ROUND_NS / 4 - i);
    }
    assert_held_for(0);
}

static void test_missing_clients_cause_one_limited_wait(void **state)
{
    (void)state;
    start_round(false, CLIENTS);
    end_after(CLIENTS, GATHERING_BULK_WAIT_NS_MAX);
    assert_held_for(GATHERING_WAIT_NS_MAX);
    gathering_release(&gathering);
    assert_false(gathering_arrive(&gathering, HEALTHY, now_ns));
}

static void test_turn_after_a_pause_does_not_wait(void **state)
{
    (void)state;
    start_round(false, CLIENTS);
    end_after(CLIENTS, ROUND_NS);
    assert_false(gathering_arrive(&gathering, HEALTHY, now_ns + ROUND_NS + 1));
}

static void test_bulk_turn_waits_for_the_commit_and_its_clients(void **state)
{
    (void)state;
    start_round(true, CLIENTS);
    assert_held_for(GATHERING_BULK_WAIT_NS_MAX);
    end_after(CLIENTS, ROUND_NS);
    assert_int_equal(gathering.release_ns, now_ns + ROUND_NS / 4);
}

static void test_stalled_group_stops_delaying_the_others(void **state)
{
    (void)state;
    gathering_init(&gathering, true);
    begin(0, CLIENTS / 2, DOWN);
    now_ns += GATHERING_BULK_WAIT_NS_MAX;
    assert_false(gathering_arrive(&gathering, DOWN, now_ns));
    begin(CLIENTS / 2, CLIENTS, DOWN);
    assert_true(gathering_arrive(&gathering, DOWN, now_ns));
    assert_false(gathering_arrive(&gathering, HEALTHY, now_ns));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_three_clients_never_wait),
        cmocka_unit_test(test_arrivals_never_extend_the_wait_and_the_last_ends_it),
        cmocka_unit_test(test_missing_clients_cause_one_limited_wait),
        cmocka_unit_test(test_turn_after_a_pause_does_not_wait),
        cmocka_unit_test(test_bulk_turn_waits_for_the_commit_and_its_clients),
        cmocka_unit_test(test_stalled_group_stops_delaying_the_others),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
