/* When the router reports that gets from two groups are one read. */
#include "router_fixture.h"

struct report {
    uint64_t applied_index; /* 0: the reply has no bounds */
    uint8_t age;
};

static struct read_span answer(struct fixture *fixture, struct flight *flight, struct report report)
{
    struct buf results = {0};
    results_put_count(&results, 1);
    results_put(&results, flight->ops[0].kind, &(struct op_result){0});
    bool has_age = flight->request.reads && report.applied_index != 0;
    send_response(fixture, flight,
                  &(struct msg_batch_response){.results = buf_view(&results),
                                               .applied_index = report.applied_index,
                                               .change_ages = bytes_of(&report.age, has_age)});
    buf_deinit(&results);
    flight_end(flight);
    struct router_completion completion;
    assert_true(router_next_completion(fixture->router, &completion));
    return completion.span;
}

/* The key in group 1 never changes, and group 2 answers with `report`. */
static bool is_one_read(struct fixture *fixture, struct report report)
{
    struct flight flights[2];
    for (uint32_t i = 0; i < 2; i++) {
        submit(fixture, OP_GET, 4 * i);
        take(fixture, &flights[i]);
    }
    struct read_overlap overlap = {0};
    read_overlap_add(&overlap, answer(fixture, &flights[0], (struct report){5, 0}));
    read_overlap_add(&overlap, answer(fixture, &flights[1], report));
    return read_overlap_exists(&overlap);
}

/* Returns the connection. */
static uint64_t write_at(struct fixture *fixture, uint64_t index)
{
    struct flight flight;
    submit(fixture, OP_PUT, 4);
    take(fixture, &flight);
    (void)answer(fixture, &flight, (struct report){index, 0});
    return flight.batch.connection;
}

static void test_change_must_be_known_before_the_first_get(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    assert_false(is_one_read(&fixture, (struct report){10, 9}));
    assert_true(is_one_read(&fixture, (struct report){20, 10}));
    assert_false(is_one_read(&fixture, (struct report){30, 9}));
    for (uint64_t index = 31; index < 31 + 2 * APPLIED_HISTORY_LENGTH; index++) {
        (void)write_at(&fixture, index);
        assert_true(is_one_read(&fixture, (struct report){index, 0}));
    }
    assert_false(is_one_read(&fixture, (struct report){0, 0}));
    assert_false(is_one_read(&fixture, (struct report){100, 101}));
    assert_false(is_one_read(&fixture, (struct report){100, 0x80})); /* a truncated varint */
    fixture_end(&fixture);
}

static void test_recovered_log_may_reuse_indexes(void **state)
{
    (void)state;
    struct fixture fixture = fixture_make();
    assert_false(is_one_read(&fixture, (struct report){10, 0}));
    struct config *config = fixture_config(2, fixture_owners);
    config->groups[1].replica_count = 1;
    assert_int_equal(router_config(fixture.router, config, fixture.now_ns), 0);
    config_free(config);
    for (int i = 0; i < 2; i++) { /* the second time, it reconnects to the same address */
        router_connection_lost(fixture.router, write_at(&fixture, 100), fixture.now_ns);
        advance(&fixture, NS_PER_S);
        assert_false(is_one_read(&fixture, (struct report){50, 0}));
        assert_true(is_one_read(&fixture, (struct report){50, 0}));
    }
    fixture_end(&fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_change_must_be_known_before_the_first_get),
        cmocka_unit_test(test_recovered_log_may_reuse_indexes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
