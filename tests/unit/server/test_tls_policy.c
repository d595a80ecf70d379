/* When a server without --tls-mode starts and stops accepting plaintext. */
#include "base/clock.h"
#include "server/tls/policy.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static enum tls_state step(struct tls_policy *policy, enum tls_survey survey, uint64_t now_s)
{
    tls_policy_step(policy, survey, now_s * NS_PER_S);
    return policy->state;
}

static void test_policy_without_a_plaintext_server_never_allows_plaintext(void **state)
{
    (void)state;
    struct tls_policy policy = {0};
    assert_int_equal(step(&policy, TLS_SURVEY_INCOMPLETE, 59), TLS_STATE_UNDECIDED);
    assert_int_equal(step(&policy, TLS_SURVEY_INCOMPLETE, 60), TLS_STATE_REQUIRED);
    assert_int_equal(step(&policy, TLS_SURVEY_PLAINTEXT, 61), TLS_STATE_REQUIRED);
}

static void test_policy_after_consecutive_tls_surveys_requires_tls(void **state)
{
    (void)state;
    struct tls_policy policy = {0};
    assert_int_equal(step(&policy, TLS_SURVEY_ALL_TLS, 0), TLS_STATE_UNDECIDED);
    assert_int_equal(step(&policy, TLS_SURVEY_PLAINTEXT, 1), TLS_STATE_OPTIONAL);
    assert_int_equal(step(&policy, TLS_SURVEY_ALL_TLS, 2), TLS_STATE_OPTIONAL);
    assert_int_equal(step(&policy, TLS_SURVEY_INCOMPLETE, 3), TLS_STATE_OPTIONAL);
    assert_int_equal(step(&policy, TLS_SURVEY_ALL_TLS, 4), TLS_STATE_OPTIONAL);
    assert_int_equal(step(&policy, TLS_SURVEY_ALL_TLS, 5), TLS_STATE_REQUIRED);
}

static void test_policy_with_a_dead_server_requires_tls_after_ten_minutes(void **state)
{
    (void)state;
    struct tls_policy policy = {0};
    assert_int_equal(step(&policy, TLS_SURVEY_PLAINTEXT, 0), TLS_STATE_OPTIONAL);
    assert_int_equal(step(&policy, TLS_SURVEY_PLAINTEXT, 5000), TLS_STATE_OPTIONAL);
    assert_int_equal(step(&policy, TLS_SURVEY_INCOMPLETE, 5599), TLS_STATE_OPTIONAL);
    assert_int_equal(step(&policy, TLS_SURVEY_INCOMPLETE, 5600), TLS_STATE_REQUIRED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_policy_without_a_plaintext_server_never_allows_plaintext),
        cmocka_unit_test(test_policy_after_consecutive_tls_surveys_requires_tls),
        cmocka_unit_test(test_policy_with_a_dead_server_requires_tls_after_ten_minutes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
