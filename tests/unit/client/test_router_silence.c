/* Checks for the successor of a silent leader: client/router/router_silence.c. */
#include "router_fixture.h"

static void take_check(struct fixture *fixture, struct flight *check)
{
    assert_true(router_next_batch(fixture->router, fixture->now_ns, &check->batch));
    router_check(fixture->router);
    assert_int_equal(check->batch.count, 0);
    take_none(fixture);
}

static void start_silence(struct fixture *fixture, struct flight *put, struct flight *check)
{
    submit(fixture, OP_PUT, 0);
    take(fixture, put);
    advance(fixture, 299 * MS);
    take_none(fixture);
    advance(fixture, MS);
    take_check(fixture, check);
    assert_string_not_equal(check->batch.address, put->batch.address);
}

static void test_slow_leader_costs_one_connection_and_no_retry(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight put;
    struct flight check;
    start_silence(&fixture, &put, &check);
    uint64_t connection = check.batch.connection;
    for (int i = 0; i < 20; i++) {
        advance(&fixture, 25 * MS);
        take_none(&fixture);
        refuse(&fixture, &check, ERR_NOT_LEADER, i % 2 == 0 ? put.batch.address : "");
        advance(&fixture, 25 * MS);
        take_check(&fixture, &check);
        assert_int_equal(check.batch.connection, connection);
    }
    answer_all(&fixture, &put, 0);
    expect_completion(&fixture, 1, OUTCOME_DONE, 0);
    refuse(&fixture, &check, ERR_SHARD_RANGE, "");
    assert_false(router_next_reset(fixture.router, &connection));
    assert_false(advance_to_wake(&fixture, 60 * NS_PER_S));
    fixture_end(&fixture);
}

static void test_write_moves_once_the_successor_says_that_it_leads(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight put;
    struct flight check;
    struct flight retry;
    uint64_t reset = 0;
    start_silence(&fixture, &put, &check);
    refuse(&fixture, &check, ERR_NOT_LEADER, "127.0.0.1:1009");
    advance(&fixture, 25 * MS);
    take_check(&fixture, &check);
    assert_string_equal(check.batch.address, "127.0.0.1:1009");
    assert_false(router_next_reset(fixture.router, &reset));
    refuse(&fixture, &check, ERR_SHARD_RANGE, "");
    assert_true(router_next_reset(fixture.router, &reset));
    assert_int_equal(reset, put.batch.connection);
    take(&fixture, &retry);
    assert_string_equal(retry.batch.address, "127.0.0.1:1009");
    assert_int_equal(retry.ops[0].sequence, put.ops[0].sequence);
    advance(&fixture, 10 * NS_PER_S); /* the first attempt may have executed */
    expect_completion(&fixture, 1, OUTCOME_UNKNOWN, ERR_TIMEOUT);
    flight_end(&put);
    flight_end(&retry);
    fixture_end(&fixture);
}

static void test_unreachable_replica_is_replaced_by_the_third(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight put;
    struct flight first;
    struct flight second;
    start_silence(&fixture, &put, &first);
    router_connection_lost(fixture.router, first.batch.connection, fixture.now_ns);
    advance(&fixture, 25 * MS);
    take_check(&fixture, &second);
    assert_string_not_equal(second.batch.address, first.batch.address);
    assert_string_not_equal(second.batch.address, put.batch.address);
    answer_all(&fixture, &put, 0);
    expect_completion(&fixture, 1, OUTCOME_DONE, 0);
    flight_end(&first);
    flight_end(&second);
    fixture_end(&fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slow_leader_costs_one_connection_and_no_retry),
        cmocka_unit_test(test_write_moves_once_the_successor_says_that_it_leads),
        cmocka_unit_test(test_unreachable_replica_is_replaced_by_the_third),
    };
    return cmocka_run_group_tests(tests, nullptr, nullptr);
}
