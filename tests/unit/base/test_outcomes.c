/* Outcomes: what of each kind is told. */
#include "support/base_test.h"

#include "base/error.h"
#include "base/outcomes.h"

static void test_outcomes_are_told_by_the_names_of_errors(void **state)
{
    (void)state;
    static struct outcomes outcomes;
    struct buf text = {0};
    outcomes_text(&text, "walks_total", "who=\"dog\"", &outcomes);
    outcomes_add(&outcomes, 0, 100, 2);
    outcomes_add(&outcomes, ERR_BUSY, 100, 1);
    outcomes_add(&outcomes, ERR_NO_QUORUM, 100, 3); /* the highest number */
    outcomes_add(&outcomes, -4711, 100, 1);         /* not in the table: as it travels */
    outcomes_text(&text, "walks_total", "who=\"dog\"", &outcomes);
    buf_append(&text, "", 1);
    assert_string_equal((const char *)text.data,
                        "walks_total{who=\"dog\",outcome=\"OK\"} 0\n"
                        "walks_total{who=\"dog\",outcome=\"OK\"} 2\n"
                        "walks_total{who=\"dog\",outcome=\"BUSY\"} 1\n"
                        "walks_total{who=\"dog\",outcome=\"IO\"} 1\n"
                        "walks_total{who=\"dog\",outcome=\"NO_QUORUM\"} 3\n");
    assert_int_equal(outcomes.seconds.counts[0], 7);
    buf_deinit(&text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_outcomes_are_told_by_the_names_of_errors),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
