/* When a replica may count peers at addresses that its group has not registered. */
#include "shardctrler/placement/moved_peers.h"

#include "support/base_test.h"

static void test_quorum_that_stayed_ignores_moved_peers(void **state)
{
    (void)state;
    assert_false(moved_peers_may_count((struct move_tally){.voters = 3, .stayed = 2, .moved = 1}));
}

static void test_complete_group_finds_its_peers(void **state)
{
    (void)state;
    assert_true(moved_peers_may_count((struct move_tally){.voters = 2, .stayed = 1, .moved = 1}));
    assert_true(moved_peers_may_count((struct move_tally){.voters = 3, .stayed = 1, .moved = 2}));
}

static void test_absent_voter_rules_out_a_mixed_quorum(void **state)
{
    (void)state;
    struct move_tally tally = {.voters = 5, .stayed = 1, .moved = 3};
    assert_false(moved_peers_may_count(tally));
    tally.self_moved = true;
    assert_true(moved_peers_may_count(tally));
    tally.moved = 2;
    assert_false(moved_peers_may_count(tally));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_quorum_that_stayed_ignores_moved_peers),
        cmocka_unit_test(test_complete_group_finds_its_peers),
        cmocka_unit_test(test_absent_voter_rules_out_a_mixed_quorum),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
