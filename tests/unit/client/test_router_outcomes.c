/* The router against scripted answers: what a command ends with when attempts were lost, refused or
 * too late. */
#include "router_fixture.h"

#include "proto/access.h"
#include "proto/transaction.h"

static void test_connection_lost_retries_under_the_same_sequence(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    submit(&fixture, OP_APPEND, 0);
    take(&fixture, &flight);
    uint64_t connection = flight.batch.connection;
    char address[ADDRESS_BYTES_MAX];
    memcpy(address, flight.batch.address, sizeof(address));
    flight_end(&flight);
    router_connection_lost(fixture.router, connection, fixture.now_ns);
    fixture.now_ns += 3 * MS;
    take(&fixture, &flight);
    assert_string_not_equal(flight.batch.address, address);
    assert_true(flight.batch.connection != connection);
    assert_int_equal(flight.ops[0].sequence, 1);
    assert_int_equal(flight.header.acked_below, 1);
    assert_int_equal(flight.header.age_ms, 3);
    answer_all(&fixture, &flight, 0);
    expect_completion(&fixture, 1, OUTCOME_DONE, 0);
    fixture_end(&fixture);
}

/* A replica of release 0.1.0 knows no transactions, and refuses a block for one that it cannot read. */
static void test_transaction_takes_no_other_command_down_with_it(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight first, second;
    submit(&fixture, OP_PUT, 0);
    take(&fixture, &first);
    submit(&fixture, OP_TXN, 1);
    submit(&fixture, OP_PUT, 2);
    submit(&fixture, OP_TXN, 1);
    submit(&fixture, OP_PUT, 3);
    answer_all(&fixture, &first, 0);
    expect_completion(&fixture, 1, OUTCOME_DONE, 0);
    take(&fixture, &first);
    assert_int_equal(first.count, 2);
    refuse(&fixture, &first, ERR_UNSUPPORTED, "");
    expect_completion(&fixture, 2, OUTCOME_NOT_DONE, ERR_UNSUPPORTED);
    expect_completion(&fixture, 4, OUTCOME_NOT_DONE, ERR_UNSUPPORTED);
    take(&fixture, &second);
    assert_int_equal(second.count, 2);
    answer_all(&fixture, &second, 0);
    expect_completion(&fixture, 3, OUTCOME_DONE, 0);
    expect_completion(&fixture, 5, OUTCOME_DONE, 0);
    fixture_end(&fixture);
}

static void submit_giving_way(struct fixture *fixture)
{
    struct router_command command = {.kind = OP_APPEND,
                                     .key = bytes_of_string(key_of(0, 0)),
                                     .value = bytes_of_string("v"),
                                     .deadline_ns = fixture->now_ns + 5 * NS_PER_S,
                                     .gives_way = true,
                                     .context = (void *)(uintptr_t)++fixture->tag};
    assert_int_equal(router_submit(fixture->router, &command, fixture->now_ns), 0);
}

/* A transaction that waited for a lock here would keep others from what it has elsewhere. */
static void test_command_that_gives_way_ends_when_told_busy(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    submit_giving_way(&fixture);
    take(&fixture, &flight);
    answer_all(&fixture, &flight, ERR_BUSY);
    expect_completion(&fixture, 1, OUTCOME_NOT_DONE, ERR_BUSY);
    submit_giving_way(&fixture);
    take(&fixture, &flight);
    flight_end(&flight);
    router_connection_lost(fixture.router, flight.batch.connection, fixture.now_ns);
    take(&fixture, &flight);
    answer_all(&fixture, &flight, ERR_BUSY); /* the first attempt may yet be executed */
    expect_completion(&fixture, 2, OUTCOME_UNKNOWN, ERR_BUSY);
    fixture_end(&fixture);
}

