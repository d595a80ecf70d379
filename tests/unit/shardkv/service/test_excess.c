#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "shardkv/service/quota/excess.h"

enum { MIB = 1024 * 1024, QUOTA = 32 * MIB };

static const struct growth TRANSFER = {.added_bytes = MIB, .freed_bytes = MIB};

static uint64_t admit_all(struct excess *excess, struct growth growth)
{
    uint64_t bytes = 0;
    for (; bytes < QUOTA && excess_allows(excess, QUOTA, growth) &&
           !excess_awaits_count(excess, QUOTA, growth);
         bytes += growth.added_bytes) {
        excess_admit(excess, growth);
    }
    return bytes;
}

static void test_excess_transfers_that_really_grow_stop_until_repaid(void **state)
{
    (void)state;
    struct excess excess = {0};
    uint64_t bytes = admit_all(&excess, TRANSFER);
    assert_int_equal(bytes, QUOTA / 2);
    excess_counted(&excess, (struct growth){0}, 0);
    assert_int_equal(admit_all(&excess, TRANSFER), bytes);
    excess_counted(&excess, (struct growth){.added_bytes = bytes}, 0);
    assert_false(excess_allows(&excess, QUOTA, TRANSFER));
    assert_true(excess_allows(&excess, QUOTA, (struct growth){.freed_bytes = 1}));
    excess_counted(&excess, (struct growth){.freed_bytes = bytes}, 0);
    assert_true(excess_allows(&excess, QUOTA, TRANSFER));
}

static void test_excess_spent_overdraft_leaves_space_for_smaller_removals(void **state)
{
    (void)state;
    struct excess excess = {0};
    const struct growth large = {.added_bytes = 1024, .overdraft = true};
    const struct growth small = {.added_bytes = 8, .overdraft = true};
    assert_int_equal(admit_all(&excess, (struct growth){.added_bytes = 1}), 0);
    assert_int_equal(admit_all(&excess, large), MIB);
    excess_counted(&excess, (struct growth){.added_bytes = MIB}, 0);
    assert_int_equal(admit_all(&excess, large), 0);
    assert_int_equal(admit_all(&excess, small), MIB);
    assert_true(excess_allows(&excess, QUOTA, TRANSFER));
}

static void test_excess_one_account_cannot_block_the_removals_of_another(void **state)
{
    (void)state;
    const struct growth greedy[] = {{.added_bytes = 32, .overdraft = true}, TRANSFER};
    const struct growth removal = {.added_bytes = 32, .overdraft = true, .account = 1};
    for (size_t i = 0; i < 2; i++) {
        struct excess excess = {0};
        uint64_t bytes = admit_all(&excess, greedy[i]);
        assert_false(excess_awaits_count(&excess, QUOTA, removal));
        excess_counted(&excess, (struct growth){.added_bytes = bytes}, 0);
        assert_int_equal(admit_all(&excess, removal), MIB);
        excess_counted(&excess, (struct growth){.added_bytes = MIB}, 0);
        assert_int_equal(admit_all(&excess, removal) + admit_all(&excess, greedy[i]), 0);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_excess_transfers_that_really_grow_stop_until_repaid),
        cmocka_unit_test(test_excess_spent_overdraft_leaves_space_for_smaller_removals),
        cmocka_unit_test(test_excess_one_account_cannot_block_the_removals_of_another),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
