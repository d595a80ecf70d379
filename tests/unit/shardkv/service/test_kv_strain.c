/* Whether programs wait longer than usual: shardkv/service/migration/strain.h. */
#include "shardkv/service/migration/strain.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

struct fixture {
    struct strain strain;
    struct node_waits waits;
    uint64_t now_ns;
};

static struct fixture begin(uint64_t usual_ns)
{
    struct fixture fixture = {.now_ns = 1000 * NS_PER_S, .waits = {100, 100 * usual_ns}};
    assert_false(strain_look(&fixture.strain, fixture.waits, fixture.now_ns));
    return fixture;
}

/* Commands came and took so long, and then somebody looks. */
static bool after(struct fixture *fixture, uint64_t span_ns, uint64_t count, uint64_t each_ns)
{
    fixture->now_ns += span_ns;
    fixture->waits.count += count;
    fixture->waits.total_ns += count * each_ns;
    return strain_look(&fixture->strain, fixture->waits, fixture->now_ns);
}

static void test_a_disk_that_is_always_slow_is_no_strain(void **state)
{
    (void)state;
    struct fixture fixture = begin(40 * NS_PER_MS);
    for (unsigned i = 0; i < 600; i++) {
        assert_false(after(&fixture, STRAIN_SPAN_NS, 10, (30 + i % 20) * NS_PER_MS));
    }
}

static void test_longer_than_usual_is_strain_until_it_ends(void **state)
{
    (void)state;
    struct fixture fixture = begin(2 * NS_PER_MS);
    assert_true(after(&fixture, STRAIN_SPAN_NS, 10, 6 * NS_PER_MS));
    assert_true(after(&fixture, STRAIN_SPAN_NS / 2, 10, NS_PER_MS)); /* the answer stays so long */
    assert_false(after(&fixture, STRAIN_SPAN_NS / 2, 100, NS_PER_MS));
}

static void test_a_little_longer_than_usual_slows_a_backup_only(void **state)
{
    (void)state;
    struct fixture fixture = begin(10 * NS_PER_MS);
    assert_false(after(&fixture, STRAIN_SPAN_NS, 10, 12 * NS_PER_MS));
    assert_false(fixture.strain.slowed);
    assert_false(after(&fixture, STRAIN_SPAN_NS, 10, 14 * NS_PER_MS));
    assert_true(fixture.strain.slowed);
    assert_false(after(&fixture, STRAIN_SPAN_NS, 0, 0));
    assert_false(fixture.strain.slowed);
}

static void test_strain_that_lasts_a_minute_is_not_taken_for_usual(void **state)
{
    (void)state;
    struct fixture fixture = begin(2 * NS_PER_MS);
    for (unsigned i = 0; i < 600; i++) {
        bool calm = i % 4 == 0; /* as it is when copies give way */
        assert_int_equal(after(&fixture, STRAIN_SPAN_NS, 10, (calm ? 2u : 8u) * NS_PER_MS), !calm);
    }
}

static void test_nobody_who_waits_is_no_strain(void **state)
{
    (void)state;
    struct fixture fixture = begin(2 * NS_PER_MS);
    assert_true(after(&fixture, STRAIN_SPAN_NS, 10, 90 * NS_PER_MS));
    assert_false(after(&fixture, STRAIN_SPAN_NS, 0, 0));
    assert_false(after(&fixture, STRAIN_SPAN_NS, 1, 90 * NS_PER_MS)); /* the group's own */
}

static void test_what_came_while_nobody_looked_is_usual(void **state)
{
    (void)state;
    struct fixture fixture = begin(2 * NS_PER_MS);
    assert_false(after(&fixture, STRAIN_REST_NS, 1000, 9 * NS_PER_MS));
    assert_false(after(&fixture, STRAIN_SPAN_NS, 10, 10 * NS_PER_MS));
    assert_true(after(&fixture, STRAIN_SPAN_NS, 10, 20 * NS_PER_MS));
}

static void test_who_read_the_clock_earlier_gets_the_same_answer(void **state)
{
    (void)state;
    struct fixture fixture = begin(2 * NS_PER_MS);
    assert_true(after(&fixture, STRAIN_SPAN_NS, 10, 6 * NS_PER_MS));
    assert_true(strain_look(&fixture.strain, fixture.waits, fixture.now_ns - 1));
}

static void test_write_rate_is_of_the_last_span(void **state)
{
    (void)state;
    struct write_rate rate = {0};
    assert_int_equal(write_rate_update(&rate, 9000, NS_PER_S), 0);
    assert_int_equal(write_rate_update(&rate, 9100, NS_PER_S + WRITE_RATE_SPAN_NS - 1), 0);
    assert_int_equal(write_rate_update(&rate, 9500, NS_PER_S + NS_PER_S / 2), 1000);
    assert_int_equal(write_rate_update(&rate, 9500, NS_PER_S), 1000); /* a thread's older time */
    assert_int_equal(write_rate_update(&rate, 9600, 2 * NS_PER_S), 200);
    assert_int_equal(write_rate_update(&rate, 99999, 2 * NS_PER_S + STRAIN_REST_NS), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_write_rate_is_of_the_last_span),
        cmocka_unit_test(test_a_disk_that_is_always_slow_is_no_strain),
        cmocka_unit_test(test_longer_than_usual_is_strain_until_it_ends),
        cmocka_unit_test(test_a_little_longer_than_usual_slows_a_backup_only),
        cmocka_unit_test(test_strain_that_lasts_a_minute_is_not_taken_for_usual),
        cmocka_unit_test(test_nobody_who_waits_is_no_strain),
        cmocka_unit_test(test_what_came_while_nobody_looked_is_usual),
        cmocka_unit_test(test_who_read_the_clock_earlier_gets_the_same_answer),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