/* The same of reads: what an older replica does not know is not asked together with gets. */
static void test_read_of_a_later_version_takes_no_get_down_with_it(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight first, second;
    submit(&fixture, OP_GET, 0);
    take(&fixture, &first);
    submit(&fixture, OP_TTL, 1);
    submit(&fixture, OP_GET, 2);
    answer_all(&fixture, &first, 0);
    expect_completion(&fixture, 1, OUTCOME_DONE, 0);
    take(&fixture, &first);
    assert_int_equal(first.count, 1);
    refuse(&fixture, &first, ERR_PROTOCOL, "");
    expect_completion(&fixture, 2, OUTCOME_NOT_DONE, ERR_PROTOCOL);
    take(&fixture, &second);
    answer_all(&fixture, &second, 0);
    expect_completion(&fixture, 3, OUTCOME_DONE, 0);
    fixture_end(&fixture);
}

static void test_lost_write_then_refused_ends_unknown(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    submit(&fixture, OP_APPEND, 0);
    take(&fixture, &flight);
    flight_end(&flight);
    router_connection_lost(fixture.router, flight.batch.connection, fixture.now_ns);
    take(&fixture, &flight);
    /* 'Not executed' of the second attempt says nothing about the first. */
    answer_all(&fixture, &flight, ERR_SHARD_MOVING);
    advance(&fixture, 6 * NS_PER_S);
    expect_completion(&fixture, 1, OUTCOME_UNKNOWN, ERR_TIMEOUT);
    fixture_end(&fixture);
}

/* Every attempt from here on is refused as not executed; what the command ends with. */
static struct router_completion refuse_until_the_end(struct fixture *fixture)
{
    uint32_t sent = 0;
    struct router_completion completion;
    struct flight flight;
    while (!router_next_completion(fixture->router, &completion)) {
        while (router_next_batch(fixture->router, fixture->now_ns, &flight.batch)) {
            assert_true(++sent < 10000); /* a loop would send without end */
            take_apart(&flight);
            assert_int_equal(flight.ops[0].sequence, 1); /* of all attempts */
            refuse(fixture, &flight, ERR_NOT_LEADER, "");
        }
        advance(fixture, 10 * MS);
    }
    return completion;
}

/* Scenario 54: what an answer says of the first attempt is not forgotten over those that follow,
 * whether it was given for the block or for each operation. */
static void test_outcome_of_an_attempt_is_remembered_over_later_refusals(void **state)
{
    (void)state;
    const int errors[] = {ERR_LEADER_LOST, ERR_TIMEOUT,    ERR_CANCELED, ERR_UNAVAILABLE, ERR_IO,
                          ERR_CORRUPT,     ERR_NOT_LEADER, ERR_SHUTDOWN, ERR_BUSY};
    for (size_t i = 0; i < 2 * sizeof(errors) / sizeof(errors[0]); i++) {
        int error = errors[i / 2];
        struct fixture fixture = fixture_make();
        struct flight flight;
        submit(&fixture, OP_APPEND, 0);
        take(&fixture, &flight);
        if (i % 2 == 0) {
            refuse(&fixture, &flight, error, "");
        } else {
            answer_all(&fixture, &flight, error);
        }
        struct router_completion completion = refuse_until_the_end(&fixture);
        assert_int_equal(completion.outcome, err_outcome(error) == OUTCOME_NOT_DONE
                                                 ? OUTCOME_NOT_DONE
                                                 : OUTCOME_UNKNOWN);
        fixture_end(&fixture);
    }
}

/* A server that has too many clients takes no more streams, and says so. */
static void test_write_over_refused_connections_ends_not_done(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct router_completion completion;
    struct flight flight;
    uint32_t sent = 0;
    submit(&fixture, OP_APPEND, 0);
    while (!router_next_completion(fixture.router, &completion)) {
        while (router_next_batch(fixture.router, fixture.now_ns, &flight.batch)) {
            assert_true(++sent < 10000); /* a loop would send without end */
            take_apart(&flight);
            flight_end(&flight);
            router_connection_refused(fixture.router, flight.batch.connection, ERR_BUSY,
                                      fixture.now_ns);
        }
        advance(&fixture, 10 * MS);
    }
    assert_true(sent > 1);
    assert_int_equal(completion.outcome, OUTCOME_NOT_DONE);
    fixture_end(&fixture);
}

