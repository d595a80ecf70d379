/* Budgets: who is refused, and what is left for the others. */
#include "support/base_test.h"

#include "base/limits/budget.h"

enum { LIMIT = 1 << 20, HEAVY_COUNT = 4 };

static void test_budget_one_account_gets_exactly_the_limit(void **state)
{
    (void)state;
    struct budget budget = BUDGET_INITIALIZER(LIMIT);
    struct charge first = {.budget = &budget, .account = 1};
    struct charge second = first;
    assert_false(charge_set(&first, UINT64_MAX));
    assert_true(charge_set(&first, LIMIT - 1));
    assert_false(charge_set(&second, 2));
    assert_true(charge_set(&second, 1));
    assert_int_equal(budget_available(&budget, 2), LIMIT / 9);
    charge_release(&first);
    charge_release(&second);
    assert_int_equal(budget_total(&budget), 0);
}

static void test_budget_heavy_accounts_leave_a_reserve(void **state)
{
    (void)state;
    struct budget budget = BUDGET_INITIALIZER(LIMIT);
    struct charge heavy[HEAVY_COUNT];
    size_t refusals = 0;
    for (size_t i = 0; i < HEAVY_COUNT; i++) {
        heavy[i] = (struct charge){.budget = &budget, .account = i + 1};
    }
    for (size_t i = 0; refusals < HEAVY_COUNT; i = (i + 1) % HEAVY_COUNT) {
        refusals += !charge_set(&heavy[i], heavy[i].amount + 100);
    }
    assert_in_range(budget_total(&budget), LIMIT, LIMIT + LIMIT / 8);
    assert_in_range(budget_available(&budget, 99), LIMIT / 34, LIMIT / 32);
    for (size_t i = 0; i < HEAVY_COUNT; i++) {
        charge_release(&heavy[i]);
    }
}

static void test_budget_overdrawn_admits_reductions_and_the_cluster(void **state)
{
    (void)state;
    struct budget budget = BUDGET_INITIALIZER(100);
    struct charge user = {.budget = &budget, .account = 1};
    struct charge cluster = {.budget = &budget, .account = ACCOUNT_CLUSTER};
    charge_force(&user, 300);
    assert_int_equal(budget_available(&budget, 2), 0);
    assert_true(charge_set(&user, 200));
    assert_true(charge_set(&cluster, 500));
    assert_int_equal(budget_heaviest(&budget), 1);
    charge_release(&user);
    assert_int_equal(budget_total(&budget), 0);
}

static void test_budget_lends_to_one_light_account_at_a_time(void **state)
{
    (void)state;
    const uint64_t mib = 1 << 20;
    struct budget budget = BUDGET_INITIALIZER(64 * mib);
    struct charge heavy = {.budget = &budget, .account = 1};
    struct charge first = {.budget = &budget, .account = 2};
    struct charge second = {.budget = &budget, .account = 3};
    assert_true(charge_set(&heavy, 64 * mib));
    assert_false(charge_request(&heavy, 65 * mib));
    assert_false(charge_set(&first, 8 * mib));
    assert_true(charge_request(&first, 8 * mib));
    assert_true(charge_request(&first, 25 * mib));
    assert_false(charge_request(&first, 30 * mib));
    assert_false(charge_request(&first, UINT64_MAX));
    assert_false(charge_request(&second, 8 * mib));
    assert_true(charge_request(&second, mib / 2));
    charge_release(&first);
    assert_true(charge_request(&second, 8 * mib));
    charge_release(&second);
    charge_release(&heavy);
    assert_int_equal(budget_total(&budget), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_budget_one_account_gets_exactly_the_limit),
        cmocka_unit_test(test_budget_heavy_accounts_leave_a_reserve),
        cmocka_unit_test(test_budget_overdrawn_admits_reductions_and_the_cluster),
        cmocka_unit_test(test_budget_lends_to_one_light_account_at_a_time),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