static void test_lost_write_then_answered_is_settled(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    struct router_completion completion;
    submit(&fixture, OP_CAS, 0);
    take(&fixture, &flight);
    flight_end(&flight);
    router_connection_lost(fixture.router, flight.batch.connection, fixture.now_ns);
    take(&fixture, &flight);
    answer_all(&fixture, &flight, ERR_VERSION_MISMATCH);
    assert_true(router_next_completion(fixture.router, &completion));
    assert_int_equal(completion.outcome, OUTCOME_NOT_DONE);
    assert_int_equal(completion.error, ERR_VERSION_MISMATCH);
    assert_int_equal(completion.version, 10);
    fixture_end(&fixture);
}

static void test_deadline_without_answer_is_unknown_for_writes_only(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight put, get;
    submit(&fixture, OP_PUT, 0);
    assert_int_equal(submit_for(&fixture, OP_GET, 0, "", 5001 * MS), 0); /* expires second */
    take(&fixture, &put);
    take(&fixture, &get);
    fixture.now_ns += 1000 * MS;
    assert_int_equal(submit_for(&fixture, OP_PUT, 0, "late", 10 * MS), 0); /* behind the first */
    take_none(&fixture);
    advance(&fixture, 10 * MS);
    expect_completion(&fixture, 3, OUTCOME_NOT_DONE, ERR_TIMEOUT);
    advance(&fixture, 4 * NS_PER_S);
    expect_completion(&fixture, 1, OUTCOME_UNKNOWN, ERR_TIMEOUT);
    struct router_completion completion;
    assert_true(router_next_completion(fixture.router, &completion));
    assert_int_equal((uintptr_t)completion.context, 2);
    assert_int_equal(completion.outcome, OUTCOME_NOT_DONE);
    flight_end(&put);
    flight_end(&get);
    fixture_end(&fixture);
}

static void test_batch_not_sent_ends_not_done(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    submit(&fixture, OP_PUT, 0);
    take(&fixture, &flight);
    router_batch_not_sent(fixture.router, flight.batch.id, fixture.now_ns);
    flight_end(&flight);
    advance(&fixture, 6 * NS_PER_S);
    expect_completion(&fixture, 1, OUTCOME_NOT_DONE, ERR_UNAVAILABLE);
    fixture_end(&fixture);
}

static void test_session_expired_is_unknown_and_final(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    submit(&fixture, OP_APPEND, 0);
    take(&fixture, &flight);
    answer_all(&fixture, &flight, ERR_SESSION_EXPIRED);
    expect_completion(&fixture, 1, OUTCOME_UNKNOWN, ERR_SESSION_EXPIRED);
    submit(&fixture, OP_APPEND, 0);
    take(&fixture, &flight);
    refuse(&fixture, &flight, ERR_SESSION_EXPIRED, "");
    expect_completion(&fixture, 2, OUTCOME_UNKNOWN, ERR_SESSION_EXPIRED);
    fixture_end(&fixture);
}

static void test_command_too_old_is_not_sent_again(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    assert_int_equal(submit_for(&fixture, OP_APPEND, 0, "v", 3600 * NS_PER_S), 0);
    take(&fixture, &flight);
    flight_end(&flight);
    fixture.now_ns += 20 * 60 * NS_PER_S;
    router_connection_lost(fixture.router, flight.batch.connection, fixture.now_ns);
    take_none(&fixture);
    expect_completion(&fixture, 1, OUTCOME_UNKNOWN, ERR_SESSION_EXPIRED);
    /* One that was refused each time surely never ran: its age starts anew. */
    assert_int_equal(submit_for(&fixture, OP_APPEND, 4, "v", 3600 * NS_PER_S), 0);
    take(&fixture, &flight);
    fixture.now_ns += 20 * 60 * NS_PER_S;
    refuse(&fixture, &flight, ERR_NOT_LEADER, "");
    take(&fixture, &flight);
    assert_int_equal(flight.header.age_ms, 0);
    answer_all(&fixture, &flight, 0);
    expect_completion(&fixture, 2, OUTCOME_DONE, 0);
    fixture_end(&fixture);
}

/* A laptop that is opened again: no time has passed here, and its session is gone. */
static void test_command_of_before_a_long_sleep_is_not_sent_again(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    submit(&fixture, OP_APPEND, 0);
    take(&fixture, &flight);
    flight_end(&flight);
    router_slept(fixture.router, 65 * 60 * NS_PER_S);
    router_connection_lost(fixture.router, flight.batch.connection, fixture.now_ns);
    take_none(&fixture);
    expect_completion(&fixture, 1, OUTCOME_UNKNOWN, ERR_SESSION_EXPIRED);
    submit(&fixture, OP_APPEND, 4); /* a new one is young */
    take(&fixture, &flight);
    assert_int_equal(flight.header.age_ms, 0);
    answer_all(&fixture, &flight, 0);
    expect_completion(&fixture, 2, OUTCOME_DONE, 0);
    fixture_end(&fixture);
}

/* Its time is over before anybody's patience is: it is under way for the first time. */
static void test_deadline_of_a_first_attempt_under_way_is_unknown(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    assert_int_equal(submit_for(&fixture, OP_PUT, 0, "v", 20 * MS), 0);
    take(&fixture, &flight);
    advance(&fixture, 20 * MS);
    expect_completion(&fixture, 1, OUTCOME_UNKNOWN, ERR_TIMEOUT);
    answer_all(&fixture, &flight, 0); /* too late to matter */
    fixture_end(&fixture);
}

/* What is said to a later attempt alone, by any error, says nothing about one that was lost. */
static void test_lost_write_then_any_final_error_ends_unknown(void **state)
{
    (void)state;
    static const int errors[] = {ERR_SHARD_RANGE, ERR_UNSUPPORTED, ERR_PROTOCOL};
    for (size_t i = 0; i < sizeof(errors) / sizeof(errors[0]); i++) {
        struct fixture fixture = fixture_make();
        struct flight lost, flight;
        submit(&fixture, OP_PUT, 0);
        take(&fixture, &lost);
        router_connection_lost(fixture.router, lost.batch.connection, fixture.now_ns);
        flight_end(&lost);
        take(&fixture, &flight);
        assert_int_equal(flight.ops[0].sequence, 1);
        answer_all(&fixture, &flight, errors[i]);
        expect_completion(&fixture, 1, OUTCOME_UNKNOWN, errors[i]);
        fixture_end(&fixture);
    }
}

/* Answers the first command with a quota's word, and all others as done. */
static void answer_first(struct fixture *fixture, struct flight *flight, int error,
                         uint64_t version)
{
    struct buf results = {0};
    results_put_count(&results, flight->count);
    for (uint32_t i = 0; i < flight->count; i++) {
        struct op_result result = {0};
        if (i == 0) {
            result = (struct op_result){.error = error, .version = version};
        }
        results_put(&results, flight->ops[i].kind, &result);
    }
    struct msg_batch_response response = {.header = {.message = "the quota of user 'bob'"},
                                          .results = buf_view(&results)};
    send_response(fixture, flight, &response);
    buf_deinit(&results);
    flight_end(flight);
}

static void slow_down(struct fixture *fixture, struct flight *flight, uint32_t wait_ms)
{
    answer_first(fixture, flight, ERR_BUSY, result_slow_down(wait_ms));
}

static void test_full_quota_ends_a_command_at_once(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    submit(&fixture, OP_PUT, 0);
    take(&fixture, &flight);
    answer_first(&fixture, &flight, ERR_NO_SPACE, RESULT_QUOTA_FULL);
    expect_completion(&fixture, 1, OUTCOME_NOT_DONE, ERR_DENIED);
    assert_string_equal(router_denied(fixture.router), "the quota of user 'bob'");
    /* After an attempt without an answer nobody knows. */
    submit(&fixture, OP_PUT, 0);
    take(&fixture, &flight);
    router_connection_lost(fixture.router, flight.batch.connection, fixture.now_ns);
    flight_end(&flight);
    take(&fixture, &flight);
    answer_first(&fixture, &flight, ERR_NO_SPACE, RESULT_QUOTA_FULL);
    expect_completion(&fixture, 2, OUTCOME_UNKNOWN, ERR_DENIED);
    fixture_end(&fixture);
}

static void test_over_a_quota_waits_as_long_as_it_is_told(void **state)
{
    (void)state;
    const enum op_kind kinds[] = {OP_PUT, OP_GET};
    for (size_t i = 0; i < 2; i++) {
        struct fixture fixture = fixture_make();
        struct flight flight;
        submit(&fixture, kinds[i], 0);
        submit(&fixture, kinds[i], 1);
        take(&fixture, &flight);
        uint32_t count = flight.count;
        slow_down(&fixture, &flight, 700);
        if (count == 1) { /* the other one waited for its turn */
            take(&fixture, &flight);
            answer_all(&fixture, &flight, 0);
        }
        expect_completion(&fixture, 2, OUTCOME_DONE, 0);
        take_none(&fixture);
        advance(&fixture, 699 * MS);
        take_none(&fixture);
        advance(&fixture, 1 * MS);
        take(&fixture, &flight);
        assert_int_equal(flight.count, 1);
        answer_all(&fixture, &flight, 0);
        expect_completion(&fixture, 1, OUTCOME_DONE, 0);
        assert_string_equal(router_denied(fixture.router), "");
        fixture_end(&fixture);
    }
}

static void test_over_a_quota_until_the_deadline_says_so(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    assert_int_equal(submit_for(&fixture, OP_PUT, 0, "v", 1000 * MS), 0);
    take(&fixture, &flight);
    slow_down(&fixture, &flight, 600);
    advance(&fixture, 600 * MS);
    take(&fixture, &flight);
    slow_down(&fixture, &flight, 600);
    advance(&fixture, 399 * MS);
    expect_no_completion(&fixture);
    advance(&fixture, 1 * MS);
    expect_completion(&fixture, 1, OUTCOME_NOT_DONE, ERR_SLOW_DOWN);
    assert_string_equal(router_denied(fixture.router), "the quota of user 'bob'");
    fixture_end(&fixture);
}

/* ---- locks ---- */

static void submit_part(struct fixture *fixture, struct router_command command)
{
    command.kind = OP_TXN_PART;
    command.key = bytes_of_string(key_of(0, 0));
    command.deadline_ns = fixture->now_ns + 5 * NS_PER_S;
    command.context = (void *)(uintptr_t)++fixture->tag;
    assert_int_equal(router_submit(fixture->router, &command, fixture->now_ns), 0);
}

static void test_get_behind_own_lock_is_retried_without_backoff(void **state)
{
    (void)state;
    for (int finish_is_first = 0; finish_is_first < 2; finish_is_first++) {
        struct fixture fixture = fixture_make();
        struct flight finish;
        struct flight get;
        submit_part(&fixture, (struct router_command){.is_cleanup = true});
        take(&fixture, &finish);
        submit(&fixture, OP_GET, 0);
        take(&fixture, &get);
        if (finish_is_first) {
            answer_all(&fixture, &finish, 0);
            answer_first(&fixture, &get, ERR_BUSY, RESULT_LOCKED);
        } else {
            answer_first(&fixture, &get, ERR_BUSY, RESULT_LOCKED);
            take_none(&fixture);
            answer_all(&fixture, &finish, 0);
        }
        expect_completion(&fixture, 1, OUTCOME_DONE, 0);
        take(&fixture, &get);
        answer_first(&fixture, &get, ERR_BUSY, RESULT_LOCKED); /* another client's lock */
        take_none(&fixture);
        advance(&fixture, 10 * MS);
        take(&fixture, &get);
        answer_all(&fixture, &get, 0);
        expect_completion(&fixture, 2, OUTCOME_DONE, 0);
        fixture_end(&fixture);
    }
}

static void test_cleanup_needs_no_capacity_and_reports_when_it_leaves(void **state)
{
    (void)state;
    struct router_options options = router_options_default();
    options.outstanding_max = 1;
    struct fixture fixture = fixture_make_with(options);
    struct flight flight;
    submit(&fixture, OP_PUT, 0);
    take(&fixture, &flight);
    submit_part(&fixture, (struct router_command){.is_cleanup = true, .sent_context = &fixture});
    answer_all(&fixture, &flight, 0);
    expect_completion(&fixture, 1, OUTCOME_DONE, 0);
    expect_no_completion(&fixture);
    take(&fixture, &flight);
    expect_completion(&fixture, (uintptr_t)&fixture, OUTCOME_UNKNOWN, 0);
    submit(&fixture, OP_PUT, 0);
    answer_all(&fixture, &flight, 0);
    expect_completion(&fixture, 2, OUTCOME_DONE, 0);
    take(&fixture, &flight);
    answer_all(&fixture, &flight, 0);
    expect_completion(&fixture, 3, OUTCOME_DONE, 0);
    fixture_end(&fixture);
}

static void test_short_lock_wait_ends_as_not_done(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    struct flight flight;
    submit_part(&fixture, (struct router_command){.limits_lock_wait = true});
    for (int i = 0; i <= 5; i++) {
        take(&fixture, &flight);
        answer_first(&fixture, &flight, ERR_BUSY, RESULT_LOCKED);
        advance(&fixture, ROUTER_LOCK_WAIT_MS * MS / 5);
    }
    expect_completion(&fixture, 1, OUTCOME_NOT_DONE, ERR_BUSY);
    fixture_end(&fixture);
}

static void test_out_of_order_command_gives_way_unless_it_may_have_executed(void **state)
{
    (void)state;
    for (int is_lost = 0; is_lost < 2; is_lost++) {
        struct fixture fixture = fixture_make();
        struct flight flight;
        submit_part(&fixture, (struct router_command){.is_out_of_order = true});
        if (is_lost) {
            take(&fixture, &flight);
            router_connection_lost(fixture.router, flight.batch.connection, fixture.now_ns);
            flight_end(&flight);
        }
        for (int i = 0; i < 3; i++) {
            take(&fixture, &flight);
            answer_first(&fixture, &flight, ERR_BUSY, RESULT_LOCKED);
            advance(&fixture, 10 * MS);
        }
        if (is_lost) {
            take(&fixture, &flight);
            answer_all(&fixture, &flight, 0);
        }
        expect_completion(&fixture, 1, is_lost ? OUTCOME_DONE : OUTCOME_NOT_DONE,
                          is_lost ? 0 : ERR_BUSY);
        fixture_end(&fixture);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_connection_lost_retries_under_the_same_sequence),
        cmocka_unit_test(test_transaction_takes_no_other_command_down_with_it),
        cmocka_unit_test(test_command_that_gives_way_ends_when_told_busy),
        cmocka_unit_test(test_read_of_a_later_version_takes_no_get_down_with_it),
        cmocka_unit_test(test_lost_write_then_refused_ends_unknown),
        cmocka_unit_test(test_outcome_of_an_attempt_is_remembered_over_later_refusals),
        cmocka_unit_test(test_lost_write_then_answered_is_settled),
        cmocka_unit_test(test_deadline_without_answer_is_unknown_for_writes_only),
        cmocka_unit_test(test_write_over_refused_connections_ends_not_done),
        cmocka_unit_test(test_batch_not_sent_ends_not_done),
        cmocka_unit_test(test_session_expired_is_unknown_and_final),
        cmocka_unit_test(test_command_too_old_is_not_sent_again),
        cmocka_unit_test(test_command_of_before_a_long_sleep_is_not_sent_again),
        cmocka_unit_test(test_deadline_of_a_first_attempt_under_way_is_unknown),
        cmocka_unit_test(test_lost_write_then_any_final_error_ends_unknown),
        cmocka_unit_test(test_full_quota_ends_a_command_at_once),
        cmocka_unit_test(test_over_a_quota_waits_as_long_as_it_is_told),
        cmocka_unit_test(test_over_a_quota_until_the_deadline_says_so),
        cmocka_unit_test(test_get_behind_own_lock_is_retried_without_backoff),
        cmocka_unit_test(test_cleanup_needs_no_capacity_and_reports_when_it_leaves),
        cmocka_unit_test(test_short_lock_wait_ends_as_not_done),
        cmocka_unit_test(test_out_of_order_command_gives_way_unless_it_may_have_executed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
